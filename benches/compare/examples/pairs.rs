//! Counts the instructions of a pair, which is one acquisition and one release of a key. Under
//! callgrind, the load of the machine does not affect the count.
//!
//! ```sh
//! # Callgrind does not see the vdso.
//! export RUSTFLAGS="--cfg rustix_use_libc" CARGO_PROFILE_RELEASE_DEBUG=line-tables-only
//! cargo build --release --example pairs --target-dir target/callgrind
//! valgrind --tool=callgrind --callgrind-out-file=out \
//!     target/callgrind/release/examples/pairs memory 3000
//! callgrind_annotate --inclusive=yes out             # instructions of each function
//! cargo run --release --example pairs -- memory 9999 # time and allocations of a pair
//! ```
//!
//! To compare with another commit, run the same in a `git worktree` of it.
//!
//! Everything runs on one thread. The difference between runs with different numbers of pairs does
//! not contain the cost of the start.

#[path = "../src/client.rs"]
#[allow(dead_code, reason = "the example uses only a part of it")]
mod client;
#[path = "../src/contestants"]
#[allow(dead_code, reason = "the example uses only a part of it")]
mod contestants {
    #[macro_use]
    mod script;
    pub(crate) mod in_process;
    pub(crate) mod ours;
    pub(crate) mod raw;
}

#[path = "../../../lock-testkit/src/eventually.rs"]
#[allow(dead_code, unreachable_pub, reason = "the servers use it")]
mod eventually;
#[path = "../../../lock-testkit/src/server/mod.rs"]
#[allow(
    dead_code,
    unreachable_pub,
    unused_imports,
    reason = "only a part of it is used"
)]
mod server;
#[path = "../../../lock-testkit/src/skip.rs"]
#[allow(dead_code, unreachable_pub, reason = "the servers use it")]
mod skip;
#[path = "../../../lock-testkit/src/strict.rs"]
mod strict;

use std::time::Duration;

use allocation_counter::measure;
use client::{Client, Target};
use contestants::{in_process, ours, raw};
use rustix::time::{ClockId, Timespec, clock_gettime};
use server::RedisServer;

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [contestant, count] = arguments.as_slice() else {
        panic!("usage: pairs CONTESTANT COUNT");
    };
    let count = count.parse().expect("a number");
    match contestant.as_str() {
        "memory" => run::<ours::InMemory>(None, count),
        "lockable" => run::<in_process::Lockable>(None, count),
        "keyed-lock" => run::<in_process::KeyedLock>(None, count),
        "redis" => run::<ours::OnRedis>(Some(RedisServer::start()), count),
        "fred" => run::<ours::OnFred>(Some(RedisServer::start()), count),
        "raw" => run::<raw::Redis>(Some(RedisServer::start()), count),
        _ => panic!("the contestant must be memory, lockable, keyed-lock, redis, fred or raw"),
    }
}

fn run<C: Client>(server: Option<RedisServer>, count: u32) {
    let target = Target::new(server.as_ref().map(RedisServer::url).unwrap_or_default());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let client = runtime.block_on(C::connect(&target));
    runtime.block_on(pairs(&client, 100));
    let start = cpu();
    let counted = measure(|| runtime.block_on(pairs(&client, count)));
    let spent = (cpu() - start).as_secs_f64();
    println!(
        "{}: {:.3} us of CPU, {:.2} allocations, {:.0} bytes a pair",
        C::name(),
        spent * 1e6 / f64::from(count),
        counted.count_total as f64 / f64::from(count),
        counted.bytes_total as f64 / f64::from(count),
    );
}

async fn pairs<C: Client>(client: &C, count: u32) {
    for _ in 0..count {
        let held = client.take("pairs:key").await;
        client.give_back(held).await;
    }
}

fn cpu() -> Duration {
    let Timespec { tv_sec, tv_nsec } = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(
        u64::try_from(tv_sec).unwrap_or_default(),
        u32::try_from(tv_nsec).unwrap_or_default(),
    )
}
