//! What happens to a call on its way to the store and back.

use std::collections::VecDeque;
use std::time::Duration;

use lock_core::BackendError;

use super::{Interceptor, Op};

/// What happens to one call.
///
/// If the caller drops its future, a call that was not applied yet is never applied, unless the
/// effect says otherwise. Delays start with the first poll. Work that outlives the caller runs on
/// the caller's runtime, and ends with it.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Effect {
    /// The call is applied and returns its real result. This is for sequences such as "the second
    /// call fails".
    Honest,
    /// The call is held for the test, which responds to it or applies it late: see
    /// [`Faulty::next_call`](crate::Faulty::next_call).
    Ask,
    /// The call is not applied, and returns the error.
    FailBefore(BackendError),
    /// The call is applied, but returns the error.
    LoseReply(BackendError),
    /// The call is not applied, and never returns.
    HangBefore,
    /// The call is applied, but never returns.
    HangAfter,
    /// The call is applied after the delay, and then returns.
    DelayBefore(Duration),
    /// The call is applied after the delay *even if the caller drops its future first*, like a
    /// request that is delayed in the network.
    DelayBeforeDetached(Duration),
    /// The call is applied immediately, and returns after the delay.
    DelayAfter(Duration),
    /// The call is applied after the delay, and returns after the same delay again.
    DelayBoth(Duration),
    /// The call is applied twice, as if the client had reconnected and sent the request again. It
    /// returns the second result.
    Resend,
    /// The call is applied and returns its real result. The test gets a copy of the request, and
    /// [applies](crate::Call::apply) it at any later time: see
    /// [`Faulty::next_call`](crate::Faulty::next_call).
    Copy,
    /// The call is not applied, and panics.
    Panic,
}

/// The effects of one method, in the order of its calls.
#[derive(Debug, Default)]
pub(super) struct Plan {
    next: VecDeque<Effect>,
    always: Option<Effect>,
}

impl Plan {
    pub(super) fn take(&mut self) -> Option<Effect> {
        self.next.pop_front().or_else(|| self.always.clone())
    }
}

/// The effects of one method: see [`Faulty::on`](crate::Faulty::on).
#[derive(Debug)]
pub struct Script<'a> {
    pub(super) interceptor: &'a Interceptor,
    pub(super) op: Op,
    pub(super) key: Option<String>,
}

impl Script<'_> {
    /// The effects for one key, given in full with its prefix. They take precedence over the
    /// effects for all keys.
    ///
    /// A batch of renewals is one call. It gets the effect of its first key that has one.
    #[must_use]
    pub fn of(mut self, key: &str) -> Self {
        self.key = Some(key.to_owned());
        self
    }

    /// Queues `effect` for one call, after the effects that are already queued.
    pub fn next(&self, effect: Effect) -> &Self {
        self.change(|plan| plan.next.push_back(effect));
        self
    }

    /// Sets `effect` for every call for which no effect is queued.
    pub fn always(&self, effect: Effect) -> &Self {
        self.change(|plan| plan.always = Some(effect));
        self
    }

    /// Removes all effects of this script.
    pub fn clear(&self) -> &Self {
        self.change(|plan| *plan = Plan::default());
        self
    }

    fn change(&self, change: impl FnOnce(&mut Plan)) {
        let mut state = self.interceptor.state();
        change(state.plans.entry((self.op, self.key.clone())).or_default());
    }
}
