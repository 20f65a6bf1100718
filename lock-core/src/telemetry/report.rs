//! The one path on which background work reports a failure that no caller receives.
//!
//! A report is a tracing event. A program without a subscriber would lose it, so a report that
//! needs an operator goes to standard error there.

use std::sync::Mutex;
use std::time::Duration;

use super::{catch_panic, stderr};
use crate::runtime::clock::{self, Moment};
use crate::runtime::mutex::lock;
use crate::types::quoted::Quoted;

/// The minimum time before a failure that continues is reported again.
pub(super) const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// The maximum number of lines on standard error within [`REPEAT_INTERVAL`].
const MAX_LINES: usize = 100;

/// The recent lines on standard error, and when they were printed.
static PRINTED: Mutex<Vec<(String, Moment)>> = Mutex::new(Vec::new());

/// How serious a failure is.
///
/// Printing can block for a moment, so renewals never use one of the printed levels. The renewal
/// thread prints only for work that it has taken over from a runtime that has ended.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Severity {
    /// The work continues in another way.
    Info,
    /// The work is retried, or its failure is harmless.
    #[default]
    Warning,
    /// Work was missed, or may be repeated. This is a warning that is also printed.
    MissedWork,
    /// The work has ended, or cannot succeed until an operator acts. This is also printed.
    Error,
}

/// One failure of background work. The log omits the fields that are `None`.
#[derive(Default)]
pub(super) struct Report<'a> {
    pub(super) severity: Severity,
    pub(super) message: &'a str,
    pub(super) job: Option<&'a str>,
    pub(super) election: Option<&'a str>,
    pub(super) period: Option<&'a str>,
    /// The cause, from [`Keys`](super::cause::Keys) if it is an error.
    pub(super) reason: Option<String>,
    /// The error of a job's body. It may contain secrets, so only a subscriber receives it.
    #[cfg_attr(not(feature = "tracing"), expect(dead_code))]
    pub(super) body_error: Option<&'a str>,
}

impl Report<'_> {
    pub(super) fn send(&self) {
        // Emit the event even without a subscriber, because tracing can forward it to `log`.
        #[cfg(feature = "tracing")]
        catch_panic(|| self.log());
        match self.severity {
            Severity::Info | Severity::Warning => {}
            Severity::MissedWork => self.print("warning"),
            Severity::Error => self.print("error"),
        }
    }

    /// Prints the report to standard error, unless there is a subscriber.
    pub(super) fn print(&self, level: &str) {
        catch_panic(|| {
            if !has_subscriber() {
                print_limited(self.line(level));
            }
        });
    }

    #[cfg(feature = "tracing")]
    fn log(&self) {
        macro_rules! event {
            ($level:ident) => {
                tracing::$level!(
                    target: "fencelock",
                    job = self.job,
                    election = self.election,
                    period = self.period,
                    reason = self.reason.as_deref(),
                    error = self.body_error,
                    "{}",
                    self.message
                )
            };
        }
        match self.severity {
            Severity::Info => event!(info),
            Severity::Error => event!(error),
            _ => event!(warn),
        }
    }

    fn line(&self, level: &str) -> String {
        let job = self.job.map(|name| format!("job {}", Quoted(name)));
        let election = self
            .election
            .map(|name| format!("election {}", Quoted(name)));
        let name = job.or(election);
        let subjects: Vec<_> = name.as_deref().into_iter().chain(self.period).collect();
        let mut line = format!("{level}: {}", self.message);
        if !subjects.is_empty() {
            line = format!("{line} ({})", subjects.join(", "));
        }
        if let Some(reason) = &self.reason {
            // A server's message must not be able to inject log lines.
            line = format!("{line}: {}", reason.replace(char::is_control, " "));
        }
        line
    }
}

/// Whether a tracing subscriber receives the events of this thread.
pub(crate) fn has_subscriber() -> bool {
    cfg_select! {
        feature = "tracing" => !tracing::dispatcher::get_default(|dispatcher| {
            dispatcher.is::<tracing::subscriber::NoSubscriber>()
        }),
        _ => false,
    }
}

/// Prints `line`, unless it was printed recently or there were too many other lines.
fn print_limited(line: String) {
    let mut printed = lock(&PRINTED);
    printed.retain(|(_, time)| time.elapsed() < REPEAT_INTERVAL);
    if printed.len() > MAX_LINES || printed.iter().any(|(known, _)| *known == line) {
        return;
    }
    let text = if printed.len() == MAX_LINES {
        "fencelock: warning: too many failures; install a tracing subscriber to see all of them\n"
            .to_owned()
    } else {
        format!("fencelock: {line}\n")
    };
    printed.push((line, Moment::now()));
    drop(printed);
    if cfg!(feature = "test-util") && clock::is_virtual() {
        #[allow(
            clippy::print_stderr,
            reason = "a test harness captures only this macro"
        )]
        return eprint!("{text}");
    }
    stderr::print(text);
}
