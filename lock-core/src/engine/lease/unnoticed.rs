//! Reports a loss that no call returns to the holder.
//!
//! **Each loss reaches the holder or the log.** A lease owes that notice until a call reads that
//! it has ended, or until an [`UnnoticedLoss`] takes the debt over. That happens when the guard is
//! dropped, when a shutdown releases it, or when the holder ignores a lost lease for a while.

use std::mem::DropGuard;
use std::pin::pin;
use std::sync::Arc;

use super::Lease;
use super::release::Successor;
use super::state::{HolderState, StateGuard};
use super::work_end::WorkEnd;
use crate::backend::Ownership;
use crate::engine::client::Outcome;
use crate::engine::release::cleanup::UntilResponse;
use crate::runtime::boxed::boxed;
use crate::runtime::clock::Moment;
use crate::runtime::timer;
use crate::types::error::{LockError, LossReason};

/// Reports a loss when it is dropped, unless it is [dismissed](Self::dismiss). The report can block
/// for a moment, so a guard's destructor and the renewals must not drop this value themselves.
pub(crate) struct UnnoticedLoss(Option<(Arc<Lease>, LossReason)>);

/// A lease whose release runs in the background, and may reveal a loss. It also keeps the lease
/// alive, and its waiters blocked, until the store responds.
pub(super) struct Releasing {
    _successor: Successor,
    lease: Arc<Lease>,
    /// `None` if the lease owes no notice.
    work_end: Option<WorkEnd>,
    /// The loss that was known before the release. It stands if the store does not respond.
    known_loss: UnnoticedLoss,
}

impl UnnoticedLoss {
    /// The loss in `result`, if it has one. The end of a lease by a release or a shutdown is none.
    pub(crate) fn new<T>(lease: &Arc<Lease>, result: &Result<T, LockError>) -> Self {
        Self(match result {
            Err(LockError::Lost { reason, .. }) if reason.is_loss() => {
                Some((Arc::clone(lease), *reason))
            }
            _ => None,
        })
    }

    /// Cancels the report, because the holder gets the loss.
    pub(crate) fn dismiss(mut self) {
        self.0 = None;
    }
}

impl Drop for UnnoticedLoss {
    fn drop(&mut self) {
        let Some((lease, reason)) = &self.0 else {
            return;
        };
        let store = lease.store();
        let key = lease.options.names_key().then_some(&lease.key);
        if let Some(delay) = store.losses.unnoticed(key, *reason) {
            // The guard also reports if the runtime ends first.
            let store = DropGuard::new(Arc::clone(store), |store| store.losses.report_unnoticed());
            lease.schedule.runtime().spawn(boxed(async move {
                timer::sleep(delay).await;
                drop(store);
            }));
        }
    }
}

impl Releasing {
    pub(super) fn new(lease: &Arc<Lease>, successor: Successor, work_end: Option<WorkEnd>) -> Self {
        Self {
            _successor: successor,
            lease: Arc::clone(lease),
            work_end,
            known_loss: lease.loss_at(work_end, None),
        }
    }
}

impl UntilResponse for Releasing {
    fn finish(self, found: Option<Ownership>) {
        self.known_loss.dismiss();
        let loss = self.lease.loss_at(self.work_end, found);
        let may_reclaim =
            found.is_some_and(|found| self.lease.may_reclaim(&Outcome::Answered(found)));
        if loss.0.is_some() && may_reclaim {
            // A shutdown waits for the result, because the process may exit next.
            let call = self.lease.store().owned_call();
            let lease = Arc::clone(&self.lease);
            self.lease.schedule.runtime().spawn(boxed(async move {
                let _call = call;
                let loss = loss;
                if lease.was_only_lost_by_store(Moment::now()).await {
                    loss.dismiss();
                }
            }));
        }
    }
}

impl StateGuard<'_> {
    /// Records that no further notice of a loss is needed. Returns whether one was owed.
    pub(super) fn settle_notice(&mut self) -> bool {
        let before = std::mem::replace(&mut self.holder, HolderState::Settled);
        if before == HolderState::NoticeScheduled {
            self.notify();
        }
        matches!(
            before,
            HolderState::OwedNotice | HolderState::NoticeScheduled
        )
    }
}

impl Lease {
    /// Keeps a loss of this lease from being reported: because the holder learns of it in another
    /// way, or because the lease protects no work.
    pub(crate) fn waive_notice(&self) {
        self.state().settle_notice();
    }

    /// Takes over the notice that the lease owes, before it is given up without a caller. Returns
    /// the state of the lease now, or `None` if it owes nothing.
    pub(super) fn take_notice(&self) -> Option<WorkEnd> {
        let mut state = self.state();
        let has_holder = state.ended.is_none_or(LossReason::is_loss);
        (has_holder && state.settle_notice()).then(|| self.work_end_in(&mut state))
    }

    /// The loss that the holder would get from a release that has `found` this entry.
    fn loss_at(
        self: &Arc<Self>,
        work_end: Option<WorkEnd>,
        found: Option<Ownership>,
    ) -> UnnoticedLoss {
        let result = match (work_end, found) {
            (Some(work_end), Some(found)) => self.release_result(work_end, Ok(found)),
            (Some(work_end), None) => work_end.check(self),
            (None, _) => Ok(()),
        };
        UnnoticedLoss::new(self, &result)
    }

    /// Reports a loss in a task, for a lease that ends without a request to the store.
    pub(super) fn report_in_background(
        self: &Arc<Self>,
        work_end: Option<WorkEnd>,
        found: Option<Ownership>,
    ) {
        let loss = self.loss_at(work_end, found);
        if loss.0.is_some() {
            // A shutdown waits for the report, because the process may exit next.
            let call = self.store().owned_call();
            let report = async move { drop((loss, call)) };
            self.schedule.runtime().spawn(boxed(report));
        }
    }

    /// If the renewals have found the lease lost, gives the holder one renewal timeout to notice
    /// that. A program may keep its guard for as long as it runs, and never look at it.
    pub(super) fn schedule_notice(self: &Arc<Self>, state: &mut StateGuard<'_>) {
        if state.holder != HolderState::OwedNotice || !state.ended.is_some_and(LossReason::is_loss)
        {
            return;
        }
        state.holder = HolderState::NoticeScheduled;
        let lease = Arc::clone(self);
        self.schedule.runtime().spawn(boxed(async move {
            timer::timeout(lease.renewal_timeout(), pin!(lease.notice_settled())).await;
            drop(lease.loss_at(lease.take_notice(), None));
        }));
    }

    async fn notice_settled(&self) {
        loop {
            let change = self.next_change();
            if self.state().holder == HolderState::Settled {
                return;
            }
            change.await;
        }
    }
}
