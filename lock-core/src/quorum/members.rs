//! The stores of a quorum, and how to ask all of them.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use super::background::Background;
use super::calls::Calls;
use super::claims::Claim;
use super::shortenings::Shortenings;
use crate::backend::{AcquireRequest, Attempt, LockBackend, Place};
use crate::error::{BackendError, BackendErrorKind};
use crate::key::LockKey;
use crate::owner::Owner;
use crate::timer;

/// How much longer than the majority a member may take, at least. After that it is not waited for,
/// until it answers in time again.
pub(super) const PATIENCE: Duration = Duration::from_millis(100);

/// If answers take long, because the network or a machine is slow, so many times as long.
const PATIENCE_FACTOR: u32 = 4;

/// But not longer than this.
const MOST_PATIENCE: Duration = Duration::from_secs(1);

/// The pauses before a member that failed is asked to release once more.
const RELEASE_PAUSES: [Duration; 3] = [
    Duration::ZERO,
    Duration::from_millis(100),
    Duration::from_secs(1),
];

/// How long one of these requests may take.
const RELEASE_LIMIT: Duration = Duration::from_secs(1);

/// The stores of a quorum. Clones share them.
#[derive(Clone)]
pub(super) struct Members {
    list: Arc<[Arc<Member>]>,
    /// How many of them are a majority.
    pub(super) majority: usize,
    pub(super) background: Background,
    /// For setting lost entries again. A member that hangs can use up the permits of `background`.
    pub(super) repairs: Background,
    /// How long answers took lately, in microseconds: the longest time, which fades.
    pace: Arc<AtomicU32>,
}

pub(super) struct Member {
    pub(super) backend: Arc<dyn LockBackend>,
    pub(super) shortenings: Shortenings,
    /// It failed, or kept the majority waiting, when it was asked last.
    is_slow: AtomicBool,
}

impl Members {
    /// `backends` must have an odd number.
    pub(super) fn new(backends: Vec<Arc<dyn LockBackend>>) -> Self {
        let majority = backends.len().div_ceil(2);
        let list = backends.into_iter().map(|backend| {
            Arc::new(Member {
                backend,
                shortenings: Shortenings::default(),
                is_slow: AtomicBool::new(false),
            })
        });
        Self {
            list: list.collect(),
            majority,
            background: Background::new(),
            repairs: Background::new(),
            pace: Arc::default(),
        }
    }

    /// How much longer than the majority a member may take now.
    pub(super) fn patience(&self) -> Duration {
        let pace = Duration::from_micros(self.pace.load(Ordering::Relaxed).into());
        pace.saturating_mul(PATIENCE_FACTOR)
            .clamp(PATIENCE, MOST_PATIENCE)
    }

    fn record_pace(&self, took: Duration) {
        let took = u32::try_from(took.as_micros()).unwrap_or(u32::MAX);
        let pace = self.pace.load(Ordering::Relaxed);
        let faded = pace.saturating_sub(pace / 8);
        self.pace.store(took.max(faded), Ordering::Relaxed);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Member>> + Clone {
        self.list.iter()
    }

    pub(super) fn get(&self, index: usize) -> Option<&Arc<Member>> {
        self.list.get(index)
    }

    pub(super) fn len(&self) -> usize {
        self.list.len()
    }

    /// Whether a member may still apply a request that has failed.
    pub(super) fn may_apply(&self, index: usize, error: &BackendError) -> bool {
        let resends = |member: &Arc<Member>| member.backend.capabilities().resends;
        error.may_have_been_applied() || self.get(index).is_some_and(resends)
    }

    /// Whether so many failures leave no majority.
    pub(super) fn are_too_many(&self, failures: usize) -> bool {
        self.len().saturating_sub(failures) < self.majority
    }

    pub(super) fn is_fast(&self, index: usize) -> bool {
        let member = self.get(index);
        member.is_some_and(|member| !member.is_slow.load(Ordering::Relaxed))
    }

    fn set_slow(&self, index: usize, is_slow: bool) {
        if let Some(member) = self.get(index) {
            member.is_slow.store(is_slow, Ordering::Relaxed);
        }
    }

    /// The next answer. `None` if the others are slow, and a majority has `answered` or cannot
    /// answer any more.
    pub(super) async fn next<T: Reply>(
        &self,
        calls: &mut Calls<'_, T>,
        answered: usize,
    ) -> Option<(usize, T)> {
        if calls.is_empty() {
            return None;
        }
        let possible = answered.saturating_add(calls.len());
        let next = if answered < self.majority && possible >= self.majority {
            Some(calls.next().await)
        } else if calls.members().any(|member| self.is_fast(member)) {
            return self.next_soon(calls).await;
        } else {
            calls.next_now().await
        };
        self.learn(calls, next.as_ref());
        next
    }

    /// The next answer, or `None` if there is none in time.
    pub(super) async fn next_soon<T: Reply>(&self, calls: &mut Calls<'_, T>) -> Option<(usize, T)> {
        let mut late = Late(self, calls.members().collect());
        let next = calls.next_within(self.patience()).await;
        if next.is_some() {
            late.1.clear();
        }
        self.learn(calls, next.as_ref());
        next
    }

    /// Learns from an answer how fast the members are.
    fn learn<T: Reply>(&self, calls: &Calls<'_, T>, answer: Option<&(usize, T)>) {
        if let Some((member, answer)) = answer {
            self.set_slow(*member, !answer.is_definite());
            if answer.is_definite() {
                self.record_pace(calls.last_took());
            }
        }
    }

    /// The answers of all members, by index. Those that are slower than the others stay in `calls`.
    pub(super) async fn gather<T: Reply>(&self, calls: &mut Calls<'_, T>) -> Vec<Option<T>> {
        let mut answers: Vec<_> = self.iter().map(|_| None).collect();
        // Those that are not asked need not answer.
        let mut answered = self.len().saturating_sub(calls.len());
        while let Some((member, answer)) = self.next(calls, answered).await {
            answered = answered.saturating_add(usize::from(answer.is_success()));
            if let Some(slot) = answers.get_mut(member) {
                *slot = Some(answer);
            }
        }
        answers
    }

    /// The error of a request that too many members have refused or not answered. With
    /// `may_be_applied`, some of them have done a part of it.
    pub(super) fn failure(&self, errors: &[BackendError], may_be_applied: bool) -> BackendError {
        let lasting = errors.iter().filter(|error| is_lasting(error));
        if self.are_too_many(lasting.clone().count())
            && let Some(first) = lasting.clone().next()
        {
            return first.clone();
        }
        let kind = if may_be_applied || errors.iter().any(BackendError::may_have_been_applied) {
            BackendErrorKind::Unknown
        } else {
            BackendErrorKind::Transient
        };
        let mut message = format!("too few of {} stores have answered", self.len());
        for error in errors {
            message = format!("{message}; {error}");
        }
        let error = BackendError::new(kind, message);
        match errors.first() {
            Some(first) => error.with_source(first.clone()),
            None => error,
        }
    }

    /// Lets slow members finish these requests.
    pub(super) fn finish_later<T: Send + 'static>(&self, calls: Calls<'static, T>) {
        if !calls.is_empty() {
            self.background.run(calls.finish());
        }
    }

    /// Releases the owner's entries at these members, and tries again if they do not answer.
    pub(super) fn release_later(&self, members: Vec<Arc<Member>>, key: &LockKey, owner: &Owner) {
        if members.is_empty() {
            return;
        }
        let mut releases = Calls::new();
        for (index, member) in members.into_iter().enumerate() {
            let (key, owner) = (key.clone(), owner.clone());
            releases.push(index, async move {
                member.release_surely(&key, &owner).await;
            });
        }
        self.background.run(releases.finish());
    }
}

/// What a member says to a request.
pub(super) trait Reply {
    fn is_success(&self) -> bool;
    /// Whether it would say the same again. So the member works, although it may have refused.
    fn is_definite(&self) -> bool;
}

impl<T> Reply for Result<T, BackendError> {
    fn is_success(&self) -> bool {
        self.is_ok()
    }

    fn is_definite(&self) -> bool {
        self.as_ref().err().is_none_or(is_lasting)
    }
}

/// To a batch. One request that it can answer shows that it works.
impl<T> Reply for Vec<Result<T, BackendError>> {
    fn is_success(&self) -> bool {
        self.iter().any(Reply::is_success)
    }

    fn is_definite(&self) -> bool {
        self.iter().any(Reply::is_definite)
    }
}

fn is_lasting(error: &BackendError) -> bool {
    !matches!(
        error.kind(),
        BackendErrorKind::Transient | BackendErrorKind::Unknown
    )
}

/// Members that count as slow from the drop on. With a short ttl, the caller may wait for less than
/// [`PATIENCE`], and would always wait in vain.
struct Late<'a>(&'a Members, Vec<usize>);

impl Drop for Late<'_> {
    fn drop(&mut self) {
        for member in &self.1 {
            self.0.set_slow(*member, true);
        }
    }
}

impl Member {
    /// Asks for an entry. If the owner is released meanwhile, the entry is released again.
    pub(super) async fn take(
        self: Arc<Self>,
        claim: Arc<Claim>,
        ttl: Duration,
        waits: bool,
        place: Option<Place>,
    ) -> Result<Attempt, BackendError> {
        let request = AcquireRequest::new(claim.key(), claim.owner(), ttl);
        let mut request = request.without_tokens();
        (request.waits, request.place) = (waits, place.as_ref());
        let answer = self.backend.try_acquire(request).await;
        if claim.is_released() {
            // Boxed, because it is rare.
            Box::pin(self.release_surely(claim.key(), claim.owner())).await;
        }
        answer
    }

    async fn release_surely(&self, key: &LockKey, owner: &Owner) {
        for pause in RELEASE_PAUSES {
            if !pause.is_zero() {
                timer::sleep(pause).await;
            }
            let release = self.backend.release(key, owner);
            if let Some(Ok(_)) = timer::timeout(RELEASE_LIMIT, release).await {
                return;
            }
        }
    }
}

/// The errors among the answers of the members.
pub(super) fn errors_in<'a, T: 'a>(
    answers: impl Iterator<Item = &'a Result<T, BackendError>>,
) -> Vec<BackendError> {
    let errors = answers.filter_map(|answer| answer.as_ref().err());
    errors.cloned().collect()
}

impl fmt::Debug for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let backends = self.iter().map(|member| &member.backend);
        f.debug_list().entries(backends).finish()
    }
}
