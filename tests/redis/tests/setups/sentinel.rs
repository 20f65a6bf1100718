//! A primary and a replica behind sentinels.

use lock_testkit::Gap;

use crate::support::fixture::{Deployment, KEEP_DATA};
use crate::support::*;

pub fn start() -> RedisSentinel {
    let options = RedisOptions::new().with_args(KEEP_DATA);
    let sentinel = RedisSentinel::with(&options);
    for one in &sentinel.sentinels {
        // Longer than any test.
        let down_after = ["down-after-milliseconds", "600000"];
        let set = ["SENTINEL", "SET", RedisSentinel::NAME];
        let set = one.cli(&[&set[..], &down_after].concat());
        assert_eq!(set.text(), "OK");
    }
    sentinel
}

/// Makes a sentinel give this name to the server at `port`. Sentinels that watch different servers
/// do not correct each other.
pub fn monitor(sentinel: &RedisServer, name: &str, port: u16) {
    sentinel.cli(&["SENTINEL", "REMOVE", name]);
    let port = port.to_string();
    let monitored = sentinel.cli(&["SENTINEL", "MONITOR", name, "127.0.0.1", &port, "2"]);
    assert_eq!(monitored.text(), "OK");
}

/// The servers keep their data, and the replica is never promoted.
pub struct Sentinel;

impl Deployment for Sentinel {
    type Backend = Backend;
    type Servers = RedisSentinel;
    const GAPS: &'static [Gap] = &[];

    fn start() -> RedisSentinel {
        start()
    }

    async fn client(urls: Vec<String>) -> Backend {
        let builder = patient(Backend::sentinel(urls, RedisSentinel::NAME));
        let builder = builder.with_survives_restart(true);
        builder.connect().await.unwrap()
    }
}
