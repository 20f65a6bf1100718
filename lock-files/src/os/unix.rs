//! The calls that differ between systems, on Unix.

use std::ffi::OsString;
#[cfg(target_os = "linux")]
use std::fs;
use std::fs::{DirBuilder, File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::libc::{O_NOFOLLOW, O_NONBLOCK};

/// Options that do not follow symbolic links, and do not wait for the other end of a pipe.
pub(crate) fn open_options() -> OpenOptions {
    let mut options = File::options();
    options.custom_flags(O_NOFOLLOW | O_NONBLOCK).mode(0o600);
    options
}

/// The number of hard links to a file.
pub(crate) fn names(metadata: &Metadata) -> u64 {
    metadata.nlink()
}

pub(crate) fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

pub(crate) fn is_writable_by_all(directory: &Metadata) -> bool {
    directory.mode() & 0o002 != 0
}

/// Lets the directory's owner use a new `file`, and its group if that may write to the directory,
/// whatever the umask is. No other user may read the file, because an owner is enough to release
/// its lock.
pub(crate) fn share_with_group(file: &File, directory: &Metadata) -> io::Result<()> {
    // Only root can change a file's owner, and only a member of a group can assign a file to it.
    if fchown(file, Some(directory.uid()), Some(directory.gid())).is_err() {
        let _ = fchown(file, None, Some(directory.gid()));
    }
    if directory.mode() & 0o020 == 0 || file.metadata()?.gid() != directory.gid() {
        return Ok(());
    }
    file.set_permissions(Permissions::from_mode(0o660))
}

/// Waits until the names in the directory are synced to disk.
pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// The path for the decoded path of a URL.
pub(crate) fn path_of(bytes: Vec<u8>) -> Option<PathBuf> {
    Some(OsString::from_vec(bytes).into())
}

/// The kind of the file system at `path`, if other machines may use it too.
#[cfg(target_os = "linux")]
pub(crate) fn network_file_system(path: &Path) -> io::Result<Option<String>> {
    // The type of this number differs between processors. Only its lower 32 bits matter.
    let magic = nix::sys::statfs::statfs(path)?.filesystem_type().0 as u32;
    Ok(network_kind(magic).map(str::to_owned))
}

/// The numbers are those of statfs(2).
#[cfg(target_os = "linux")]
const fn network_kind(magic: u32) -> Option<&'static str> {
    Some(match magic {
        0x6969 => "NFS",
        0x517b | 0xff53_4d42 | 0xfe53_4d42 => "SMB",
        0x6573_5546 | 0x6a65_6a63 => "FUSE or virtiofs",
        0x0102_1997 => "9p",
        0x00c3_6400 => "Ceph",
        0x5346_414f | 0x6b41_4653 => "AFS",
        0x0116_1970 | 0x7461_636f => "GFS2 or OCFS2",
        0x0bd0_0bd0 | 0x4750_4653 => "Lustre or GPFS",
        0x786f_4256 => "a folder that VirtualBox shares",
        _ => return None,
    })
}

/// The kind of the file system at `path`, if other machines may use it too.
#[cfg(not(target_os = "linux"))]
pub(crate) fn network_file_system(path: &Path) -> io::Result<Option<String>> {
    const KINDS: [&str; 6] = ["nfs", "smb", "afp", "webdav", "fuse", "virtiofs"];
    let found = nix::sys::statfs::statfs(path)?;
    let name = found.filesystem_type_name().to_ascii_lowercase();
    Ok(KINDS.iter().any(|kind| name.contains(kind)).then_some(name))
}

/// The boot ID, and the nanoseconds by which [`since_boot`] is ahead of the machine's clock in this
/// process. `None` if the system does not provide them.
#[cfg(target_os = "linux")]
pub(crate) fn boot() -> io::Result<Option<(String, i128)>> {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    // This is missing in the `/proc` of another pid namespace, and so is the offset.
    fs::metadata("/proc/self")?;
    // The offsets are those of the children, which can be in another time namespace.
    let namespace = |name| fs::read_link(Path::new("/proc/self/ns").join(name)).ok();
    if namespace("time") != namespace("time_for_children") {
        return Ok(None);
    }
    let offset = match fs::read_to_string("/proc/self/timens_offsets") {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Some(0),
        offsets => boot_offset(&offsets?),
    };
    Ok(offset.map(|offset| (id, offset)))
}

/// Reads the line `boottime SECONDS NANOSECONDS`.
#[cfg(target_os = "linux")]
fn boot_offset(offsets: &str) -> Option<i128> {
    let mut words = offsets.split_whitespace();
    words.find(|word| *word == "boottime")?;
    let mut number = || words.next()?.parse::<i128>().ok();
    number()?.checked_mul(1_000_000_000)?.checked_add(number()?)
}

/// The boot ID, and an offset of zero. `None` if the system does not provide an ID.
#[cfg(not(target_os = "linux"))]
pub(crate) fn boot() -> io::Result<Option<(String, i128)>> {
    // The call sysctl(3) needs unsafe code.
    let mut sysctl = std::process::Command::new("/usr/sbin/sysctl");
    let output = sysctl.args(["-n", "kern.bootsessionuuid"]).output()?;
    let id = String::from_utf8_lossy(&output.stdout).into_owned();
    Ok((output.status.success() && !id.trim().is_empty()).then_some((id, 0)))
}

/// The clock that cannot be set, and that counts the time in which the system is suspended.
pub(crate) fn since_boot() -> Option<Duration> {
    let clock = cfg_select! {
        target_os = "linux" => nix::time::ClockId::CLOCK_BOOTTIME,
        _ => nix::time::ClockId::CLOCK_MONOTONIC,
    };
    clock.now().ok().map(Duration::from)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use nix::sys::statfs::*;

    use super::network_kind;

    #[test]
    fn network_file_systems_are_told_from_local_ones() {
        let kind = |kind: FsType| network_kind(kind.0 as u32);
        assert_eq!(kind(NFS_SUPER_MAGIC), Some("NFS"));
        for shared in [SMB_SUPER_MAGIC, FUSE_SUPER_MAGIC, AFS_SUPER_MAGIC] {
            assert!(kind(shared).is_some(), "{shared:?}");
        }
        for local in [EXT4_SUPER_MAGIC, TMPFS_MAGIC, OVERLAYFS_SUPER_MAGIC] {
            assert_eq!(kind(local), None, "{local:?}");
        }
    }
}
