//! One request to each of several members, and how long to wait for their responses.
//!
//! | The caller waits for | at most |
//! |---|---|
//! | the responses of a majority | until its own operation timeout |
//! | other members that are not slow | for [`Group::patience`] |
//! | slow members, only if the result depends on them | for [`Requests::time_for_slow_members`] |
//!
//! The remaining requests continue in the background.

use std::sync::Arc;
use std::time::Duration;

use super::answer::Answer;
use super::calls::Calls;
use super::group::Group;
use super::member::Member;
use crate::runtime::clock::Moment;
use crate::types::error::BackendError;

/// Requests in flight, and the responses so far. The requests make progress while the caller waits
/// for a response. When this value is dropped, they continue in the background.
pub(super) struct Requests<T: Answer> {
    members: Group,
    calls: Calls<'static, T>,
    /// The response of each member, by its index. `None` if it has not responded or was not asked.
    answers: Vec<Option<T>>,
    start: Moment,
}

impl<T: Answer> Requests<T> {
    pub(super) fn new(members: &Group) -> Self {
        Self {
            members: members.clone(),
            calls: Calls::new(),
            answers: members.iter().map(|_| None).collect(),
            start: Moment::now(),
        }
    }

    /// Sends a request to each of the members at `indices`. Their earlier responses are discarded.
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

    /// The response of each member, by its index.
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

    /// The number of requests that have failed or are in flight.
    pub(super) fn unknown(&self) -> usize {
        self.failed().saturating_add(self.pending())
    }

    fn failed(&self) -> usize {
        self.answers.iter().flatten().filter_map(T::error).count()
    }

    pub(super) fn is_pending(&self, index: usize) -> bool {
        self.calls.members().any(|member| member == index)
    }

    /// Waits for the next response, and returns its member. `None` if only slow members are left,
    /// and a majority has responded or cannot respond any more.
    pub(super) async fn next(&mut self) -> Option<usize> {
        if self.calls.is_empty() {
            return None;
        }
        if self.members.are_too_many(self.unknown()) && !self.members.are_too_many(self.failed()) {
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

    /// Waits for all responses that [`next`](Self::next) waits for.
    pub(super) async fn gather(&mut self) {
        while self.next().await.is_some() {}
    }

    /// Waits for the next response without a timeout. `None` if there are no requests in flight.
    pub(super) async fn next_of_any(&mut self) -> Option<usize> {
        if self.calls.is_empty() {
            return None;
        }
        let next = self.calls.next().await;
        self.record(next)
    }

    /// Waits up to `limit` for the next response.
    pub(super) async fn next_within(&mut self, limit: Duration) -> Option<usize> {
        let next = self.calls.next_within(limit).await?;
        self.record(next)
    }

    /// How much longer to wait for slow members if the result depends on them. A member that has
    /// long been unresponsive may have recovered, so it gets at least the time of a healthy member.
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
