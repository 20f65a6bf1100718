//! Runs a job's processes, and terminates them before the lock's deadline.
//!
//! | Module | Job |
//! |---|---|
//! | `command` | the two child processes of `run` |
//! | `tree` | finds, signals and reaps the job's processes |
//! | `process` | reads processes from `/proc` |
//! | `starter` | the child process that becomes the command |
//! | `enforcer` | the child process that ends the job before the deadline |
//! | `orphan`, `exit_order` | the enforcer releases the locks if `run` is killed |
//! | `signals`, `terminal` | the signals to `run`, and the command's terminal |
//! | `watchdog` | lets a signal end `run` while a read of a file blocks it |

pub(crate) mod command;
pub(crate) mod enforcer;
mod exit_order;
pub(crate) mod orphan;
mod process;
pub(crate) mod signals;
pub(crate) mod starter;
pub(crate) mod terminal;
mod tree;
pub(crate) mod watchdog;
