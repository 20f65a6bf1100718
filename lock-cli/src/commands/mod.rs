//! The subcommands. `run` also implements `lead`. `inspect` implements `status` and `list`, whose
//! output `report`, `job` and `table` format. `manual` generates completions and manual pages.

pub(crate) mod check;
pub(crate) mod init;
pub(crate) mod inspect;
mod job;
pub(crate) mod jobs;
pub(crate) mod manual;
mod pause;
mod prefix;
pub(crate) mod release;
mod report;
pub(crate) mod revoke;
#[cfg(unix)]
pub(crate) mod run;
mod table;
pub(crate) mod watch;
