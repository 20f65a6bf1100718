//! Random traces of an election: leaders resign, are cancelled and die, and the store fails for
//! some of the candidates.
//!
//! At any time, at most one leader is valid, and terms grow. With a takeover delay, that also holds
//! if the store loses the lock. After each trace a leader must come back, and again after a crash,
//! a failure of its work, a rolling deployment, and with one broken replica.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::{Election, LockBackend, LockError, Locks, Moment, Term, suspend};
use lock_testkit::{Effect, Faulty, HonestStore, LeakCheck, Op, Scripted};
use proptest::prelude::*;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::steps::{Fault, fault, op};
use super::{OP, TTL, config};
use crate::common::{self, SLACK, spawn};

const REPLICAS: [usize; 3] = [1, 3, 10];

/// Each candidate asks the store at least this often.
const CHECK: Duration = Duration::from_secs(1);

/// The options of all replicas.
#[derive(Debug, Clone, Copy)]
struct Settings {
    /// Whether they have the default ttl and timeouts, as in the guide, instead of short ones.
    has_defaults: bool,
    has_takeover_delay: bool,
}

impl Settings {
    fn ttl(self) -> Duration {
        if self.has_defaults { common::TTL } else { TTL }
    }

    fn percent_of_ttl(self, percent: u32) -> Duration {
        self.ttl() * percent / 100
    }

    /// The longest time from a free lock to the next term.
    fn takeover(self) -> Duration {
        CHECK + SLACK + self.ttl() * u32::from(self.has_takeover_delay)
    }

    fn election(self, mut locks: Locks) -> Election {
        if !self.has_defaults {
            locks = locks.with_ttl(TTL).with_op_timeout(OP);
        }
        if self.has_takeover_delay {
            return locks.election("k").with_takeover_delay(self.ttl());
        }
        locks.election("k")
    }
}

/// Times are in percent of the ttl.
#[derive(Debug, Clone)]
enum Step {
    Start(usize),
    Resign(usize),
    Cancel(usize),
    /// The process ends, and another one takes its place. Its lock is not released.
    Die(usize),
    Fault(usize, Op, Fault),
    Faults(usize, Op, Fault),
    Heal(usize),
    /// The store loses the lock, if the replicas have a takeover delay.
    Forget,
    /// Suspends the system: time passes, but timers stand still.
    Stall(u32),
    Sleep(u32),
}

fn step(replicas: usize) -> impl Strategy<Value = Step> {
    let one = 0..replicas;
    let fault = || (0..replicas, op(), fault());
    prop_oneof![
        6 => one.clone().prop_map(Step::Start),
        2 => one.clone().prop_map(Step::Resign),
        2 => one.clone().prop_map(Step::Cancel),
        1 => one.clone().prop_map(Step::Die),
        3 => fault().prop_map(|(one, op, fault)| Step::Fault(one, op, fault)),
        2 => fault().prop_map(|(one, op, fault)| Step::Faults(one, op, fault)),
        2 => one.prop_map(Step::Heal),
        2 => Just(Step::Forget),
        1 => (1_u32..120).prop_map(Step::Stall),
        8 => (1_u32..200).prop_map(Step::Sleep),
    ]
}

/// The number of replicas, and their steps.
fn trace() -> impl Strategy<Value = (usize, Vec<Step>)> {
    prop::sample::select(REPLICAS.to_vec())
        .prop_flat_map(|replicas| (Just(replicas), prop::collection::vec(step(replicas), 1..32)))
}

/// The terms so far, with the number of the leader.
#[derive(Default)]
struct Terms {
    all: Vec<(usize, Term)>,
    /// Whether a term began while another one was valid.
    overlap: bool,
}

impl Terms {
    fn begin(&mut self, candidate: usize, term: Term) {
        self.overlap |= term.is_held() && self.leader().is_some();
        self.all.push((candidate, term));
    }

    fn leader(&self) -> Option<usize> {
        let leader = self.all.iter().find(|(_, term)| term.is_held());
        leader.map(|(candidate, _)| *candidate)
    }

    fn check(&self) {
        let valid = self.all.iter().filter(|(_, term)| term.is_held()).count();
        assert!(valid <= 1 && !self.overlap, "two leaders");
        let mut pairs = self.all.windows(2);
        let grows = pairs.all(|pair| pair[0].1.token() < pair[1].1.token());
        assert!(grows, "{:?}", self.all);
    }
}

/// A process that takes part in the election.
struct Candidate {
    client: Scripted,
    election: Election,
    campaign: Option<JoinHandle<Result<(), LockError>>>,
    /// Makes it resign.
    resign: Arc<Notify>,
}

impl Candidate {
    fn new(store: &HonestStore, settings: Settings) -> Self {
        let client = Faulty::around(store.clone());
        let locks = Locks::new(client.clone());
        Self {
            client,
            election: settings.election(locks),
            campaign: None,
            resign: Arc::default(),
        }
    }

    async fn start(&mut self, number: usize, terms: &Arc<Mutex<Terms>>) {
        if let Some(campaign) = &mut self.campaign {
            if !campaign.is_finished() {
                return;
            }
            // A resignation can reveal that the store has forgotten the lock.
            if let Err(error) = campaign.await.unwrap() {
                assert!(error.is_lost(), "{error}");
            }
        }
        let (election, terms) = (self.election.clone(), Arc::clone(terms));
        let resign = Arc::clone(&self.resign);
        let lead = async move |term: Term| {
            terms.lock().unwrap().begin(number, term);
            resign.notified().await;
        };
        self.campaign = Some(spawn(async move { election.run(lead).await }));
    }

    fn cancel(&mut self) {
        if let Some(campaign) = self.campaign.take() {
            campaign.abort();
        }
    }

    fn cut_off(&self) {
        for op in Op::ALL {
            self.client.on(op).clear().always(Effect::HangBefore);
        }
    }

    fn die(&mut self, store: &HonestStore, settings: Settings) {
        self.cut_off();
        self.cancel();
        *self = Self::new(store, settings);
    }

    fn heal(&self) {
        for op in Op::ALL {
            self.client.on(op).clear();
        }
    }
}

async fn run(replicas: usize, settings: Settings, steps: Vec<Step>, store: &HonestStore) {
    let terms = Arc::<Mutex<Terms>>::default();
    let check = || terms.lock().unwrap().check();
    let mut candidates: Vec<_> = (0..replicas)
        .map(|_| Candidate::new(store, settings))
        .collect();
    for step in steps {
        match step {
            Step::Start(one) => candidates[one].start(one, &terms).await,
            Step::Resign(one) => candidates[one].resign.notify_waiters(),
            Step::Cancel(one) => candidates[one].cancel(),
            Step::Die(one) => candidates[one].die(store, settings),
            Step::Fault(one, op, fault) => {
                candidates[one].client.on(op).next(fault.effect());
            }
            Step::Faults(one, op, fault) => {
                candidates[one].client.on(op).always(fault.effect());
            }
            Step::Heal(one) => candidates[one].heal(),
            Step::Forget if settings.has_takeover_delay => {
                store.with_model(|model| model.evict("k"));
            }
            Step::Forget => {}
            Step::Stall(percent) => suspend(settings.percent_of_ttl(percent)),
            Step::Sleep(percent) => {
                for _ in 0..percent.div_ceil(7) {
                    sleep(settings.percent_of_ttl(7)).await;
                    check();
                }
            }
        }
        check();
    }
    // Candidates that are still running must recover without a restart.
    candidates.iter().for_each(Candidate::heal);
    // Until each leader that was told to resign has done so.
    sleep(settings.ttl()).await;
    for (number, candidate) in candidates.iter_mut().enumerate() {
        candidate.start(number, &terms).await;
    }
    // Until no request of an earlier step can have an effect.
    sleep(2 * CHECK + settings.takeover()).await;
    check();
    assert_progress(&mut candidates, settings, &terms, store).await;
    candidates.iter_mut().for_each(Candidate::cancel);
}

/// Asserts that there is a leader, and that each ordinary event is followed by a new one in time.
async fn assert_progress(
    candidates: &mut [Candidate],
    settings: Settings,
    terms: &Arc<Mutex<Terms>>,
    store: &HonestStore,
) {
    let leader = || terms.lock().unwrap().leader().expect("a leader");
    let term_count = || terms.lock().unwrap().all.len();
    let tick = settings.percent_of_ttl(1);
    let expect_term = async |count: usize, until_free: Duration, event: &str| {
        let start = Moment::now();
        while term_count() == count {
            let elapsed = start.elapsed();
            let limit = until_free + settings.takeover();
            assert!(elapsed <= limit, "no leader for {elapsed:?} after {event}");
            sleep(tick).await;
        }
        terms.lock().unwrap().check();
    };

    // With several replicas, a standby must take over before the process is restarted.
    let crashed = leader();
    candidates[crashed].die(store, settings);
    if candidates.len() == 1 {
        candidates[crashed].start(crashed, terms).await;
    }
    expect_term(term_count(), settings.ttl(), "a crash").await;
    candidates[crashed].start(crashed, terms).await;

    let failed = leader();
    let count = term_count();
    candidates[failed].resign.notify_waiters();
    sleep(tick).await;
    candidates[failed].start(failed, terms).await;
    expect_term(count, Duration::ZERO, "a failure of the work").await;

    for (number, candidate) in candidates.iter_mut().enumerate() {
        sleep(settings.percent_of_ttl(20)).await;
        candidate.cancel();
        *candidate = Candidate::new(store, settings);
        candidate.start(number, terms).await;
    }
    sleep(settings.takeover()).await;

    // One replica loses its connection: for good, unless it is the only one.
    let broken = &candidates[leader()];
    let count = term_count();
    broken.cut_off();
    sleep(settings.ttl()).await;
    let mut until_free = Duration::ZERO;
    if candidates.len() == 1 {
        broken.heal();
        // The request that hangs must time out first.
        until_free = settings.percent_of_ttl(20);
    }
    expect_term(count, until_free, "a lost connection").await;
    broken.heal();
}

#[tokio::test(start_paused = true)]
async fn a_leader_comes_back_with_the_default_options() {
    for replicas in REPLICAS {
        for has_takeover_delay in [false, true] {
            let settings = Settings {
                has_defaults: true,
                has_takeover_delay,
            };
            let starts = (0..replicas).map(Step::Start);
            let steps = starts.chain([Step::Sleep(150), Step::Forget, Step::Sleep(50)]);
            run(
                replicas,
                settings,
                steps.collect(),
                Scripted::honest().inner(),
            )
            .await;
        }
    }
}

proptest! {
    #![proptest_config(config(5_000))]

    #[test]
    fn at_most_one_candidate_leads_and_a_leader_always_comes_back(
        (replicas, steps) in trace(),
        // Such a trace is slow, because each standby polls 30 times per ttl.
        has_defaults in prop::bool::weighted(0.01),
        has_takeover_delay: bool,
        jitter: u64,
        wakeups: bool,
        in_order: bool,
    ) {
        let backend = Scripted::honest();
        let capabilities = backend.capabilities().with_wakeups(wakeups);
        let backend = backend.with_capabilities(capabilities.with_order(wakeups && in_order));
        let settings = Settings { has_defaults, has_takeover_delay };
        common::seeded(jitter).block_on(async {
            let leaks = LeakCheck::start();
            run(replicas, settings, steps, backend.inner()).await;
            leaks.assert_none((5 * CHECK).max(2 * settings.ttl())).await;
            assert_eq!(backend.entries(), Default::default(), "an entry remains");
        });
    }
}
