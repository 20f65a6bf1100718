//! How a broken backend takes a lock by force, and what it reports.

use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::force::{Age, ForceCondition, ForceOutcome, LockDetails};
use lock_core::{
    BackendError, BackendErrorKind, FencingToken, ForceRelease, Forced, Holder, LockBackend,
    LockKey, Renew, RenewRequest,
};
use tokio::time::sleep;

use super::{Broken, Flaw};

#[async_trait]
impl ForceRelease for Broken {
    async fn force_release(&self, key: &LockKey) -> Result<Option<Forced>, BackendError> {
        let key = match self.stored_key(key).await {
            Err(error)
                if self.flaw == Flaw::ForceTakesWhatIsNoLock
                    && error.kind() == BackendErrorKind::Conflict =>
            {
                self.store.obstructed.lock().unwrap().remove(key.as_str());
                return Ok(Some(Forced::new(Holder::new(), None)));
            }
            key => key?,
        };
        let owner = self.entry(&key).map(|entry| entry.owner);
        let held = self.honest.inspect(&key).await?;
        let forced = match self.flaw {
            Flaw::ForceKeepsTheEntry => held
                .clone()
                .map(|holder| Forced::new(holder, token(u64::MAX))),
            Flaw::ForceEndsOneHolder => {
                if let Some(owner) = &owner {
                    self.honest.release(&key, owner).await?;
                }
                held.clone()
                    .map(|holder| Forced::new(holder, token(u64::MAX)))
            }
            Flaw::ForceReservesNoToken => {
                self.honest.evict(key.as_str());
                held.clone().map(|holder| {
                    let last = holder.fencing.map_or(0, FencingToken::get);
                    Forced::new(holder, token(last + 1))
                })
            }
            Flaw::ForceSendsNoWakeUps => {
                self.honest.lose_wakeups(true);
                self.honest.inner().force_release(&key).await?
            }
            Flaw::ForceMatchesPrefixes => {
                for other in self.honest.entries().into_keys() {
                    if other.starts_with(key.as_str()) && other != key.as_str() {
                        self.honest.evict(&other);
                    }
                }
                self.honest.inner().force_release(&key).await?
            }
            _ => self.honest.inner().force_release(&key).await?,
        };
        let Some(mut forced) = forced else {
            let made_up = self.flaw == Flaw::ForceInventsAHolder;
            return Ok(made_up.then(|| Forced::new(Holder::new(), token(1))));
        };
        match self.flaw {
            Flaw::ForceHidesTheHolder => forced.holder = Holder::new(),
            Flaw::ForceReportsTheOwner => {
                let text = owner.map(|owner| owner.expose().to_owned());
                forced.holder.label = text;
            }
            Flaw::ForceGivesTheHoldersToken => {
                forced.fencing = held.and_then(|holder| holder.fencing);
            }
            Flaw::ForceGivesNoToken => forced.fencing = None,
            _ => {}
        }
        Ok(Some(forced))
    }

    async fn force_release_if(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        let (key, mut condition) = (self.stored_key(key).await?, condition.clone());
        match self.flaw {
            Flaw::ForceIgnoresTheToken => condition.token = None,
            Flaw::ForceIgnoresTheLabel => condition.label = None,
            Flaw::ForceMatchesAPartOfTheLabel => {
                let label = self.honest.inspect(&key).await?.and_then(|it| it.label);
                let label = label.unwrap_or_default();
                condition.label.take_if(|part| label.contains(&*part));
            }
            Flaw::ForceSendsNoWakeUpsWithACondition => self.honest.lose_wakeups(true),
            _ => {}
        }
        let mut outcome = self
            .honest
            .inner()
            .force_release_if(&key, &condition)
            .await?;
        if let (Flaw::ForceGivesNoTokenWithACondition, ForceOutcome::Released(forced)) =
            (self.flaw, &mut outcome)
        {
            forced.fencing = None;
        }
        Ok(outcome)
    }

    async fn revoke(
        &self,
        key: &LockKey,
        condition: &ForceCondition,
    ) -> Result<ForceOutcome, BackendError> {
        let key = self.stored_key(key).await?;
        let store = self.honest.inner();
        match self.flaw {
            Flaw::RevokeDeletes => store.force_release_if(&key, condition).await,
            Flaw::RevokeIgnoresTheLabel => store.revoke(&key, &ForceCondition::new()).await,
            Flaw::RevokeReadsThenWrites => {
                let read = self.entry(&key);
                sleep(Duration::from_millis(5)).await;
                let outcome = store.revoke(&key, condition).await;
                if let Some(read) = read {
                    let owner = read.owner.revoked();
                    let write = [RenewRequest::new(
                        &key,
                        &owner,
                        read.remaining,
                        Renew::Exactly,
                    )];
                    store.renew(&write).await;
                }
                outcome
            }
            _ => store.revoke(&key, condition).await,
        }
    }

    async fn details(&self, key: &LockKey) -> Result<LockDetails, BackendError> {
        let key = self.stored_key(key).await?;
        let mut details = self.honest.inner().details(&key).await?;
        match self.flaw {
            Flaw::AgeCountsFromTheRenewal => {
                // As a store does that subtracts the remaining time from the usual ttl.
                for one in &mut details.holders {
                    let remaining = one.holder.remaining.unwrap_or_default();
                    one.age = Some(Age::exactly(
                        Duration::from_secs(30).saturating_sub(remaining),
                    ));
                }
            }
            Flaw::HidesTheWaiters => details.waiters = Some(Vec::new()),
            Flaw::ListsOneHolder => details.holders.truncate(1),
            _ => {}
        }
        Ok(details)
    }
}

#[allow(clippy::unnecessary_wraps, reason = "all callers need an `Option`")]
fn token(number: u64) -> Option<FencingToken> {
    Some(FencingToken::new(number))
}
