//! Valkey, with clients that send no scripts.

use lock_testkit::server::Program;
use lock_testkit::{Ability, Gap};

use crate::support::fixture::Deployment;
use crate::support::rewriting::rewriting;
use crate::support::*;

const GAPS: &[Gap] = &[
    Gap::Fencing,
    Gap::AnyTtl,
    Gap::Order,
    Gap::SurvivesRestart,
    Gap::ForceRelease,
];

pub fn options() -> RedisOptions {
    RedisOptions::new().with_program(Program::Valkey)
}

pub async fn native(url: &str) -> Backend {
    let builder = patient(Backend::builder(url)).with_native_commands();
    builder.connect().await.unwrap()
}

/// Valkey, with its own command or with the name that Redis has for it.
pub struct Native<const RENAMED: bool>;

impl<const RENAMED: bool> Deployment for Native<RENAMED> {
    type Backend = Backend;
    type Servers = RedisServer;
    const GAPS: &'static [Gap] = GAPS;
    const ALSO: &'static [Ability] = &[];

    fn is_here() -> bool {
        Program::Valkey.is_here()
    }

    fn options() -> RedisOptions {
        options()
    }

    async fn client(urls: Vec<String>) -> Backend {
        if RENAMED {
            let port = rewriting(&urls[0], rename);
            native(&format!("redis://127.0.0.1:{port}")).await
        } else {
            native(&urls[0]).await
        }
    }
}

/// What Redis' DELEX does, as a script for Valkey, with Redis' error for a key of another type.
const DELEX: &str = "
    local kind = redis.call('TYPE', KEYS[1]).ok
    if kind ~= 'string' and kind ~= 'none' then
        return redis.error_reply('ERR Key should be of string type if conditions are specified')
    end
    return redis.call('DELIFEQ', KEYS[1], ARGV[1])";

/// Gives Valkey this command in place of its own, because Debian has no server with DELEX.
pub fn rename(request: &mut Vec<Vec<u8>>) {
    match &*request[0] {
        b"DELEX" => {
            assert_eq!(request.remove(2).to_ascii_uppercase(), b"IFEQ");
            let begin: [&[u8]; 3] = [b"EVAL", DELEX.as_bytes(), b"1"];
            request.splice(..1, begin.map(<[u8]>::to_vec));
        }
        b"DELIFEQ" => request[0] = b"NO-SUCH-COMMAND".to_vec(),
        _ => {}
    }
}

pub struct Cluster;

impl Deployment for Cluster {
    type Backend = Backend;
    type Servers = RedisCluster;
    const GAPS: &'static [Gap] = GAPS;
    const ALSO: &'static [Ability] = &[];

    fn is_here() -> bool {
        Program::Valkey.is_here()
    }

    fn options() -> RedisOptions {
        options()
    }

    async fn client(urls: Vec<String>) -> Backend {
        let builder = patient(Backend::cluster(urls)).with_native_commands();
        builder.connect().await.unwrap()
    }
}
