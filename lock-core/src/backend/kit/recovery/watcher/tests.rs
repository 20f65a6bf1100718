use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use tokio::time::sleep;

use super::*;
use crate::backend::HeldLocks;

const SECOND: Duration = Duration::from_secs(1);
const PAUSE: RecoveryPause = RecoveryPause::new(Duration::from_secs(30));

/// A server and an engine, which count what the watcher does.
#[derive(Default)]
struct World {
    is_held: AtomicBool,
    is_replaced: AtomicBool,
    checks: AtomicUsize,
    /// The number of markers in each report.
    reports: Mutex<Vec<usize>>,
}

#[async_trait]
impl WatchedServer for Arc<World> {
    async fn report(&self, markers: &[MarkerActivity], _: bool) -> Sighting {
        lock(&self.reports).push(markers.len());
        if self.is_replaced.swap(false, Relaxed) {
            Sighting::OtherServer
        } else {
            Sighting::SameServer
        }
    }
}

impl HeldLocks for World {
    fn holds_any(&self) -> bool {
        self.is_held.load(Relaxed)
    }

    fn check_all(&self) {
        self.checks.fetch_add(1, Relaxed);
    }
}

/// A watcher that has seen a lock with each of `ttls`, under a marker of its own.
fn start(ttls: &[Duration]) -> (Arc<World>, Watcher) {
    let world = Arc::<World>::default();
    let watcher = Watcher::default();
    watcher.add_holders(Holders(Arc::<World>::downgrade(&world)));
    let key = LockKey::new("k").unwrap();
    for (marker, ttl) in (0..).zip(ttls) {
        let watch = || (Box::new(Arc::clone(&world)) as _, PAUSE);
        watcher.note_use((0, marker), &key, *ttl, &watch);
    }
    (world, watcher)
}

/// The size of each report in the second that follows `wait`.
async fn reports_after(world: &World, wait: Duration) -> Vec<usize> {
    sleep(wait.saturating_add(Duration::from_millis(100))).await;
    lock(&world.reports).clear();
    sleep(SECOND).await;
    lock(&world.reports).clone()
}

#[tokio::test(start_paused = true)]
async fn one_task_reports_all_markers_until_one_pause_after_the_last_use() {
    let (world, watcher) = start(&[600 * SECOND; 1000]);
    assert_eq!(reports_after(&world, 25 * SECOND).await, [1000, 1000]);
    assert!(reports_after(&world, 5 * SECOND).await.is_empty());
    assert!(lock(&watcher.0.servers).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_held_lock_is_watched_for_its_whole_ttl_and_checked_after_a_restart() {
    let (world, watcher) = start(&[SECOND, 600 * SECOND]);
    world.is_held.store(true, Relaxed);
    assert_eq!(reports_after(&world, 500 * SECOND).await, [1, 1]);
    assert_eq!(world.checks.load(Relaxed), 0);
    world.is_replaced.store(true, Relaxed);
    sleep(2 * SECOND).await;
    assert_eq!(world.checks.load(Relaxed), 1);
    drop(watcher);
    assert!(reports_after(&world, Duration::ZERO).await.is_empty());
}
