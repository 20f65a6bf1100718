use tokio::join;
use tokio::time::{sleep, timeout};

use super::*;

const LATENCY: Duration = Duration::from_millis(100);

/// A step that gets no response.
const LOST: u8 = 0;

/// Responds to each step with all steps of its request.
#[derive(Default)]
struct Store(Combiner<(), u8, Vec<u8>>);

impl Store {
    async fn run(&self, key: &str, step: u8) -> Option<Vec<u8>> {
        let send = |steps: Vec<u8>| async move {
            sleep(LATENCY * if steps.contains(&LOST) { 1000 } else { 1 }).await;
            Ok(vec![steps.clone(); steps.len()])
        };
        // Steps above 1 come while the first request is in flight.
        sleep(LATENCY / 10 * u32::from(step > 1)).await;
        let key = LockKey::new(key).unwrap();
        self.0.run((&key, ()), step, Duration::MAX, send).await.ok()
    }
}

#[tokio::test(start_paused = true)]
async fn the_steps_that_wait_for_a_key_share_a_request() {
    let store = Store::default();
    let (first, second, dropped, third, other) = join!(biased;
        store.run("k", 1),
        store.run("k", 2),
        timeout(LATENCY / 2, store.run("k", 9)),
        store.run("k", 3),
        store.run("other", 4),
    );
    let requests = [first, second, third, other].map(Option::unwrap);
    assert_eq!(requests, [vec![1], vec![2, 3], vec![2, 3], vec![4]]);
    assert!(dropped.is_err() && lock(&store.0.ready).is_empty());
    assert!(!store.0.is_busy(&LockKey::new("k").unwrap()));
}

#[tokio::test(start_paused = true)]
async fn a_step_fails_if_its_sender_is_dropped() {
    let store = Store::default();
    let sender = timeout(3 * LATENCY, store.run("k", LOST));
    let (_, carried) = join!(biased; sender, store.run("k", 1));
    assert_eq!(carried, None);
}

#[tokio::test(start_paused = true)]
async fn a_stuck_request_delays_its_key_by_one_second_in_all() {
    let (store, start) = (Store::default(), crate::Moment::now());
    join!(biased; store.run("k", LOST), async {
        for step in 2..=4 {
            assert_eq!(store.run("k", step).await, Some(vec![step]));
        }
        assert!(start.elapsed() < 14 * LATENCY);
    });
}
