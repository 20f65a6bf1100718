//! Polls the body of a repeated job, and classifies its result.

use std::pin::{Pin, pin};

use futures_util::future::{Either, select};

use super::unsettled::Drained;
use crate::jobs::history::event::JobFailure;
use crate::jobs::run::guard::PeriodGuard;
use crate::runtime::threads::caught;
use crate::types::error::{LockError, LossReason};

pub(super) const LOST: &str = "its lock was lost";

/// One run of the body.
pub(super) struct Run {
    pub(super) guard: PeriodGuard,
    pub(super) drained: Drained,
}

/// The error is the cause for the history, and the text for the log.
pub(super) type RunResult = Result<(), (JobFailure, String)>;

impl Run {
    /// Runs `body` until it is done, or the lock is lost.
    pub(super) async fn poll_body(
        &self,
        body: Pin<&mut impl Future<Output = Result<(), String>>>,
        stop: Pin<&mut impl Future>,
    ) -> RunResult {
        let body = pin!(caught(body));
        // `stop` may have to tell the body to finish.
        let result = match select(pin!(self.guard.run_body(body)), stop).await {
            Either::Left((result, _)) => result,
            Either::Right((_, run)) => {
                self.guard.stop.send();
                run.await
            }
        };
        match result {
            Ok(Ok(Ok(()))) if self.guard.is_held() => Ok(()),
            Ok(Ok(Err(text))) if self.guard.stop.was_seen() => Err((JobFailure::Cancelled, text)),
            Ok(Ok(Err(text))) => Err((JobFailure::Error, text)),
            Ok(Err(_)) => Err((JobFailure::Panic, "it panicked".to_owned())),
            Err(LockError::Lost {
                reason: LossReason::ShutDown,
                ..
            }) => Err((JobFailure::Cancelled, "a shutdown cancelled it".to_owned())),
            _ => Err((JobFailure::Lost, LOST.to_owned())),
        }
    }
}
