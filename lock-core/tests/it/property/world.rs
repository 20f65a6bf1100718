//! Runs a trace, and checks the guards and the store after every step.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::steps::{Fault, Step};
use super::{ACTORS, KINDS, LONGEST, MOST_ADDED, MS, OP, TTL, millis};
use lock_core::{
    DistributedLock, FencingToken, LocalHandoff, LockBackend, LockError, LockGuard, LockOptions,
    Locks, LossHandle, Moment, RenewalPolicy, suspend,
};
use lock_testkit::{LeakCheck, Op, Scripted};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

/// The ttl of the helper key with which an overtaken waiter claims the next grant.
const CLAIM_TTL: Duration = Duration::from_secs(3);

type Begun = Pin<Box<dyn Future<Output = Result<LockGuard, LockError>>>>;

/// A guard and what is known about it.
struct Seen {
    /// Shared with the operations in progress.
    guard: Arc<LockGuard>,
    /// It was lost, and must stay lost.
    lost: bool,
    /// The generation of the second process; `None` for the first process.
    process: Option<usize>,
    /// When the store lost its entry, and how long the guard may be valid after that.
    entry_lost: Option<(Moment, Duration)>,
}

/// How often the store lost an entry, and when last. In virtual time the moment alone does not give
/// the order.
#[derive(Default)]
struct DataLoss {
    times: usize,
    last: Option<Moment>,
}

struct World {
    /// The maximum difference between the two clocks of a lease.
    stalled: Mutex<Duration>,
    backend: Scripted,
    options: LockOptions,
    locks: Locks,
    /// The second process, and the number of its predecessors.
    second: Mutex<(Locks, usize)>,
    /// Waits that only some steps poll, with the process and the number of lost entries at their
    /// start.
    begun: Mutex<Vec<(Option<usize>, usize, Begun)>>,
    handoff: LocalHandoff,
    guards: [Arc<Mutex<Option<Seen>>>; ACTORS],
    newest: Arc<Mutex<FencingToken>>,
    forgot: Arc<Mutex<DataLoss>>,
    /// Handles of the guards that were released.
    gone: Mutex<Vec<LossHandle>>,
}

impl World {
    fn new(renewal: RenewalPolicy, wakeups: bool, handoff: LocalHandoff) -> Self {
        let backend = Scripted::honest().with_wakeups(wakeups);
        // Leases linger only on such a store. In virtual time it changes nothing else.
        let capabilities = backend.capabilities().with_any_runtime(true);
        let backend = backend.with_capabilities(capabilities);
        let options = LockOptions::default()
            .with_ttl(TTL)
            .with_op_timeout(OP)
            .with_renewal(renewal)
            .with_local_handoff(handoff);
        let process = || Locks::new(backend.clone()).with_options(options.clone());
        let (locks, second) = (process(), Mutex::new((process(), 0)));
        let newest = Arc::new(Mutex::new(FencingToken::new(0)));
        Self {
            stalled: Mutex::default(),
            backend,
            options,
            locks,
            second,
            begun: Mutex::default(),
            handoff,
            guards: Default::default(),
            newest,
            forgot: Arc::default(),
            gone: Mutex::default(),
        }
    }

    fn keep(
        slot: &Mutex<Option<Seen>>,
        newest: &Mutex<FencingToken>,
        process: Option<usize>,
        guard: LockGuard,
    ) {
        let token = guard.fencing_token().expect("the store fences");
        let mut newest = newest.lock().unwrap();
        assert!(token > *newest, "token {token} after {newest}");
        *newest = token;
        let guard = Arc::new(guard);
        *slot.lock().unwrap() = Some(Seen {
            guard,
            lost: false,
            process,
            entry_lost: None,
        });
    }

    /// Keeps a guard, if its slot is free and its entry certainly exists. `before` is the number of
    /// lost entries when its acquisition started.
    fn keep_whole(
        slot: &Mutex<Option<Seen>>,
        newest: &Mutex<FencingToken>,
        forgot: &Mutex<DataLoss>,
        longest: Duration,
        (process, before): (Option<usize>, usize),
        guard: LockGuard,
    ) {
        let forgot = forgot.lock().unwrap();
        // After a loss of data during the acquisition, the order of grant and loss is unknown. The
        // guard is dropped then.
        let whole = forgot.times == before && forgot.last.is_none_or(|at| at.elapsed() >= longest);
        if whole && slot.lock().unwrap().is_none() {
            Self::keep(slot, newest, process, guard);
        }
    }

    /// The lock with the options of that kind, and its process.
    fn lock_of(&self, kind: usize, second: bool) -> (Option<usize>, DistributedLock) {
        let (process, lock) = if second {
            let second = self.second.lock().unwrap();
            (Some(second.1), second.0.lock("k"))
        } else {
            (None, self.locks.lock("k"))
        };
        (process, KINDS[kind](lock))
    }

    /// How long a lease may be handed off after the store has lost its entry.
    fn longest(&self) -> Duration {
        match self.handoff == LocalHandoff::never() {
            true => Duration::ZERO,
            false => LONGEST,
        }
    }

    fn poll(&self, one: usize, actor: usize) {
        let mut begun = self.begun.lock().unwrap();
        if begun.is_empty() {
            return;
        }
        let index = one % begun.len();
        let polled = begun[index]
            .2
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()));
        let Poll::Ready(answer) = polled else { return };
        let (process, before, _) = begun.swap_remove(index);
        drop(begun);
        if let Ok(guard) = answer {
            let slot = &self.guards[actor];
            let (newest, forgot) = (&self.newest, &self.forgot);
            Self::keep_whole(
                slot,
                newest,
                forgot,
                self.longest(),
                (process, before),
                guard,
            );
        }
    }

    fn process(&self) -> Locks {
        Locks::new(self.backend.clone()).with_options(self.options.clone())
    }

    async fn shut_down(&self) {
        let (old, generation) = {
            let mut second = self.second.lock().unwrap();
            let next = self.process();
            let old = std::mem::replace(&mut second.0, next);
            second.1 += 1;
            (old, second.1 - 1)
        };
        let start = Instant::now();
        let _ = old.shutdown().await;
        let took = start.elapsed();
        assert!(took <= 5 * LONGEST + OP, "a shutdown took {took:?}");
        for slot in &self.guards {
            if let Some(seen) = &*slot.lock().unwrap() {
                let is_gone = seen.process == Some(generation);
                assert!(!is_gone || !seen.guard.is_held(), "held after a shutdown");
            }
        }
    }

    fn holder(&self) -> Option<usize> {
        self.guards.iter().position(|slot| {
            let slot = slot.lock().unwrap();
            slot.as_ref().is_some_and(|seen| seen.guard.is_held())
        })
    }

    /// The actor's guard, if no operation on it is in progress.
    fn take(&self, actor: usize) -> Option<Seen> {
        let seen = self.guards[actor]
            .lock()
            .unwrap()
            .take_if(|seen| Arc::strong_count(&seen.guard) == 1)?;
        self.gone.lock().unwrap().push(seen.guard.loss());
        Some(seen)
    }

    fn take_guard(&self, actor: usize) -> Option<LockGuard> {
        Arc::into_inner(self.take(actor)?.guard)
    }

    /// Starts an operation on the actor's guard, which is cancelled after `cut`.
    fn spawn_operation(
        &self,
        actor: usize,
        cut: u64,
        operation: impl AsyncFnOnce(&LockGuard) + 'static,
    ) {
        let Some(guard) = self.guards[actor]
            .lock()
            .unwrap()
            .as_ref()
            .map(|seen| Arc::clone(&seen.guard))
        else {
            return;
        };
        let local = async move {
            let _ = timeout(millis(cut), operation(&guard)).await;
        };
        tokio::task::spawn_local(local);
    }

    /// Starts an acquisition in a separate task, which is cancelled after `cut`.
    fn spawn_acquire(
        &self,
        actor: usize,
        (process, lock): (Option<usize>, DistributedLock),
        wait: Option<Duration>,
        cut: Duration,
    ) {
        let slot = Arc::clone(&self.guards[actor]);
        let newest = Arc::clone(&self.newest);
        let forgot = Arc::clone(&self.forgot);
        let (longest, before) = (self.longest(), self.times_forgotten());
        Handle::current().spawn(async move {
            let acquire = async {
                match wait {
                    None => lock.try_acquire().await,
                    Some(wait) => lock.with_wait(wait).acquire().await,
                }
            };
            if let Ok(Ok(guard)) = timeout(cut, acquire).await {
                let began = (process, before);
                Self::keep_whole(&slot, &newest, &forgot, longest, began, guard);
            }
        });
    }

    fn times_forgotten(&self) -> usize {
        self.forgot.lock().unwrap().times
    }

    fn lose_entries(&self) {
        {
            let mut forgot = self.forgot.lock().unwrap();
            forgot.times += 1;
            forgot.last = Some(Moment::now());
        }
        for slot in &self.guards {
            if let Some(seen) = &mut *slot.lock().unwrap() {
                // An extension that was sent before may be answered later.
                let longest = seen.guard.remaining() + MOST_ADDED;
                seen.entry_lost = Some((Moment::now(), longest));
            }
        }
    }

    async fn run(&self, step: Step) {
        match step {
            Step::TryAcquire(actor) => {
                self.spawn_acquire(actor, self.lock_of(0, false), None, LONGEST);
            }
            Step::Acquire(actor, wait, cut) => {
                let lock = self.lock_of(0, false);
                self.spawn_acquire(actor, lock, Some(millis(wait)), millis(cut));
            }
            Step::AcquireAs(actor, kind, second, wait, cut) => {
                let lock = self.lock_of(kind, second);
                self.spawn_acquire(actor, lock, Some(millis(wait)), millis(cut));
            }
            Step::Begin(kind, second, wait) => {
                let (process, lock) = self.lock_of(kind, second);
                let begun: Begun =
                    Box::pin(async move { lock.with_wait(millis(wait)).acquire().await });
                let index = {
                    let mut all = self.begun.lock().unwrap();
                    all.push((process, self.times_forgotten(), begun));
                    all.len() - 1
                };
                self.poll(index, 0);
            }
            Step::Poll(one, actor) => self.poll(one, actor),
            Step::Abandon(one) => {
                let gone = {
                    let mut begun = self.begun.lock().unwrap();
                    let index = one.checked_rem(begun.len());
                    index.map(|index| begun.swap_remove(index))
                };
                drop(gone);
            }
            Step::Shutdown => self.shut_down().await,
            Step::Release(actor) => {
                if let Some(guard) = self.take_guard(actor) {
                    let start = Instant::now();
                    let _ = guard.release().await;
                    let took = start.elapsed();
                    assert!(took <= OP + 2 * MS, "a release took {took:?}");
                }
            }
            Step::Next(waits) => {
                let Some(holder) = self.holder() else { return };
                let step = if waits {
                    Step::Release(holder)
                } else {
                    Step::Drop(holder)
                };
                Box::pin(self.run(step)).await;
            }
            Step::Drop(actor) => drop(self.take(actor)),
            Step::Leave(actor) => {
                if let Some(guard) = self.take_guard(actor) {
                    guard.leave_to_expire();
                }
            }
            Step::Extend(actor, ms, cut) => self.spawn_operation(actor, cut, async move |guard| {
                if guard.remaining() + millis(ms) < LONGEST {
                    let _ = guard.extend(millis(ms)).await;
                }
            }),
            Step::RenewFor(actor, ms, cut) => {
                self.spawn_operation(actor, cut, async move |guard| {
                    let _ = guard.renew_for(millis(ms)).await;
                })
            }
            Step::Shorten(ms, late) => {
                let Some(holder) = self.holder() else { return };
                self.backend
                    .on(Op::Renew)
                    .next(Fault::Zombie(late).effect());
                Box::pin(self.run(Step::RenewFor(holder, ms, late.min(30)))).await;
            }
            Step::Prolong(ms) => {
                if let Some(holder) = self.holder() {
                    Box::pin(self.run(Step::Extend(holder, ms, 60))).await;
                }
            }
            Step::HandOver(from, to) => self.hand_over(from, to).await,
            Step::Sleep(ms) => {
                let mut left = ms;
                while left > 0 {
                    let nap = left.min(7);
                    sleep(millis(nap)).await;
                    left -= nap;
                    self.check();
                }
            }
            Step::Stall(ms) => {
                suspend(millis(ms));
                *self.stalled.lock().unwrap() += millis(ms);
            }
            Step::Evict => {
                self.lose_entries();
                self.backend.evict("k");
            }
            Step::Steal(ms) => {
                self.lose_entries();
                self.backend.steal("k", millis(ms));
            }
            Step::Wake => self.backend.wake("k"),
            Step::Fault(op, fault) => {
                self.backend.on(op).next(fault.effect());
            }
            Step::Faults(op, fault) => {
                self.backend.on(op).always(fault.effect());
            }
            Step::NoFaults => self.clear_faults(),
        }
    }

    async fn hand_over(&self, from: usize, to: Option<usize>) {
        let Some(seen) = self.take(from) else { return };
        let (lost, process, entry_lost) = (seen.lost, seen.process, seen.entry_lost);
        let Some(guard) = Arc::into_inner(seen.guard) else {
            return;
        };
        match guard.into_ticket().await {
            Err((guard, _)) => {
                self.gone.lock().unwrap().pop();
                let seen = Seen {
                    guard: Arc::new(guard),
                    lost,
                    process,
                    entry_lost,
                };
                *self.guards[from].lock().unwrap() = Some(seen);
            }
            Ok(ticket) => {
                let Some(to) = to else { return };
                if self.guards[to].lock().unwrap().is_some() {
                    return;
                }
                if let Ok(guard) = self.locks.resume(&ticket).await {
                    Self::keep(&self.guards[to], &self.newest, None, guard);
                    assert!(
                        self.locks.resume(&ticket).await.is_err(),
                        "a ticket worked twice"
                    );
                }
            }
        }
    }

    fn clear_faults(&self) {
        for op in Op::ALL {
            self.backend.on(op).clear();
        }
    }

    /// Checks the invariants.
    fn check(&self) {
        let mut valid = 0;
        for slot in &self.guards {
            let mut slot = slot.lock().unwrap();
            let Some(seen) = &mut *slot else { continue };
            // The store first: time passes between the two readings, and only reduces the remaining
            // time.
            let entries = self.backend.entries();
            let (held, remaining) = (seen.guard.is_held(), seen.guard.remaining());
            assert!(!(seen.lost && held), "a lost lock is held again");
            seen.lost = !held;
            if !held {
                continue;
            }
            match seen.entry_lost {
                Some((since, longest)) => {
                    // Its deadlines on the two clocks differ by no more than that.
                    let longest = longest + *self.stalled.lock().unwrap();
                    assert!(
                        since.elapsed() <= longest,
                        "the loss of the entry was never noticed"
                    );
                }
                None => {
                    valid += 1;
                    let entry = entries.get("k").expect("a valid guard without an entry");
                    assert!(
                        remaining <= entry.remaining,
                        "{:?} > {entry:?} {:#?}",
                        seen.guard,
                        self.backend
                            .calls()
                            .iter()
                            .rev()
                            .take(6)
                            .collect::<Vec<_>>()
                    );
                }
            }
        }
        assert!(valid <= 1, "{valid} valid guards");
        let gone = self.gone.lock().unwrap();
        assert!(
            !gone.iter().any(LossHandle::is_held),
            "a released guard is valid again"
        );
    }
}

pub(super) fn run(
    steps: Vec<Step>,
    jitter: u64,
    renewal: RenewalPolicy,
    wakeups: bool,
    handoff: bool,
) {
    let handoff = match handoff {
        true => endless(),
        false => LocalHandoff::never(),
    };
    run_with(steps, jitter, renewal, wakeups, handoff);
}

/// Limits that no trace reaches.
pub(super) fn endless() -> LocalHandoff {
    LocalHandoff::at_most(1000).within(LONGEST)
}

pub(super) fn run_with(
    steps: Vec<Step>,
    jitter: u64,
    renewal: RenewalPolicy,
    wakeups: bool,
    handoff: LocalHandoff,
) {
    let runtime = crate::common::seeded(jitter);
    let local = tokio::task::LocalSet::new();
    local.block_on(&runtime, async {
        let leaks = LeakCheck::start();
        let world = World::new(renewal, wakeups, handoff);
        for step in steps {
            world.run(step).await;
            world.check();
        }
        // At the end all guards and faults are removed. Then every task must end, and every entry.
        world.clear_faults();
        sleep(2 * LONGEST).await;
        world
            .guards
            .iter()
            .for_each(|slot| drop(slot.lock().unwrap().take()));
        sleep(LONGEST).await;
        // Even with waits that are not polled any more.
        assert_eq!(world.backend.entries().get("k"), None, "the entry remains");
        // A claim whose release has failed ends with its ttl.
        sleep(CLAIM_TTL).await;
        assert_eq!(
            world.backend.entries(),
            Default::default(),
            "an entry remains"
        );
        drop(std::mem::take(&mut *world.begun.lock().unwrap()));
        leaks.assert_none(2 * LONGEST).await;
        assert_eq!(
            world.backend.entries(),
            Default::default(),
            "an entry remains"
        );
        assert_eq!(world.backend.subscriptions(), 0);
    });
}
