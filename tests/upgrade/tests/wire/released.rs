//! A stand-in for a process of the released version. It sends the scripts, keys, arguments and
//! channels of that version, and uses none of today's client code.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use lock_testkit::server::{RedisServer, Reply};

use crate::SOON;

// Concatenated as in the released `scripts.rs`.
const ACQUIRE: &str = concat!(
    include_str!("acquire_free.lua"),
    "\n",
    include_str!("prelude.lua"),
    "\n",
    include_str!("acquire.lua")
);
const RENEW: &str = concat!(include_str!("prelude.lua"), "\n", include_str!("renew.lua"));
const RELEASE: &str = concat!(
    include_str!("release_held.lua"),
    "\n",
    include_str!("prelude.lua"),
    "\n",
    include_str!("release.lua")
);
const FORCE: &str = concat!(include_str!("prelude.lua"), "\n", include_str!("force.lua"));

/// How long a fencing counter is kept, in milliseconds.
const KEEP: &str = "86400000";

/// A released process and one of its locks. All its attempts use one owner, while a real process
/// draws a new owner for each.
pub(crate) struct Released<'a> {
    pub(crate) server: &'a RedisServer,
    pub(crate) is_cluster: bool,
    pub(crate) key: String,
    pub(crate) fence: String,
    pub(crate) wake: String,
    pub(crate) owner: String,
}

impl<'a> Released<'a> {
    /// For a key that has neither a prefix nor braces.
    pub(crate) fn new(server: &'a RedisServer, is_cluster: bool, key: &str) -> Self {
        Self {
            server,
            is_cluster,
            key: key.to_owned(),
            fence: format!("{{{key}}}:fencelock:fence"),
            wake: format!("{{{key}}}:fencelock:wake"),
            owner: "0123456789ab4def8123456789abcdef:old-1".to_owned(),
        }
    }

    /// The first attempt of a process, which also checks its permissions. Redis 8.6 refuses that
    /// check, so there this stands for a process that has passed it before the server's upgrade.
    pub(crate) fn first_attempt(&self, ttl: Duration) -> Reply {
        let check = "return redis.acl_check_cmd and redis.acl_check_cmd('SUBSCRIBE')";
        if matches!(self.server.cli(&["EVAL", check, "0"]), Reply::Error(_)) {
            return self.attempt(ttl, "");
        }
        let ttl = ttl.as_millis().to_string();
        let mut args = vec![
            &self.owner,
            &ttl,
            "1",
            "",
            KEEP,
            "1",
            &self.wake,
            self.publish(),
        ];
        args.extend(if self.is_cluster {
            &["ASKING", "SSUBSCRIBE", "SUNSUBSCRIBE", "PING"][..]
        } else {
            &["SUBSCRIBE", "UNSUBSCRIBE", "PING"]
        });
        self.run(ACQUIRE, &[&self.key, &self.fence], &args)
    }

    /// A later attempt. `from` is the owner in a ticket, or empty.
    pub(crate) fn attempt(&self, ttl: Duration, from: &str) -> Reply {
        let ttl = ttl.as_millis().to_string();
        let args = [&self.owner, &ttl, "1", from, KEEP, ""];
        self.run(ACQUIRE, &[&self.key, &self.fence], &args)
    }

    /// Takes the lock, which must be free. Returns the fencing token.
    pub(crate) fn acquire(&self, ttl: Duration) -> i64 {
        granted(&self.attempt(ttl, ""))
    }

    /// `h` if the lock was held and is renewed, `a` if there is none, `t` if it is held by others.
    pub(crate) fn renew(&self, ttl: Duration) -> String {
        let ttl = ttl.as_millis().to_string();
        let reply = self.run(RENEW, &[&self.key], &[&self.owner, &ttl, ""]);
        assert_eq!(word(&reply), "renewed");
        reply.array()[1].text()
    }

    /// `held` if the lock was held and is free now, else `absent` or `taken`.
    pub(crate) fn release(&self) -> String {
        let args = [&self.owner, &self.wake, self.publish()];
        word(&self.run(RELEASE, &[&self.key], &args))
    }

    /// Takes the lock from its holder, as an operator does. Later grants have greater tokens than
    /// the one that this returns.
    pub(crate) fn force(&self) -> i64 {
        let args = [&self.wake, self.publish(), KEEP];
        let reply = self.run(FORCE, &[&self.key, &self.fence], &args);
        assert_eq!(word(&reply), "busy");
        reply.array()[3].integer()
    }

    /// Waits for a release of the lock as a released waiter does.
    pub(crate) fn subscribe(&self) -> Subscription {
        self.subscribe_to(&self.wake)
    }

    pub(crate) fn subscribe_to(&self, wake: &str) -> Subscription {
        let stream = TcpStream::connect(("127.0.0.1", self.server.port())).unwrap();
        stream.set_read_timeout(Some(SOON)).unwrap();
        let command = if self.is_cluster {
            "SSUBSCRIBE"
        } else {
            "SUBSCRIBE"
        };
        let length = wake.len();
        write!(
            &stream,
            "*2\r\n${}\r\n{command}\r\n${length}\r\n{wake}\r\n",
            command.len()
        )
        .unwrap();
        let mut subscription = Subscription(BufReader::new(stream));
        assert_eq!(subscription.next(), [&command.to_lowercase(), wake, "1"]);
        subscription
    }

    /// How many clients have subscribed to the releases of the lock.
    pub(crate) fn subscribers(&self) -> i64 {
        let command = if self.is_cluster {
            "SHARDNUMSUB"
        } else {
            "NUMSUB"
        };
        self.server.cli(&["PUBSUB", command, &self.wake]).array()[1].integer()
    }

    pub(crate) fn publish(&self) -> &'static str {
        if self.is_cluster {
            "SPUBLISH"
        } else {
            "PUBLISH"
        }
    }

    pub(crate) fn run(&self, script: &str, keys: &[&str], args: &[&str]) -> Reply {
        let count = keys.len().to_string();
        self.server
            .cli(&[&["EVAL", script, &count], keys, args].concat())
    }
}

pub(crate) struct Subscription(BufReader<TcpStream>);

impl Subscription {
    /// The next message: its kind, its channel, and what it says.
    pub(crate) fn next(&mut self) -> [String; 3] {
        let mut line = || {
            let mut line = String::new();
            self.0.read_line(&mut line).expect("a message comes soon");
            line.trim_end().to_owned()
        };
        assert_eq!(line(), "*3");
        std::array::from_fn(|_| match line().split_at(1) {
            ("$", _) => line(),
            (_, number) => number.to_owned(),
        })
    }
}

/// The first element of a script's answer.
pub(crate) fn word(reply: &Reply) -> String {
    reply.array()[0].text()
}

/// The fencing token of a grant.
pub(crate) fn granted(reply: &Reply) -> i64 {
    assert_eq!(word(reply), "granted", "{reply:?}");
    reply.array()[1].integer()
}
