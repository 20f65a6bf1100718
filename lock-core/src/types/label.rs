//! Labels that the library composes.

use crate::types::owner::MAX_LABEL_BYTES;

/// The host name and the ID of this process, as in `web-1:4711`: the label of
/// [`Locks::with_process_label`](crate::Locks::with_process_label) and of the command `fencelock`.
#[must_use]
pub fn process_label() -> String {
    label(&host_name(), std::process::id())
}

/// Shortens the host name to what fits into a label, and leaves out control characters, which a
/// label must not contain.
fn label(host: &str, pid: u32) -> String {
    let pid = format!(":{pid}");
    let host: String = host.chars().filter(|c| !c.is_control()).collect();
    match shortened(host, MAX_LABEL_BYTES.saturating_sub(pid.len())) {
        host if host.is_empty() => format!("unknown-host{pid}"),
        host => host + &pid,
    }
}

/// The whole characters of `text` that fit into `bytes`.
pub(crate) fn shortened(mut text: String, bytes: usize) -> String {
    text.truncate(text.floor_char_boundary(bytes));
    text
}

#[cfg(any(target_os = "linux", target_vendor = "apple"))]
fn host_name() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}

/// Returns an empty string if the system does not report a host name.
#[cfg(not(any(target_os = "linux", target_vendor = "apple")))]
fn host_name() -> String {
    if cfg!(windows) {
        return std::env::var("COMPUTERNAME").unwrap_or_default();
    }
    let uname = std::process::Command::new("uname").arg("-n").output();
    String::from_utf8_lossy(&uname.map(|output| output.stdout).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_has_host_and_process() {
        assert_eq!(label("web-1\n", 42), "web-1:42");
        assert_eq!(label("w\u{e9}b 1", 42), "w\u{e9}b 1:42");
        assert_eq!(label("\n", 42), "unknown-host:42");
        let this = process_label();
        assert!(
            this.ends_with(&format!(":{}", std::process::id())),
            "{this}"
        );
        assert!(!this.starts_with("unknown-host"), "{this}");
    }

    #[test]
    fn a_long_host_name_is_shortened_to_whole_characters() {
        assert_eq!(label(&"x".repeat(500), 42).len(), MAX_LABEL_BYTES);
        let long = label(&"\u{2603}".repeat(500), 42);
        assert!(long.len() <= MAX_LABEL_BYTES && long.ends_with("\u{2603}:42"));
    }
}
