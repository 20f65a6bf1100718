//! Reads the boot clock, by which entries expire, and the wall clock. All processes share the boot
//! clock until the machine reboots.

use std::io::ErrorKind::{NotFound, PermissionDenied};
use std::sync::OnceLock;
use std::time::{Duration, UNIX_EPOCH};

use lock_core::backend::BackendError;

use crate::os;

/// The clock ID on a system without boot IDs, where the wall clock is used instead.
pub(crate) const WALL_CLOCK: u64 = 0;

/// The ID of the boot clock, and the offset with which this process sees that clock.
static BOOT: OnceLock<Option<(u64, i128)>> = OnceLock::new();

/// Finds the clock of this boot, before the first reading. A temporary failure, such as too many
/// open files, is an error: otherwise the process would rely on the wall clock forever.
pub(crate) fn find_boot() -> Result<(), BackendError> {
    if BOOT.get().is_some() {
        return Ok(());
    }
    let boot = match os::boot() {
        Ok(boot) => boot,
        Err(error) if matches!(error.kind(), NotFound | PermissionDenied) => None,
        Err(error) => {
            let message = format!("cannot read the system's boot ID: {error}");
            return Err(BackendError::transient(message)
                .with_source(error)
                .with_source_in_message());
        }
    };
    if boot.is_none() && cfg!(unix) {
        lock_core::backend::kit::warn(
            "the boot clock cannot be identified, so file locks use the wall clock. If the wall \
             clock is set forward, a lock can expire early and have two holders: let this process \
             read /proc/sys/kernel/random/boot_id and /proc/self",
        );
    }
    let _ = BOOT.set(boot.map(|(id, offset)| (hash(id.trim().as_bytes()), offset)));
    Ok(())
}

/// One reading of the clocks, in nanoseconds.
///
/// The process may pause between two system calls. So the wall clock is read twice, and each use
/// takes the reading that makes entries last longer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reading {
    pub(crate) clock_id: u64,
    pub(crate) clock: u64,
    pub(crate) wall_before: u64,
    pub(crate) wall_after: u64,
}

impl Reading {
    pub(crate) fn now() -> Self {
        let wall = || nanos(UNIX_EPOCH.elapsed().unwrap_or_default());
        let wall_before = wall();
        let of_boot = BOOT.get().copied().flatten().and_then(|(id, offset)| {
            let clock = i128::from(nanos(os::since_boot()?)).checked_sub(offset)?;
            Some((id, u64::try_from(clock).ok()?))
        });
        let (clock_id, clock) = of_boot.unwrap_or((WALL_CLOCK, wall_before));
        Self {
            clock_id,
            clock,
            wall_before,
            wall_after: wall(),
        }
    }

    /// The time since 1970.
    pub(crate) const fn wall(&self) -> Duration {
        Duration::from_nanos(self.wall_before)
    }
}

pub(crate) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// FNV-1a with 64 bits, for clock ids and checksums. It is a part of the stored format.
pub(crate) fn hash(bytes: &[u8]) -> u64 {
    let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, mix)
}
