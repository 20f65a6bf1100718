//! Counts the cases that have checked something. The test harness reports the others as passed too.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Condvar, Mutex};

use crate::skip::take_reason;

/// The outcomes of the tests that one call of [`backend_tests!`](crate::backend_tests) creates.
#[derive(Debug, Default)]
pub struct Tally {
    counts: Mutex<Counts>,
    has_ended: Condvar,
}

#[derive(Debug, Default)]
struct Counts {
    running: usize,
    passed: usize,
    failed: usize,
    /// The cases that have checked nothing, by reason.
    unchecked: BTreeMap<String, usize>,
}

impl Tally {
    /// Runs one test, and counts its outcome.
    ///
    /// # Panics
    ///
    /// If the test does.
    pub fn count(&self, test: impl FnOnce()) {
        self.counts.lock().unwrap().running += 1;
        let result = catch_unwind(AssertUnwindSafe(test));
        let mut counts = self.counts.lock().unwrap();
        counts.running -= 1;
        match (&result, take_reason()) {
            (Err(_), _) => counts.failed += 1,
            (Ok(()), None) => counts.passed += 1,
            (Ok(()), Some(reason)) => *counts.unchecked.entry(reason).or_default() += 1,
        }
        drop(counts);
        self.has_ended.notify_all();
        result.unwrap_or_else(|panic| resume_unwind(panic));
    }

    /// Waits for the running tests, and prints the verdict past the harness's capture. It prints
    /// nothing if this process has run no case.
    ///
    /// # Panics
    ///
    /// If another thread has panicked while it counted.
    pub fn print(&self, module: &str, last_line: &str) {
        let counts = self.counts.lock().unwrap();
        let counts = self.has_ended.wait_while(counts, |it| it.running > 0);
        let Counts {
            passed,
            failed,
            unchecked,
            ..
        } = &*counts.unwrap();
        let others: usize = unchecked.values().sum();
        if passed + failed + others == 0 {
            return;
        }
        let mut text = format!(
            "\nVerdict on {module}: {passed} cases have checked something and hold, {failed} have \
             failed, and {others} count as passed without a check.\n"
        );
        for (reason, count) in unchecked {
            let _ = writeln!(text, "{count:>4}  because {reason}");
        }
        let _ = std::io::stderr().write_all((text + last_line).as_bytes());
    }
}
