//! When the entry of a holder that died ends for the others, and which tokens follow.

use lock_core::{LockBackend as _, LockKey, Locks, Moment};
use lock_record::{ForeignWrite, Stored};
use tokio::time::sleep;

use crate::sim::{Config, MS, SECOND, Sim, USUAL};

const DAY: i32 = 86_400;

#[tokio::test(start_paused = true)]
async fn a_new_process_gets_a_kept_lock_at_most_four_seconds_late_whatever_its_wall_clock() {
    for wrong_by in [0, DAY, -DAY] {
        let (sim, period) = (Sim::new(USUAL, 1), 22 * 3600 * SECOND);
        let lock = |wrong_by| Locks::new(sim.backend(wrong_by)).lock("k");
        let guard = lock(-wrong_by).try_acquire().await.unwrap();
        guard.keep_for(period).await.unwrap();
        let remaining = sim.text("k");
        let record: serde_json::Value = serde_json::from_str(&remaining).unwrap();
        sleep(MS * record["holders"][0]["ttl_ms"].as_u64().unwrap() as u32 - 200 * MS).await;
        assert!(lock(wrong_by).try_acquire().await.unwrap_err().is_busy());
        sleep(4300 * MS).await;
        assert!(lock(wrong_by).try_acquire().await.unwrap().is_held());
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_takes_over_after_the_ttl_also_without_stamps() {
    for has_clock in [true, false] {
        let sim = Sim::new(Config { has_clock, ..USUAL }, 1);
        let guard = sim.process().lock("k").try_acquire().await.unwrap();
        let start = Moment::now();
        guard.leave_to_expire();
        let next = sim.process().lock("k").with_wait(60 * SECOND);
        next.acquire().await.unwrap().leave_to_expire();
        assert_eq!(start.elapsed().as_secs(), 30);
    }
}

#[tokio::test(start_paused = true)]
async fn readers_that_renew_do_not_keep_a_dead_one_alive() {
    let sim = Sim::new(USUAL, 1);
    let reader = || sim.process().lock("k").permits(2);
    let dead = reader().with_ttl(3600 * SECOND).try_acquire().await;
    dead.unwrap().leave_to_expire();
    // Each of them lives too briefly to watch the dead one for its ttl.
    for _ in 0..10 {
        let guard = reader().try_acquire().await.unwrap();
        sleep(361 * SECOND).await;
        guard.release().await.unwrap();
    }
    assert_eq!(reader().status().await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn tokens_rise_if_a_record_is_deleted_five_seconds_after_a_grant() {
    for seed in 0..100 {
        let skew = 2 * SECOND;
        let sim = Sim::new(Config { skew, ..USUAL }, seed);
        sleep(MS * 10 * seed as u32).await;
        let lock = |wrong_by| Locks::new(sim.backend(wrong_by)).lock("k");
        let first = lock(DAY).try_acquire().await.unwrap();
        sleep(5 * SECOND).await;
        sim.state().records.clear();
        let second = lock(-DAY).try_acquire().await.unwrap();
        assert!(second.fencing_token() > first.fencing_token(), "{seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_holder_of_another_library_has_the_lock_while_it_renews() {
    let sim = Sim::new(
        Config {
            has_clock: false,
            ..USUAL
        },
        1,
    );
    let write = |id: u32| {
        let foreign = ForeignWrite {
            holder: Some("scheduler-1".to_owned()),
            ttl: 6 * SECOND,
            id: id.to_string(),
        };
        let stored = Stored::new(None, id.to_string(), None).with_foreign(Some(foreign));
        sim.state().records.insert("k".to_owned(), stored);
    };
    let (backend, key) = (sim.backend(0), LockKey::new("k").unwrap());
    for id in 0..5 {
        write(id);
        let holder = backend.inspect(&key).await.unwrap().unwrap();
        assert_eq!(holder.label.as_deref(), Some("scheduler-1"));
        sleep(5 * SECOND).await;
    }
    let lock = Locks::new(backend).lock("k");
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    sleep(SECOND).await;
    assert!(lock.try_acquire().await.unwrap().is_held());
}
