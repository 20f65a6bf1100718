//! The arguments that name a store and a lock in it. Most commands have them.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;

/// The lock, and the store that has it.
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
    /// The prefix of the key. Use the one that the services with the same lock use
    #[arg(
        short,
        long,
        value_name = "PREFIX",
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

    /// Use locks of this user on this machine, which need no server
    ///
    /// Not with --url, and LOCK_URL is ignored. `fencelock --help` says where they are. A pause
    /// longer than the ttl, as when a laptop sleeps, kills the command: use a longer --ttl there.
    #[arg(long)]
    pub(crate) local: bool,

    /// A file with the password
    ///
    /// It is read again for each connection. The user is in the URL, or on a line before the
    /// password.
    #[arg(long, value_name = "FILE", env = "LOCK_PASSWORD_FILE", value_hint = clap::ValueHint::FilePath)]
    password_file: Option<OsString>,

    /// For servers that allow no TIME in scripts: see `fencelock --help`
    #[arg(long, hide_short_help = true)]
    pub(crate) without_server_clock: bool,

    /// For servers and users without PUBLISH or SUBSCRIBE: see `fencelock --help`
    #[arg(long, hide_short_help = true)]
    pub(crate) without_wakeups: bool,

    /// The PostgreSQL server itself, if --url leads to a pooler: see `fencelock --help`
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
    /// An empty variable counts as unset.
    pub(crate) fn password_file(&self) -> Option<PathBuf> {
        self.password_file
            .as_ref()
            .filter(|path| !path.is_empty())
            .map(PathBuf::from)
    }
}
