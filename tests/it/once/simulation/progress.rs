//! The jobs of the guide and of the service example succeed in each period, in spite of a fault.

use tokio::sync::watch;

use super::*;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    /// The body fails everywhere, for this time from the beginning of the period.
    Outage(Duration),
    /// The first run is killed, and its replica restarts.
    Crash,
    /// Each replica is replaced, beginning during the first run.
    Deployment,
    /// The body always fails on the nearest replica, after this time.
    BrokenReplica(Duration),
    /// The body always kills the nearest replica, which restarts.
    CrashingReplica,
}

#[derive(Clone)]
struct Service {
    world: Arc<World>,
    per: Per,
    length: Duration,
    fault: Fault,
    /// The replica that has started the latest run.
    runner: watch::Sender<usize>,
}

impl Service {
    /// Replica 0 is the nearest to the store.
    fn start(&self, index: usize) -> Replica {
        let distance = if index == 0 {
            1
        } else {
            2 + self.world.below(20)
        };
        let client = self
            .world
            .store
            .client()
            .with_latency(distance * crate::LATENCY);
        let service = self.clone();
        Replica::spawn(client, |locks| {
            let job = job(locks, self.per).with_max_starts(MAX_STARTS);
            job.spawn(async move |guard| service.body(index, guard).await)
        })
    }

    async fn body(&self, index: usize, guard: &PeriodGuard) -> Result<(), LockError> {
        let running = self.world.enter(guard).await;
        self.runner.send_replace(index);
        match self.fault {
            Fault::Outage(time) if guard.period().remaining() + time > self.length => {}
            Fault::BrokenReplica(time) if index == 0 => sleep(time).await,
            _ => {
                let stopped = timeout(20 * SECOND, guard.stopped()).await;
                running.update(|run| run.was_stopped = stopped.is_ok());
                return stopped.map_or(Ok(()), Err);
            }
        }
        Err(LockError::invalid("run", "it fails on purpose"))
    }

    /// Kills and stops the replicas in one period.
    async fn disturb(&self, replicas: &mut [Replica]) {
        let count = replicas.len();
        let mut replace = |index: usize| std::mem::replace(&mut replicas[index], self.start(index));
        let mut runner = self.runner.subscribe();
        for run in 0..=u32::MAX {
            runner.changed().await.unwrap();
            let index = *runner.borrow();
            sleep(self.world.below(2000) * crate::LATENCY).await;
            match (self.fault, run, index) {
                (Fault::Crash, 0, _) | (Fault::CrashingReplica, _, 0) => {
                    replace(index).kill().await
                }
                (Fault::Deployment, 0, _) => {
                    for index in 0..count {
                        replace(index).stop().await;
                        sleep(5 * SECOND).await;
                    }
                }
                _ => {}
            }
        }
    }
}

async fn assert_progress(per: Per, length: Duration, fault: Fault, count: usize) {
    fastrand::seed(lock_testkit::seed());
    into_next(per, Duration::ZERO).await;
    let world = World::new();
    let service = Service {
        world: Arc::clone(&world),
        per,
        length,
        fault,
        runner: watch::Sender::new(0),
    };
    let mut replicas: Vec<_> = (0..count).map(|index| service.start(index)).collect();
    // An idle day is slow to simulate.
    let periods = if per == Per::Day { 1 } else { 3 } * if is_long() { 10 } else { 1 };
    for number in 0..periods {
        sleep((number * length).saturating_sub(world.epoch.elapsed())).await;
        let time = (length / 2).min(20 * MINUTE);
        timeout(time, service.disturb(&mut replicas))
            .await
            .unwrap_err();
        let runs = std::mem::take(&mut *world.runs.lock().unwrap());
        let context = format!("{per}, {fault:?}, {count} replicas: {runs:?}");
        let done = (
            JobState::Done,
            Period::now_in(per, "UTC").unwrap().to_string(),
        );
        assert!(states(&world.store).await.contains(&done), "{context}");
        assert!(runs.len() > 1, "the fault has hit no run: {context}");
        assert!(
            runs.is_sorted_by(|run, next| run.end <= next.start),
            "{context}"
        );
        assert!(runs.iter().all(|run| !run.was_done), "{context}");
        let counted = runs.iter().filter(|run| !run.was_stopped).count();
        assert!(counted <= MAX_STARTS as usize, "{context}");
    }
    for replica in replicas {
        replica.stop().await;
    }
}

async fn assert_both_jobs_survive(fault: Fault, replica_counts: &[usize]) {
    for &count in replica_counts {
        assert_progress(PER, LENGTH, fault, count).await;
        assert_progress(Per::Day, 24 * HOUR, fault, count).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_period_survives_a_short_outage_of_its_body() {
    assert_both_jobs_survive(Fault::Outage(15 * SECOND), &[1, 3, 10]).await;
}

#[tokio::test(start_paused = true)]
async fn a_day_survives_an_outage_of_ten_minutes() {
    for count in [1, 3, 10] {
        assert_progress(Per::Day, 24 * HOUR, Fault::Outage(10 * MINUTE), count).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_period_survives_a_crash_or_a_rolling_deployment() {
    for fault in [Fault::Crash, Fault::Deployment] {
        assert_both_jobs_survive(fault, &[1, 3, 10]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_period_survives_a_broken_replica_that_is_the_nearest() {
    for fault in [
        Fault::BrokenReplica(Duration::ZERO),
        Fault::BrokenReplica(2 * MINUTE),
        Fault::CrashingReplica,
    ] {
        assert_both_jobs_survive(fault, &[3, 10]).await;
    }
}
