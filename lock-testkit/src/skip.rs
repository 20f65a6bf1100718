//! Marks tests that do not run. The standard harness reports them as passed.

use std::cell::Cell;
use std::fmt::Display;
use std::io::Write as _;
use std::thread;

thread_local! {
    /// Whether the test of this thread has printed its line. Each test has a thread of its own.
    static IS_MARKED: Cell<bool> = const { Cell::new(false) };
}

/// Marks the current test as skipped. The test then returns.
///
/// Prints `SKIPPED: <test>, because <why>` to stderr, past the capture of the test harness. A test
/// prints at most one such line, so a script can subtract these lines from the passed tests. Call
/// it on the thread of the test.
///
/// ```
/// fn locks_work_in_the_cloud() {
///     let Ok(url) = std::env::var("CLOUD_URL") else {
///         return lock_testkit::skip("CLOUD_URL is not set");
///     };
///     println!("testing {url}");
/// }
/// ```
pub fn skip(why: impl Display) {
    skip_as(thread::current().name().unwrap_or("unnamed"), why);
}

/// Like [`skip`], with another name than that of the test. The name has no spaces.
pub(crate) fn skip_as(name: impl Display, why: impl Display) {
    if !IS_MARKED.replace(true) {
        // One write, because other tests print at the same time.
        let line = format!("SKIPPED: {name}, because {why}\n");
        let _ = std::io::stderr().write_all(line.as_bytes());
    }
}
