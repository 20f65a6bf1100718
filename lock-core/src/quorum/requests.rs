//! One request to each of several members, and how long to wait for their answers.
//!
//! | The caller waits | for |
//! |---|---|
//! | without a limit of its own | the answers of a majority |
//! | [`Members::patience`] | other members that are not slow |
//! | until they are given up | slow members, only if the result depends on them |
//!
//! The remaining requests go on in the background.

use std::sync::Arc;
use std::time::Duration;

use super::calls::Calls;
use super::member::Member;
use super::members::Members;
use crate::runtime::clock::Moment;
use crate::types::error::BackendError;

/// What a member says to a request.
pub(super) trait Answer: Send + 'static {
    /// Why the request has failed.
    fn error(&self) -> Option<&BackendError>;
}

impl<T: Send + 'static> Answer for Result<T, BackendError> {
    fn error(&self) -> Option<&BackendError> {
        self.as_ref().err()
    }
}

/// A batch has failed only if all of its requests have.
impl<T: Answer> Answer for Vec<T> {
    fn error(&self) -> Option<&BackendError> {
        let has_failed = self.iter().all(|answer| answer.error().is_some());
        self.first().filter(|_| has_failed)?.error()
    }
}

/// Requests in flight, and the answers so far. They make progress while the caller waits for an
/// answer, and in the background after a drop.
pub(super) struct Requests<T: Answer> {
    members: Members,
    calls: Calls<'static, T>,
    /// By member.
    answers: Vec<Option<T>>,
    start: Moment,
}

impl<T: Answer> Requests<T> {
    pub(super) fn new(members: &Members) -> Self {
        Self {
            members: members.clone(),
            calls: Calls::new(),
            answers: members.iter().map(|_| None).collect(),
            start: Moment::now(),
        }
    }

    /// Sends a request to each of the members at `indices`. Their earlier answers are forgotten.
    pub(super) fn send<F: Future<Output = T> + Send + 'static>(
        &mut self,
        indices: impl IntoIterator<Item = usize>,
        request: impl Fn(Arc<Member>) -> F,
    ) {
        for index in indices {
            if let Some((member, answer)) = self.members.get(index).zip(self.answers.get_mut(index))
            {
                *answer = None;
                self.calls.push(index, request(Arc::clone(member)));
            }
        }
    }

    /// The answers, by member.
    pub(super) fn answers(&self) -> &[Option<T>] {
        &self.answers
    }

    pub(super) fn answer_of(&self, index: usize) -> Option<&T> {
        self.answers.get(index)?.as_ref()
    }

    pub(super) fn errors(&self) -> Vec<BackendError> {
        let answers = self.answers.iter().flatten();
        answers.filter_map(T::error).cloned().collect()
    }

    /// The number of requests in flight.
    pub(super) const fn pending(&self) -> usize {
        self.calls.len()
    }

    pub(super) fn is_pending(&self, index: usize) -> bool {
        self.calls.members().any(|member| member == index)
    }

    /// Waits for the next answer, and returns its member. `None` if only slow members are left,
    /// and a majority has answered or cannot answer any more.
    pub(super) async fn next(&mut self) -> Option<usize> {
        if self.calls.is_empty() {
            return None;
        }
        let answers = self.answers.iter().flatten();
        let failed = answers.filter(|answer| answer.error().is_some()).count();
        let missing = failed.saturating_add(self.pending());
        if self.members.are_too_many(missing) && !self.members.are_too_many(failed) {
            return self.next_of_any().await;
        }
        let patience = self.members.patience();
        let left = self.longest(|member| {
            let is_slow = member.health.delay() >= patience;
            let left = patience.saturating_sub(member.health.silence());
            if is_slow { Duration::ZERO } else { left }
        });
        self.next_within(left).await
    }

    /// Waits for all answers that [`next`](Self::next) waits for.
    pub(super) async fn gather(&mut self) {
        while self.next().await.is_some() {}
    }

    /// Waits for the next answer without a limit. `None` if there are no requests in flight.
    pub(super) async fn next_of_any(&mut self) -> Option<usize> {
        if self.calls.is_empty() {
            return None;
        }
        let next = self.calls.next().await;
        self.record(next)
    }

    /// Waits for the next answer, at most for `limit`.
    pub(super) async fn next_within(&mut self, limit: Duration) -> Option<usize> {
        let next = self.calls.next_within(limit).await?;
        self.record(next)
    }

    /// How much longer to wait for slow members if the result depends on them. A member that was
    /// given up may have recovered, so it gets as much time as the others.
    pub(super) fn time_for_slow_members(&self) -> Duration {
        let least = self.members.patience().saturating_sub(self.start.elapsed());
        self.longest(|member| member.health.time_to_answer().max(least))
    }

    /// The longest `time` of the members with a request in flight, or zero.
    fn longest(&self, time: impl Fn(&Member) -> Duration) -> Duration {
        let pending = self.calls.members();
        let times = pending.filter_map(|index| Some(time(self.members.get(index)?)));
        times.max().unwrap_or_default()
    }

    fn record(&mut self, (member, answer): (usize, T)) -> Option<usize> {
        *self.answers.get_mut(member)? = Some(answer);
        Some(member)
    }

    /// Moves the requests in flight to the background.
    pub(super) fn detach(&mut self) {
        for (index, request) in self.calls.drain() {
            if let Some(member) = self.members.get(index) {
                member.finish_later(request);
            }
        }
    }
}

impl<T: Answer> Drop for Requests<T> {
    fn drop(&mut self) {
        self.detach();
    }
}
