//! The cost of a lock without contention: `cargo bench`.

#![allow(clippy::expect_used, reason = "a benchmark stops at the first failure")]

use std::assert_matches;
use std::hint::black_box;
use std::time::Duration;

use criterion::{
    BenchmarkGroup, Criterion, criterion_group, criterion_main, measurement::WallTime,
};
use fencelock::{FredBackend, LockBackend, LockError, Locks, MemoryBackend, RedisBackend};
use server::RedisServer;
use tokio::runtime::{Builder, Runtime};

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

/// How long connecting and each answer may take. A busy machine may stop a process for seconds.
const PATIENCE: Duration = Duration::from_secs(20);

fn hot_paths(criterion: &mut Criterion) {
    let runtime = Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime");
    on_backend(criterion, "memory", &runtime, MemoryBackend::new());
    let Some(server) = server() else {
        eprintln!("SKIPPED: redis and fred, because redis-server is not installed");
        return;
    };
    let builder = RedisBackend::builder(server.url()).with_connect_timeout(PATIENCE);
    let backend = runtime.block_on(builder.with_response_timeout(PATIENCE).connect());
    on_backend(criterion, "redis", &runtime, backend.expect("a connection"));
    let builder = FredBackend::builder(server.url()).with_connect_timeout(PATIENCE);
    let backend = runtime.block_on(builder.with_response_timeout(PATIENCE).connect());
    on_backend(criterion, "fred", &runtime, backend.expect("a connection"));
}

/// Starts a server. Returns `None` if there is no server program.
fn server() -> Option<RedisServer> {
    let found = std::process::Command::new("redis-server")
        .arg("--version")
        .output();
    found.is_ok().then(RedisServer::start)
}

fn on_backend(criterion: &mut Criterion, name: &str, runtime: &Runtime, backend: impl LockBackend) {
    let locks = Locks::new(backend).with_op_timeout(PATIENCE);
    let mut group = criterion.benchmark_group(name);
    pair(&mut group, runtime, &locks);
    busy(&mut group, runtime, &locks);
    held(&mut group, runtime, &locks);
    group.finish();
}

fn pair(group: &mut BenchmarkGroup<'_, WallTime>, runtime: &Runtime, locks: &Locks) {
    let lock = locks.lock("bench:pair");
    group.bench_function("acquire and release", |bencher| {
        bencher.to_async(runtime).iter(|| async {
            let guard = lock.acquire().await.expect("granted");
            guard.release().await.expect("released")
        });
    });
    group.bench_function("acquire and release, named each time", |bencher| {
        bencher.to_async(runtime).iter(|| async {
            let guard = locks.lock("bench:pair").acquire().await.expect("granted");
            guard.release().await.expect("released")
        });
    });
}

/// An attempt for a lock that this process holds. It is refused without a request to the store.
fn busy(group: &mut BenchmarkGroup<'_, WallTime>, runtime: &Runtime, locks: &Locks) {
    let lock = locks.lock("bench:busy");
    let guard = runtime.block_on(lock.acquire()).expect("granted");
    group.bench_function("try_acquire, held in this process", |bencher| {
        bencher.to_async(runtime).iter(|| async {
            let refused = lock.try_acquire().await;
            assert_matches!(refused, Err(LockError::Busy { .. }));
        });
    });
    drop(guard);
}

fn held(group: &mut BenchmarkGroup<'_, WallTime>, runtime: &Runtime, locks: &Locks) {
    let lock = locks.lock("bench:held");
    let guard = runtime.block_on(lock.acquire()).expect("granted");
    group.bench_function("is_held", |bencher| {
        bencher.iter(|| black_box(&guard).is_held());
    });
    group.bench_function("fencing_token", |bencher| {
        bencher.iter(|| black_box(&guard).fencing_token());
    });
    group.bench_function("renew_for", |bencher| {
        bencher.to_async(runtime).iter(|| async {
            let renewed = guard.renew_for(Duration::from_secs(30)).await;
            renewed.expect("renewed");
        });
    });
    group.bench_function("status", |bencher| {
        bencher.to_async(runtime).iter(|| async {
            assert!(lock.status().await.expect("an answer").is_some());
        });
    });
}

criterion_group!(benches, hot_paths);
criterion_main!(benches);
