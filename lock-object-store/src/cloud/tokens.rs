//! Access tokens that outlive a request and its client, so that a slow token service does not cause
//! a lock to be lost.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::Moment;
use lock_core::backend::kit::{boxed, lock};
use object_store::{CredentialProvider, Result};
use tokio::runtime::Handle;
use tokio::time::timeout;

/// How long a token is used after its source has last returned it. object_store fetches the next
/// one four or five minutes before a token expires.
const GRACE: Duration = Duration::from_mins(3);

/// How long a request that has a usable token waits for a newer one.
const PATIENCE: Duration = Duration::from_millis(100);

pub(super) type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;

/// The last token, and when its source returned it.
type Last<T> = Arc<Mutex<Option<(Arc<T>, Moment)>>>;

pub(super) struct Tokens<T> {
    /// Only one task at a time calls the source.
    source: Arc<tokio::sync::Mutex<Provider<T>>>,
    last: Last<T>,
}

impl<T: Send + Sync + 'static> Tokens<T> {
    pub(super) fn of(source: &Provider<T>) -> Provider<T> {
        Arc::new(Self {
            source: Arc::new(Arc::clone(source).into()),
            last: Arc::default(),
        })
    }

    /// Calls the source in a task that continues if this future is dropped.
    async fn fetch(&self) -> Result<Arc<T>> {
        let (source, last) = (
            Arc::clone(&self.source).lock_owned().await,
            Arc::clone(&self.last),
        );
        let task = Handle::current().spawn(boxed(async move {
            let token = source.get_credential().await?;
            let entry = (Arc::clone(&token), Moment::now());
            *lock(&last) = Some(entry);
            Ok(token)
        }));
        task.await.map_err(|error| object_store::Error::Generic {
            store: "token",
            source: error.into(),
        })?
    }
}

#[async_trait]
impl<T: Send + Sync + 'static> CredentialProvider for Tokens<T> {
    type Credential = T;

    async fn get_credential(&self) -> Result<Arc<T>> {
        let last = lock(&self.last).clone();
        let fetch = self.fetch();
        match last.filter(|(_, returned)| returned.elapsed() < GRACE) {
            Some((last, _)) => Ok(timeout(PATIENCE, fetch)
                .await
                .ok()
                .and_then(Result::ok)
                .unwrap_or(last)),
            None => fetch.await,
        }
    }
}

impl<T> fmt::Debug for Tokens<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tokens")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::time::sleep;

    use super::*;

    const FETCH: Duration = Duration::from_secs(8);

    /// Each token is the number of its fetch.
    #[derive(Debug, Default)]
    struct SlowService(AtomicU32);

    #[async_trait]
    impl CredentialProvider for SlowService {
        type Credential = u32;

        async fn get_credential(&self) -> Result<Arc<u32>> {
            let number = self.0.fetch_add(1, Ordering::Relaxed);
            sleep(FETCH).await;
            Ok(Arc::new(number))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_fetch_goes_on_while_requests_use_the_last_token() {
        let tokens = Tokens::of(&(Arc::new(SlowService::default()) as Provider<u32>));
        let quickly = || timeout(2 * PATIENCE, tokens.get_credential());
        quickly().await.unwrap_err();
        for expected in [0, 1] {
            sleep(FETCH).await;
            for _ in 0..10 {
                assert_eq!(*quickly().await.unwrap().unwrap(), expected);
            }
        }
        sleep(FETCH + GRACE).await;
        assert_eq!(*tokens.get_credential().await.unwrap(), 3);
    }
}
