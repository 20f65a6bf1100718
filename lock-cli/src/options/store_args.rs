//! The arguments that name a store and a lock in it. Most commands have them.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;

/// A lock and its store.
#[derive(Debug, Args)]
pub(crate) struct LockArgs {
    /// The name of the lock
    #[arg(short, long, value_name = "KEY")]
    pub(crate) key: String,

    #[command(flatten)]
    pub(crate) store: StoreArgs,
}

/// The store, and the prefix of its locks.
#[derive(Debug, Args)]
pub(crate) struct StoreArgs {
    /// The prefix of the key, as in the services that share the lock. Default: LOCK_PREFIX
    #[arg(
        short,
        long,
        value_name = "PREFIX",
        env = "LOCK_PREFIX",
        hide_env = true,
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) prefix: String,

    /// The store, such as redis://host or postgres://user@host/database
    ///
    /// `fencelock --help` lists all URLs. Give --url three or five times for a quorum (Redlock).
    #[arg(
        short,
        long,
        value_name = "URL",
        env = "LOCK_URL",
        hide_env_values = true
    )]
    pub(crate) url: Vec<String>,

    /// Use this user's locks on this machine, which need no server
    ///
    /// Conflicts with --url, and ignores LOCK_URL. `fencelock --help` names the directory. A pause
    /// longer than the ttl, as when a laptop sleeps, kills the command: use a longer --ttl there.
    #[arg(long)]
    pub(crate) local: bool,

    /// Read the password from this file
    ///
    /// The file is read again for each connection, so the password can be rotated. Put the user
    /// name in the URL, or on the line before the password. Trailing empty lines are ignored. A
    /// file with more lines is rejected, and so is one that names another user than the URL.
    #[arg(long, value_name = "FILE", env = "LOCK_PASSWORD_FILE", value_hint = clap::ValueHint::FilePath)]
    password_file: Option<OsString>,

    /// For servers that do not allow TIME in scripts: see `fencelock --help`
    #[arg(long, hide_short_help = true)]
    pub(crate) without_server_clock: bool,

    /// For servers and users without PUBLISH or SUBSCRIBE: see `fencelock --help`
    #[arg(long, hide_short_help = true)]
    pub(crate) without_wakeups: bool,

    /// A direct URL of the PostgreSQL server, if --url points to a pooler: see `fencelock --help`
    #[arg(
        long,
        value_name = "URL",
        env = "LOCK_WAKEUP_URL",
        hide_env_values = true,
        hide_short_help = true
    )]
    pub(crate) wakeup_url: Option<String>,
}

impl StoreArgs {
    /// The path of `--password-file`. An empty `LOCK_PASSWORD_FILE` counts as unset.
    pub(crate) fn password_file(&self) -> Option<PathBuf> {
        self.password_file
            .as_ref()
            .filter(|path| !path.is_empty())
            .map(PathBuf::from)
    }
}
