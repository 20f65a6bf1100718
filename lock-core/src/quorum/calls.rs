//! Requests to several members at the same time.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use crate::clock::Moment;
use crate::timer;

type Call<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Requests in flight, each with the index of its member. They make progress while the caller waits
/// for the next answer.
pub(super) struct Calls<'a, T> {
    in_flight: Vec<(usize, Moment, Call<'a, T>)>,
    last_took: Duration,
}

impl<'a, T> Calls<'a, T> {
    pub(super) const fn new() -> Self {
        Self {
            in_flight: Vec::new(),
            last_took: Duration::ZERO,
        }
    }

    pub(super) fn push(&mut self, member: usize, call: impl Future<Output = T> + Send + 'a) {
        self.in_flight.push((member, Moment::now(), Box::pin(call)));
    }

    /// Moves the requests out.
    pub(super) const fn take(&mut self) -> Self {
        std::mem::replace(self, Self::new())
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    pub(super) const fn len(&self) -> usize {
        self.in_flight.len()
    }

    /// The members that have not answered yet.
    pub(super) fn members(&self) -> impl Iterator<Item = usize> {
        self.in_flight.iter().map(|(member, ..)| *member)
    }

    /// How long the last answer took.
    pub(super) const fn last_took(&self) -> Duration {
        self.last_took
    }

    /// The next answer, and its member. Never resolves if nothing is in flight. Cancel safe.
    pub(super) async fn next(&mut self) -> (usize, T) {
        poll_fn(|context| self.poll_next(context)).await
    }

    /// An answer that is there already.
    pub(super) async fn next_now(&mut self) -> Option<(usize, T)> {
        poll_fn(|context| match self.poll_next(context) {
            Poll::Ready(next) => Poll::Ready(Some(next)),
            Poll::Pending => Poll::Ready(None),
        })
        .await
    }

    /// The next answer, or `None` if there is none within `limit`.
    pub(super) async fn next_within(&mut self, limit: Duration) -> Option<(usize, T)> {
        timer::timeout(limit, pin!(self.next())).await
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<(usize, T)> {
        let mut calls = self.in_flight.iter_mut().enumerate();
        let answered = calls.find_map(|(place, (_, _, call))| match call.as_mut().poll(context) {
            Poll::Ready(answer) => Some((place, answer)),
            Poll::Pending => None,
        });
        let Some((place, answer)) = answered else {
            return Poll::Pending;
        };
        let (member, sent, _) = self.in_flight.swap_remove(place);
        self.last_took = sent.elapsed();
        Poll::Ready((member, answer))
    }

    /// Waits for all answers, and ignores them.
    pub(super) async fn finish(mut self) {
        while !self.is_empty() {
            self.next().await;
        }
    }
}
