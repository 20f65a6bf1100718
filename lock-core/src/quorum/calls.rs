//! Futures that run concurrently in one task.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use crate::runtime::timer;

type Call<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Calls in flight, each with the index of its member. They make progress while the caller waits
/// for the next response.
pub(super) struct Calls<'a, T>(Vec<(usize, Call<'a, T>)>);

impl<'a, T> Calls<'a, T> {
    pub(super) const fn new() -> Self {
        Self(Vec::new())
    }

    pub(super) fn push(&mut self, member: usize, call: impl Future<Output = T> + Send + 'a) {
        self.0.push((member, Box::pin(call)));
    }

    /// Removes all calls, and returns each with its member.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = (usize, Call<'a, T>)> {
        self.0.drain(..)
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) const fn len(&self) -> usize {
        self.0.len()
    }

    /// The members that have not responded yet.
    pub(super) fn members(&self) -> impl Iterator<Item = usize> {
        self.0.iter().map(|(member, _)| *member)
    }

    /// Waits for the next response, and returns it with its member. Waits forever if no call is in
    /// flight. Dropping this future loses no response.
    pub(super) async fn next(&mut self) -> (usize, T) {
        poll_fn(|context| self.poll_next(context)).await
    }

    /// The next response, or `None` if there is none within `limit`. A limit of zero polls each
    /// call once and starts no timer.
    pub(super) async fn next_within(&mut self, limit: Duration) -> Option<(usize, T)> {
        if !limit.is_zero() {
            return timer::timeout(limit, pin!(self.next())).await;
        }
        poll_fn(|context| match self.poll_next(context) {
            Poll::Ready(next) => Poll::Ready(Some(next)),
            Poll::Pending => Poll::Ready(None),
        })
        .await
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<(usize, T)> {
        let mut calls = self.0.iter_mut().enumerate();
        let answered = calls.find_map(|(place, (_, call))| match call.as_mut().poll(context) {
            Poll::Ready(answer) => Some((place, answer)),
            Poll::Pending => None,
        });
        let Some((place, answer)) = answered else {
            return Poll::Pending;
        };
        let (member, _) = self.0.remove(place);
        Poll::Ready((member, answer))
    }

    /// Waits for all responses, and ignores them.
    pub(super) async fn finish(mut self) {
        while !self.is_empty() {
            self.next().await;
        }
    }
}
