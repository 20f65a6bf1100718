//! What an operator does to a running server: a standby, a switchover, a new password.

use std::fs;

use super::{
    Directory, PostgresServer, USER, as_server_user, eventually, give_to_server_user, program, run,
};

impl PostgresServer {
    /// Starts a standby that has the data of this server, and follows it.
    ///
    /// # Panics
    ///
    /// If the data cannot be copied, or the standby does not start.
    #[must_use]
    pub fn start_standby(&self) -> Self {
        let directory = Directory::new();
        give_to_server_user(directory.path());
        let mut copy = as_server_user(&program("pg_basebackup"));
        copy.args(["--write-recovery-conf", "--checkpoint=fast", "--no-sync"]);
        copy.args(["-h", "127.0.0.1", "-p", &self.port().to_string()]);
        run(copy
            .args(["-U", USER, "-D", "data"])
            .current_dir(directory.path()));
        Self::launched_on(directory, &[])
    }

    /// Makes this server read-only, and promotes `standby` when it has all data. The connections of
    /// both stay open.
    ///
    /// # Panics
    ///
    /// If a server does not respond, or this takes a minute.
    pub fn switch_over_to(&self, standby: &Self) {
        self.sql("ALTER SYSTEM SET default_transaction_read_only = on");
        self.reload();
        let end = self.sql("SELECT pg_current_wal_flush_lsn()");
        let has_all = format!("SELECT pg_last_wal_replay_lsn() >= '{end}'");
        eventually("the standby has all data", || standby.sql(&has_all) == "t");
        assert_eq!(standby.sql("SELECT pg_promote()"), "t", "it is promoted");
    }

    /// Lets `user` log in only with `password`. A new user gets all permissions. Both strings are
    /// inserted into an SQL statement without escaping.
    ///
    /// # Panics
    ///
    /// If the server rejects them or does not respond.
    pub fn set_password(&self, user: &str, password: &str) {
        let is_known = format!("SELECT true FROM pg_roles WHERE rolname = '{user}'");
        if self.sql(&is_known).is_empty() {
            self.sql(&format!("CREATE ROLE {user} LOGIN SUPERUSER"));
        }
        self.sql(&format!("ALTER ROLE {user} PASSWORD '{password}'"));
        // `md5` means SCRAM if the password is stored for that.
        self.add_login_rule(&format!("host all {user} 127.0.0.1/32 md5"));
    }

    /// Adds a line to `pg_hba.conf`, before all others, and loads the configuration again.
    ///
    /// # Panics
    ///
    /// If the server does not respond.
    pub fn add_login_rule(&self, rule: &str) {
        let file = self.directory.path().join("data/pg_hba.conf");
        let others = fs::read_to_string(&file).expect("the server has rules for logins");
        let rules = format!("{rule}\n{others}");
        fs::write(file, rules).expect("the rules can be written");
        self.reload();
    }

    /// Returns when new connections have the changed configuration.
    fn reload(&self) {
        let loaded = || self.sql("SELECT pg_conf_load_time()");
        let before = loaded();
        self.sql("SELECT pg_reload_conf()");
        eventually("the configuration is loaded", || loaded() != before);
    }
}
