//! How often a lease is handed off before the store is asked again.

use super::*;

// Limits

/// The number of guards for each grant of the store, with 300 waiters that hold the lock for
/// `hold`.
async fn handoff_chains(lock: &DistributedLock, backend: &Scripted, hold: Duration) -> Vec<usize> {
    let first = lock.acquire().await.unwrap();
    let waiting = waiters(lock, 300).await;
    first.release().await.unwrap();
    let mut handoff_chains: Vec<usize> = Vec::new();
    let mut grants = count(backend, Op::Acquire);
    for waiting in waiting {
        let guard = granted(waiting).await;
        let now = count(backend, Op::Acquire);
        if now > grants || handoff_chains.is_empty() {
            handoff_chains.push(0);
        }
        grants = now;
        *handoff_chains.last_mut().unwrap() += 1;
        if !hold.is_zero() {
            sleep(hold).await;
        }
        guard.release().await.unwrap();
    }
    handoff_chains
}

#[tokio::test(start_paused = true)]
async fn handoffs_are_limited_in_number_tokens_and_time() {
    let table = [
        (LocalHandoff::at_most(9).within(HOUR), Duration::ZERO, 10),
        (LocalHandoff::at_most(1).within(HOUR), Duration::ZERO, 2),
        (LocalHandoff::at_most(1000).within(HOUR), Duration::ZERO, 64),
        (LocalHandoff::at_most(0).within(HOUR), Duration::ZERO, 1),
        (
            LocalHandoff::at_most(64).within(Duration::ZERO),
            Duration::ZERO,
            1,
        ),
        (LocalHandoff::never(), Duration::ZERO, 1),
        (LocalHandoff::at_most(64).within(10 * SECOND), SECOND, 10),
    ];
    for (handoff, hold, most) in table {
        let backend = Scripted::honest();
        let lock = lock(&backend).with_wait(HOUR).with_local_handoff(handoff);
        let handoff_chains = handoff_chains(&lock, &backend, hold).await;
        assert!(
            handoff_chains.iter().all(|guards| *guards <= most),
            "{handoff:?}: {handoff_chains:?}"
        );
        // Virtual time is rounded up to milliseconds.
        assert!(
            handoff_chains[0] * 10 >= most * 9,
            "{handoff:?}: {handoff_chains:?}"
        );
        assert_eq!(handoff_chains.iter().sum::<usize>(), 300);
    }
}

#[tokio::test(start_paused = true)]
async fn by_default_handoffs_end_after_five_milliseconds() {
    let backend = Scripted::honest();
    let lock = lock(&backend).with_wait(HOUR);
    let handoff_chains = handoff_chains(&lock, &backend, MS).await;
    assert!(
        handoff_chains.iter().all(|guards| *guards <= 6),
        "{handoff_chains:?}"
    );
    assert!(handoff_chains.len() < 200, "{handoff_chains:?}");
}

#[tokio::test(start_paused = true)]
async fn without_fencing_only_the_number_is_limited() {
    let capabilities = Capabilities::new().with_wakeups(true);
    let backend = Scripted::honest().with_capabilities(capabilities);
    let lock = handing_off(&backend).with_local_handoff(LocalHandoff::at_most(99).within(HOUR));
    // The first grant needs no spare tokens here, so it is handed off too.
    let handoff_chains = handoff_chains(&lock, &backend, Duration::ZERO).await;
    assert_eq!(handoff_chains[0], 99);
    assert!(
        handoff_chains[1..].iter().all(|guards| *guards <= 100),
        "{handoff_chains:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_limits_of_both_holders_apply() {
    let never = LocalHandoff::never();
    for (giver, receiver) in [(never, endless()), (endless(), never)] {
        let backend = Scripted::honest();
        let lock = handing_off(&backend);
        let giver = lock.clone().with_local_handoff(giver);
        let receiver = lock.with_local_handoff(receiver);
        let (guard, receiving) = giver_and_receiver(&giver, &receiver).await;
        guard.release().await.unwrap();
        assert_eq!(count(&backend, Op::Release), 2, "at the store");
        drop(granted(receiving).await);
    }
}

#[tokio::test(start_paused = true)]
async fn another_process_gets_the_lock_within_the_limit() {
    for handoff in [LocalHandoff::default(), LocalHandoff::never()] {
        for hold in [2 * MS, 7 * MS, 30 * MS] {
            let backend = Scripted::honest();
            // The holder learns of the release before other processes.
            let odd = Odd {
                wakes_late: true,
                ..Odd::new(&backend)
            };
            let greedy = Locks::new(odd.clone())
                .lock("k")
                .with_local_handoff(handoff);
            let tasks: Vec<_> = (0..8)
                .map(|_| {
                    let lock = greedy.clone();
                    spawn(async move {
                        loop {
                            let guard = lock.acquire().await.unwrap();
                            sleep(hold).await;
                            drop(guard);
                        }
                    })
                })
                .collect();
            sleep(MS).await;
            let polite = Locks::new(odd).lock("k");
            let polite = polite.with_local_handoff(LocalHandoff::never());
            for turn in 0..50 {
                let (guard, took) = timed(polite.acquire()).await;
                // Four times 5 ms, or 5 ms after another holder was seen, plus the current hold,
                // plus the rounding of timers.
                let bound = if turn > 0 { 5 * MS } else { 20 * MS } + hold + 10 * MS;
                assert!(took <= bound, "{handoff:?}, {hold:?}, {turn}: {took:?}");
                sleep(3 * MS).await;
                guard.unwrap().release().await.unwrap();
                sleep(3 * MS).await;
            }
            for task in tasks {
                task.abort();
            }
        }
    }
}
