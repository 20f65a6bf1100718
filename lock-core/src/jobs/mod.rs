//! Jobs that run once per calendar period. They are built from ordinary locks.
//!
//! A module imports only modules further down.
//!
//! | Module | Contents |
//! |---|---|
//! | `cli` | what only the command calls |
//! | `timer` | repeated jobs, and single calls that share their backoff |
//! | `once` | a job's options, and the steps before a run |
//! | `run` | a run, its end and its metrics |
//! | `history` | informational records, on which no job depends |
//! | `notes` | the entries that say whether a period is done, and how often it has started |
//! | `calendar` | which period it is, and when a job may start in it |

// rustdoc lists the methods of `OncePer` in the order of their modules, so `spawn` is the first.
mod timer {
    pub(super) mod spawn;

    mod backoff;
    mod body;
    mod due_time;
    mod early_read;
    mod gap;
    mod progress;
    mod repeat;
    mod repeater;
    pub(super) mod single_call;
    mod unsettled;
    mod watch;
}
pub(crate) mod cli;
mod calendar {
    mod bounds;
    pub(super) mod per;
    pub(super) mod period;
    pub(super) mod start_window;
    mod zone;
}
mod history {
    pub(super) mod event;
    pub(super) mod no_result;
    pub(super) mod reader;
    mod record;
    pub(super) mod recorder;
    pub(super) mod starts;
}
mod notes;
mod once;
mod run {
    pub(super) mod guard;
    pub(super) mod meter;
    pub(super) mod stop;
    pub(super) mod success;
}

pub use self::calendar::per::Per;
pub use self::calendar::period::Period;
pub use self::history::event::{JobEvent, JobFailure, JobOutcome};
pub use self::history::reader::JobHistory;
pub use self::history::starts::JobStarts;
pub use self::notes::{JobRun, JobState};
pub use self::once::OncePer;
pub use self::run::guard::PeriodGuard;
pub use self::timer::spawn::{JobEnd, JobHandle};
