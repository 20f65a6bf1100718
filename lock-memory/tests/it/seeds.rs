//! `FENCELOCK_SEED` repeats a test in virtual time.

use std::process::Command;
use std::time::Duration;
use std::{env, thread};

use lock_core::{Locks, Moment, Owner};
use lock_memory::MemoryBackend;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The times at which processes get a lock, if they begin to wait during an outage.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn grants() -> Vec<(u8, Duration)> {
    let (store, start) = (MemoryBackend::new(), Moment::now());
    store.fail_until_healed(lock_core::BackendError::transient("down"));
    let waiters = JoinSet::from_iter((0..10).map(|number| {
        let lock = Locks::new(store.clone()).lock("k");
        async move { (number, lock.run(async |_| start.elapsed()).await.unwrap()) }
    }));
    sleep(Duration::from_secs(2)).await;
    store.heal();
    waiters.join_all().await
}

#[test]
fn a_seed_fixes_the_jitter_and_the_hashes_but_no_owner() {
    if env::var_os("FENCELOCK_TEST_GRANTS").is_some() {
        eprintln!("{:?} {}", grants(), Owner::id_of("text"));
        return eprintln!("{}", Owner::fresh(None).unwrap().expose());
    }
    let [first, again, other] = ["7", "7", "8"].map(|seed| {
        let output = Command::new(env::current_exe().unwrap())
            .args(["--nocapture", thread::current().name().unwrap()])
            .envs([("FENCELOCK_TEST_GRANTS", ""), ("FENCELOCK_SEED", seed)])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let printed = String::from_utf8(output.stderr).unwrap();
        Vec::from_iter(printed.lines().map(str::to_owned))
    });
    assert_eq!(first[0], again[0]);
    assert_ne!(first[0], other[0]);
    assert_ne!(first[1], again[1], "owners must stay random");
}
