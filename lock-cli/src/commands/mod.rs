//! The subcommands. `run` also has `lead`, and `inspect` has `status` and `list`, which print with
//! `report`, `job` and `table`. `manual` has the completions and the manual pages.

pub(crate) mod check;
pub(crate) mod init;
pub(crate) mod inspect;
mod job;
pub(crate) mod jobs;
pub(crate) mod manual;
pub(crate) mod release;
mod report;
#[cfg(unix)]
pub(crate) mod run;
mod table;
pub(crate) mod watch;
