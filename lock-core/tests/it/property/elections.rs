//! Random traces of an election: leaders resign, are cancelled and die, and the store fails for
//! some of the candidates.
//!
//! At any time, at most one leader is valid, and terms grow. After a leader has died, another one
//! leads within a ttl plus one check.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::{Election, LockBackend, LockError, Locks, Moment, Term, suspend};
use lock_testkit::{Effect, Faulty, HonestStore, LeakCheck, Op, Scripted};
use proptest::prelude::*;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::steps::{Fault, fault, op};
use super::{MS, OP, TTL, config, millis};
use crate::common::{SLACK, spawn};

const CANDIDATES: usize = 4;

/// Each candidate asks the store at least this often.
const CHECK: Duration = Duration::from_secs(1);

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
    /// Suspends the system: time passes, but timers stand still.
    Stall(u64),
    Sleep(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let one = 0..CANDIDATES;
    let fault = || (0..CANDIDATES, op(), fault());
    prop_oneof![
        6 => one.clone().prop_map(Step::Start),
        2 => one.clone().prop_map(Step::Resign),
        2 => one.clone().prop_map(Step::Cancel),
        1 => one.clone().prop_map(Step::Die),
        3 => fault().prop_map(|(one, op, fault)| Step::Fault(one, op, fault)),
        2 => fault().prop_map(|(one, op, fault)| Step::Faults(one, op, fault)),
        2 => one.prop_map(Step::Heal),
        1 => (1_u64..120).prop_map(Step::Stall),
        8 => (1_u64..200).prop_map(Step::Sleep),
    ]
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
    fn new(store: &HonestStore) -> Self {
        let client = Faulty::around(store.clone());
        let locks = Locks::new(client.clone()).with_ttl(TTL).with_op_timeout(OP);
        Self {
            client,
            election: locks.election("k"),
            campaign: None,
            resign: Arc::default(),
        }
    }

    async fn start(&mut self, number: usize, terms: &Arc<Mutex<Terms>>) {
        if let Some(campaign) = &mut self.campaign {
            if !campaign.is_finished() {
                return;
            }
            campaign.await.unwrap().unwrap();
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

    fn die(&mut self, store: &HonestStore) {
        for op in Op::ALL {
            self.client.on(op).clear().always(Effect::HangBefore);
        }
        self.cancel();
        *self = Self::new(store);
    }

    fn heal(&self) {
        for op in Op::ALL {
            self.client.on(op).clear();
        }
    }
}

async fn run(steps: Vec<Step>, store: &HonestStore) {
    let terms = Arc::<Mutex<Terms>>::default();
    let check = || terms.lock().unwrap().check();
    let leader = || terms.lock().unwrap().leader();
    let term_count = || terms.lock().unwrap().all.len();
    let mut candidates: Vec<_> = (0..CANDIDATES).map(|_| Candidate::new(store)).collect();
    for step in steps {
        match step {
            Step::Start(one) => candidates[one].start(one, &terms).await,
            Step::Resign(one) => candidates[one].resign.notify_waiters(),
            Step::Cancel(one) => candidates[one].cancel(),
            Step::Die(one) => candidates[one].die(store),
            Step::Fault(one, op, fault) => {
                candidates[one].client.on(op).next(fault.effect());
            }
            Step::Faults(one, op, fault) => {
                candidates[one].client.on(op).always(fault.effect());
            }
            Step::Heal(one) => candidates[one].heal(),
            Step::Stall(ms) => suspend(millis(ms)),
            Step::Sleep(ms) => {
                for _ in 0..ms.div_ceil(7) {
                    sleep(7 * MS).await;
                    check();
                }
            }
        }
        check();
    }
    for (number, candidate) in candidates.iter_mut().enumerate() {
        candidate.heal();
        candidate.cancel();
        candidate.start(number, &terms).await;
    }
    // Until no request of an earlier step can have an effect.
    sleep(3 * CHECK).await;
    check();
    let (count, died) = (term_count(), Moment::now());
    candidates[leader().expect("a leader")].die(store);
    while term_count() == count {
        let elapsed = died.elapsed();
        assert!(elapsed <= TTL + CHECK + SLACK, "no leader for {elapsed:?}");
        sleep(MS).await;
    }
    check();
    candidates.iter_mut().for_each(Candidate::cancel);
}

proptest! {
    #![proptest_config(config(5_000))]

    #[test]
    fn at_most_one_candidate_leads_and_a_dead_leader_is_replaced(
        steps in prop::collection::vec(step(), 1..32),
        jitter: u64,
        wakeups: bool,
        in_order: bool,
    ) {
        let backend = Scripted::honest();
        let capabilities = backend.capabilities().with_wakeups(wakeups);
        let backend = backend.with_capabilities(capabilities.with_order(wakeups && in_order));
        crate::common::seeded(jitter).block_on(async {
            let leaks = LeakCheck::start();
            run(steps, backend.inner()).await;
            leaks.assert_none(5 * CHECK).await;
            assert_eq!(backend.entries(), Default::default(), "an entry remains");
        });
    }
}
