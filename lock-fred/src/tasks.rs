//! The tasks that fred runs for one of our connections.

use fred::clients::Client;
use fred::interfaces::ClientLike;
use fred::types::ConnectHandle;
use lock_core::backend::kit::boxed;
use tokio::runtime::Handle;
use tokio::task::JoinError;

/// Aborts the tasks of a client when it is dropped.
///
/// With a credential provider, fred's driver starts a task that refreshes the credentials. That
/// task keeps the client alive, and an aborted driver does not stop it. `quit` would, but it waits
/// for a server that may not respond.
pub(crate) struct Tasks {
    client: Client,
    /// `None` once the driver has ended by itself.
    driver: Option<ConnectHandle>,
    runtime: Handle,
}

impl Tasks {
    /// Starts to connect `client`.
    pub(crate) fn start(client: &Client) -> Self {
        Self {
            client: client.clone(),
            driver: Some(client.connect()),
            runtime: Handle::current(),
        }
    }

    /// Waits until the driver has ended.
    pub(crate) async fn ended(&mut self) -> Result<Result<(), fred::error::Error>, JoinError> {
        let Some(driver) = &mut self.driver else {
            return Ok(Ok(()));
        };
        let result = driver.await;
        self.driver = None;
        result
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        let Some(driver) = self.driver.take() else {
            return;
        };
        driver.abort();
        let client = self.client.clone();
        self.runtime.spawn(boxed(async move {
            // On another thread, the driver may be just about to start the other task.
            drop(driver.await);
            (**client.inner()).abort_credential_refresh_task();
        }));
    }
}

/// fred has a method of this name only with its feature `credential-provider`, which any crate of
/// the program can enable. That method takes precedence over this one.
#[allow(dead_code, reason = "depends on the features of fred")]
trait WithoutCredentialProvider {
    fn abort_credential_refresh_task(&self) {}
}

impl<T> WithoutCredentialProvider for T {}
