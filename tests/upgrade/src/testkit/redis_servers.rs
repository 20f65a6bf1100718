//! The Redis servers, and their certificates.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use lock_testkit::server::{
    Authority, Identity, Program, REDIS_KEY_VECTORS, RedisCluster, RedisOptions, RedisReplicas,
    RedisSentinel, RedisServer, Reply,
};

use crate::is;

types! {
    Authority: Default;
    Identity: Clone;
    Program: Copy, Default, Eq;
    RedisCluster: ;
    RedisOptions: Clone, Default;
    RedisReplicas: ;
    RedisSentinel: ;
    RedisServer: ;
    Reply: Clone, Eq;
}

const _: [Program; 2] = [Program::Redis, Program::Valkey];
const _: [&str; 2] = [REDIS_KEY_VECTORS, RedisSentinel::NAME];
const _: [Duration; 2] = [RedisCluster::NODE_TIMEOUT, RedisSentinel::DOWN_AFTER];

functions! {
    RedisCluster {
        start: fn() -> RedisCluster,
        start_with_replicas: fn() -> RedisCluster,
        with: fn(&RedisOptions, usize, usize) -> RedisCluster,
        wait_until_up: fn(&RedisCluster),
        urls: fn(&RedisCluster) -> Vec<String>,
        slot_of: fn(&RedisCluster, &str) -> u16,
        master_of: fn(&RedisCluster, u16) -> usize,
        begin_move: fn(&RedisCluster, u16, usize),
        move_keys: fn(&RedisCluster, u16, usize, u32) -> usize,
        end_move: fn(&RedisCluster, u16, usize),
        wait_for_failover: fn(&RedisCluster, u16, usize) -> &RedisServer,
        pause_replication: fn(&RedisCluster, usize),
    }
    Reply {
        text: fn(&Reply) -> String,
        integer: fn(&Reply) -> i64,
        array: fn(&Reply) -> &[Reply],
    }
    RedisOptions {
        new: fn() -> RedisOptions,
        with_tls: fn(RedisOptions, Identity) -> RedisOptions,
        start: fn(RedisOptions) -> RedisServer,
    }
    Program {
        find: fn(Program) -> Option<OsString>,
        is_here: fn(Program) -> bool,
    }
    RedisServer {
        start: fn() -> RedisServer,
        url: fn(&RedisServer) -> String,
        url_for: fn(&RedisServer, &str, &str) -> String,
        unix_socket: fn(&RedisServer) -> PathBuf,
        pid: fn(&RedisServer) -> u32,
        stop: fn(&mut RedisServer),
        restart: fn(&mut RedisServer),
        restart_empty: fn(&mut RedisServer),
        pause: fn(&RedisServer),
        resume: fn(&RedisServer),
        add_user: fn(&RedisServer, &str, &str, &str),
        cli: fn(&RedisServer, &[&str]) -> Reply,
        cli_bytes: fn(&RedisServer, &[&[u8]]) -> Reply,
        try_cli: fn(&RedisServer, &[&str]) -> io::Result<Reply>,
    }
    RedisReplicas {
        start: fn(usize) -> RedisReplicas,
        with: fn(&RedisOptions, usize) -> RedisReplicas,
        wait_until_linked: fn(&RedisReplicas),
        pause_replication: fn(&RedisReplicas),
        resume_replication: fn(&RedisReplicas),
        promote: fn(&RedisReplicas, usize) -> &RedisServer,
    }
    RedisSentinel {
        start: fn() -> RedisSentinel,
        with: fn(&RedisOptions) -> RedisSentinel,
        start_with_password: fn(&str) -> RedisSentinel,
        urls: fn(&RedisSentinel) -> Vec<String>,
        primary: fn(&RedisSentinel) -> &RedisServer,
        primary_index: fn(&RedisSentinel) -> usize,
        kill_primary: fn(&mut RedisSentinel) -> usize,
        wait_for_failover: fn(&RedisSentinel, usize) -> &RedisServer,
        pause_replication: fn(&RedisSentinel),
    }
    Authority {
        new: fn() -> Authority,
        certificate: fn(&Authority) -> String,
        localhost: fn(&Authority) -> Identity,
        elsewhere: fn(&Authority) -> Identity,
        expired: fn(&Authority) -> Identity,
    }
    Identity {
        certificate: fn(&Identity) -> &str,
        key: fn(&Identity) -> &str,
    }
}

constant! {
    RedisOptions {
        with_program(it: RedisOptions, program: Program) -> RedisOptions;
        with_unix_socket(it: RedisOptions) -> RedisOptions;
    }
    RedisServer {
        port(it: &RedisServer) -> u16;
        is_started(it: &RedisServer) -> bool;
    }
}

fn servers(cluster: &RedisCluster, replicas: &RedisReplicas, sentinel: &RedisSentinel) {
    is::<[&RedisServer; 2]>([cluster.server_of("key"), &replicas.primary]);
    is::<[&Vec<RedisServer>; 2]>([&cluster.nodes, &replicas.replicas]);
    is::<[&Vec<RedisServer>; 2]>([&sentinel.sentinels, &sentinel.servers]);
    is::<RedisOptions>(
        RedisOptions::new()
            .with_password("word")
            .with_args(["--save"]),
    );
}

fn reply(reply: Reply) {
    match reply {
        Reply::Nil => {}
        Reply::Status(text) | Reply::Error(text) => is::<String>(text),
        Reply::Integer(number) => is::<i64>(number),
        Reply::Bulk(bytes) => is::<Vec<u8>>(bytes),
        Reply::Array(items) => is::<Vec<Reply>>(items),
    }
}
