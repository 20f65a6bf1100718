//! Marks tests that do not run. The standard harness reports them as passed.

use std::cell::RefCell;
use std::fmt::Display;
use std::io::Write as _;
use std::thread;

use crate::strict::is_strict;

thread_local! {
    /// The reason in the line that the test of this thread has printed. Each test has a thread of
    /// its own.
    static REASON: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Marks the current test as skipped. The test then returns.
///
/// Prints `SKIPPED: <test>, because <why>` to stderr, bypassing the test harness's output capture.
/// A test prints at most one such line, so a script can subtract these lines from the passed tests.
/// Call it on the thread of the test.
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
    mark("SKIPPED", name, why);
}

/// Like [`skip`], for a test that has nothing to check on any machine, for example because the
/// store declares a gap. In [strict mode](crate#strict-mode), its line begins with
/// `NOT APPLICABLE`.
pub fn not_applicable(why: impl Display) {
    not_applicable_as(thread::current().name().unwrap_or("unnamed"), why);
}

pub(crate) fn not_applicable_as(name: impl Display, why: impl Display) {
    let verdict = if is_strict() {
        "NOT APPLICABLE"
    } else {
        "SKIPPED"
    };
    mark(verdict, name, why);
}

fn mark(verdict: &str, name: impl Display, why: impl Display) {
    if REASON.with_borrow(Option::is_none) {
        REASON.set(Some(why.to_string()));
        // Use a single write, because other tests print at the same time.
        let line = format!("{verdict}: {name}, because {why}\n");
        let _ = std::io::stderr().write_all(line.as_bytes());
    }
}

/// Why the test of this thread has checked nothing. Call it at the end of the test.
pub(crate) fn take_reason() -> Option<String> {
    REASON.take()
}
