//! The exit codes of `fencelock` itself. Scripts can tell them apart from those of the command.

/// `jobs --max-age` has found a job without a recent success.
pub(crate) const OVERDUE: u8 = 1;

/// The arguments are invalid (`EX_USAGE` of sysexits).
pub(crate) const USAGE: u8 = 64;

/// The store is down, rejected the request, or did not respond (`EX_UNAVAILABLE`).
pub(crate) const UNAVAILABLE: u8 = 69;

/// The operating system reported an error (`EX_OSERR`).
pub(crate) const SYSTEM: u8 = 71;

/// Another client holds the lock (`EX_TEMPFAIL`: try again later).
pub(crate) const BUSY: u8 = 75;

/// The lock was lost, or the command's background processes did not end in time. A command that has
/// failed by itself keeps its own code.
pub(crate) const LOST: u8 = 79;

/// The job has reached the limit of `--max-starts`, and its period is not done.
pub(crate) const TOO_MANY_STARTS: u8 = 80;

/// The command cannot be executed, as in shells.
pub(crate) const NOT_EXECUTABLE: u8 = 126;

/// The command was not found, as in shells.
pub(crate) const NOT_FOUND: u8 = 127;

/// The exit code that shells report for a command that was killed by a signal: 128 + the signal's
/// number.
pub(crate) fn of_signal(number: i32) -> u8 {
    u8::try_from(number).map_or(u8::MAX, |number| number.saturating_add(128))
}
