//! An operator at one store, for the tests that run on several stores.

use lock_testkit::server::PostgresServer;
use serde_json::Value;

use crate::common::{Stage, Tool, eventually, output};

pub(crate) struct Operator {
    pub(crate) stage: Stage,
    pub(crate) url: String,
    /// The value of `LOCK_PREFIX` for the commands that the operator types.
    pub(crate) prefix: Option<&'static str>,
    pub(crate) postgres: Option<PostgresServer>,
}

impl Operator {
    pub(crate) fn on(url: impl FnOnce(&Stage) -> String) -> Self {
        let stage = Stage::new();
        Self {
            url: url(&stage),
            stage,
            prefix: None,
            postgres: None,
        }
    }

    pub(crate) fn on_redis() -> Self {
        Self::on(|stage| stage.server.url())
    }

    /// The database has no table yet.
    pub(crate) fn on_postgres() -> Self {
        let server = PostgresServer::start();
        let mut operator = Self::on(|_| server.url());
        operator.postgres = Some(server);
        operator
    }

    pub(crate) fn sql(&self, statement: &str) -> String {
        self.postgres.as_ref().unwrap().sql(statement)
    }

    /// Runs `fencelock` with these words. Returns the exit code, and all that was printed.
    pub(crate) fn types(&self, words: &str) -> (i32, String) {
        let mut command = self.stage.tool(words.split_whitespace());
        command.env("LOCK_URL", &self.url);
        command.envs(self.prefix.map(|prefix| ("LOCK_PREFIX", prefix)));
        let output = output(command);
        let text = String::from_utf8([output.stdout, output.stderr].concat());
        (output.status.code().unwrap(), text.unwrap())
    }

    /// Asserts the exit code, and that each of `parts` was printed. Returns all that was printed.
    #[track_caller]
    pub(crate) fn sees(&self, words: &str, expected: i32, parts: &[&str]) -> String {
        let (code, text) = self.types(words);
        let has_parts = parts.iter().all(|part| text.contains(part));
        assert!(
            code == expected && has_parts,
            "{words}: {code}, {parts:?} in:\n{text}"
        );
        text
    }

    /// The object that `status --all --json` prints with these options.
    #[track_caller]
    pub(crate) fn status(&self, options: &str) -> Value {
        let text = self.sees(&format!("status --all --json {options}"), 0, &[]);
        serde_json::from_str(&text).unwrap()
    }

    /// Starts a command that waits for a lock, and then keeps it.
    pub(crate) fn start(&self, label: &str, options: &str) -> Tool {
        let words = format!("run --wait 5m --ttl 20s --label {label} {options} -- sh -c");
        let script = format!("echo $FENCELOCK_TOKEN > {label}; sleep 1000");
        let mut command = self.stage.tool(words.split_whitespace().chain([&*script]));
        command.env("LOCK_URL", &self.url);
        Tool::start(command)
    }

    /// Like [`start`](Self::start), but returns when the command has the lock.
    pub(crate) fn hold(&self, label: &str, options: &str) -> Tool {
        let tool = self.start(label, options);
        self.stage.read(label);
        tool
    }

    /// The fencing token of the command with this label, once it runs.
    pub(crate) fn token(&self, label: &str) -> u64 {
        self.stage.read(label).parse().unwrap()
    }

    pub(crate) fn await_waiters(&self, count: usize) {
        let has_them = || self.status("--key k")["waiter_count"] == count;
        eventually("the waiters are queued", has_them);
    }
}
