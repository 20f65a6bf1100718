//! The server programs.

use std::ffi::OsString;
use std::process::Command;

use crate::skip::skip;

/// A server program on which tests run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Program {
    /// `redis-server`, or the program in `FENCELOCK_REDIS_SERVER`.
    #[default]
    Redis,
    /// The program in `FENCELOCK_VALKEY_SERVER`, which `scripts/test --all` installs and sets.
    Valkey,
}

impl Program {
    /// The program to start. `None` for Valkey if the variable is not set.
    #[must_use]
    pub fn find(self) -> Option<OsString> {
        match self {
            Self::Redis => {
                Some(std::env::var_os("FENCELOCK_REDIS_SERVER").unwrap_or("redis-server".into()))
            }
            Self::Valkey => std::env::var_os("FENCELOCK_VALKEY_SERVER"),
        }
    }

    /// Whether the program is available. If not, marks the test as [skipped](skip()).
    ///
    /// # Panics
    ///
    /// If the program is not available and `CI` is set: CI must not skip tests.
    #[must_use]
    pub fn is_here(self) -> bool {
        let starts = |program| Command::new(program).arg("--version").output().is_ok();
        let found = self.find().is_some_and(starts);
        if !found {
            assert!(std::env::var_os("CI").is_none(), "{}", self.advice());
            skip(format_args!("there is {}", self.advice()));
        }
        found
    }

    pub(super) fn advice(self) -> &'static str {
        match self {
            Self::Redis => {
                "no redis-server: install it (apt-get install redis-server), or set FENCELOCK_REDIS_SERVER to its path"
            }
            Self::Valkey => {
                "no valkey-server: run scripts/test --all, or set FENCELOCK_VALKEY_SERVER to its path"
            }
        }
    }
}

/// Whether `variable` is set, which names the folder of a server's programs. If not, marks the test
/// as [skipped](skip()).
///
/// # Panics
///
/// If it is not set and `CI` is: CI must not skip tests.
#[must_use]
pub fn is_installed(variable: &str) -> bool {
    let is_set = std::env::var_os(variable).is_some();
    if !is_set {
        let why = format!("{variable} is not set: run scripts/test --all");
        assert!(std::env::var_os("CI").is_none(), "{why}");
        skip(why);
    }
    is_set
}
