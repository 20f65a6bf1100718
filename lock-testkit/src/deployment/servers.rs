//! A started deployment of any type, and the clients that the cases make of it.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use lock_core::{BackendError, BackendErrorKind, LockBackend, Moment};
use tokio::time::{sleep, timeout};

use super::steps::RECOVERY;
use super::{Deployment, Password, User, UserChange};
use crate::cases::steps::MILLISECOND;
use crate::runner::erased::Client;
use crate::tcp_proxy::TcpProxy;

/// A started [`Deployment`] of any type: the argument of each case.
pub struct Servers(pub(super) Box<dyn Hooks>);

impl Servers {
    pub(crate) fn new(deployment: impl Deployment) -> Self {
        Self(Box::new(deployment))
    }

    /// A client that reaches the servers without a proxy.
    pub(super) async fn direct(&self) -> Client {
        self.connect(&self.0.ports(), None).await
    }

    /// A client, and the network between it and the servers.
    pub(super) async fn proxied(&self) -> (Client, Network) {
        let network = self.network();
        (self.connect(&network.ports(), None).await, network)
    }

    pub(super) fn network(&self) -> Network {
        Network(self.0.ports().into_iter().map(TcpProxy::start).collect())
    }

    /// Routes the new connections of `network` to the servers again.
    pub(super) fn reconnect(&self, network: &Network) {
        for (proxy, port) in network.0.iter().zip(self.0.ports()) {
            proxy.redirect(([127, 0, 0, 1], port).into());
        }
    }

    /// A client for `ports`. A busy machine can exceed its time limits, so transient errors are
    /// followed by another attempt.
    pub(super) async fn connect(&self, ports: &[u16], password: Option<&Password>) -> Client {
        let start = Moment::now();
        loop {
            let error = match self.try_connect(ports, password).await {
                Ok(client) => return client,
                Err(error) => error,
            };
            let again = error.kind() == BackendErrorKind::Transient && start.elapsed() < RECOVERY;
            assert!(again, "the client does not connect: {error}");
            sleep(100 * MILLISECOND).await;
        }
    }

    pub(super) async fn try_connect(
        &self,
        ports: &[u16],
        password: Option<&Password>,
    ) -> Result<Client, BackendError> {
        let client = timeout(RECOVERY, self.0.client(ports, password.cloned())).await;
        let client = client.unwrap_or_else(|_| panic!("connecting does not end in {RECOVERY:?}"));
        client.map(Client)
    }
}

impl fmt::Debug for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Servers").field(&self.0.ports()).finish()
    }
}

/// The network of one client: a proxy for each port of the deployment.
pub(super) struct Network(Vec<TcpProxy>);

impl Network {
    pub(super) fn ports(&self) -> Vec<u16> {
        self.0.iter().map(TcpProxy::port).collect()
    }

    pub(super) fn each(&self, change: impl FnMut(&TcpProxy)) {
        self.0.iter().for_each(change);
    }

    /// The proxy of the first port.
    pub(super) fn first(&self) -> &TcpProxy {
        self.0.first().expect("a deployment has a port")
    }
}

/// The methods of a started [`Deployment`], usable as a trait object.
#[async_trait]
pub(super) trait Hooks: Send + Sync {
    fn ports(&self) -> Vec<u16>;
    async fn client(
        &self,
        ports: &[u16],
        password: Option<Password>,
    ) -> Result<Arc<dyn LockBackend>, BackendError>;
    fn round_trips(&self) -> u32;
    fn writes_per_renewal(&self) -> u32;
    fn tokens_outlast_a_restore(&self) -> bool;
    fn unknown_error(&self) -> fn(&[u8]) -> Vec<u8>;
    fn lazy_client(&self, ports: &[u16]) -> Result<Arc<dyn LockBackend>, BackendError>;
    async fn misconfigured_clients(
        &self,
        ports: &[u16],
    ) -> Vec<(Arc<dyn LockBackend>, &'static str)>;
    async fn back_up(&self);
    async fn restore(&self);
    async fn demote(&self);
    async fn set_password(&self, password: &str);
    async fn change_user(&self, name: &str, change: UserChange);
    async fn client_with_user(&self, user: User) -> Result<Arc<dyn LockBackend>, BackendError>;
}

#[async_trait]
impl<D: Deployment> Hooks for D {
    fn ports(&self) -> Vec<u16> {
        Deployment::ports(self)
    }

    async fn client(
        &self,
        ports: &[u16],
        password: Option<Password>,
    ) -> Result<Arc<dyn LockBackend>, BackendError> {
        Ok(Arc::new(match password {
            None => Deployment::client(self, ports).await?,
            Some(password) => self.client_with_password(ports, password).await?,
        }))
    }

    fn round_trips(&self) -> u32 {
        self.__round_trips()
    }

    fn writes_per_renewal(&self) -> u32 {
        self.__writes_per_renewal()
    }

    fn tokens_outlast_a_restore(&self) -> bool {
        D::TOKENS_OUTLAST_A_RESTORE
    }

    fn unknown_error(&self) -> fn(&[u8]) -> Vec<u8> {
        <D as Deployment>::unknown_error
    }

    fn lazy_client(&self, ports: &[u16]) -> Result<Arc<dyn LockBackend>, BackendError> {
        Ok(Arc::new(Deployment::lazy_client(self, ports)?))
    }

    async fn misconfigured_clients(
        &self,
        ports: &[u16],
    ) -> Vec<(Arc<dyn LockBackend>, &'static str)> {
        let clients = Deployment::misconfigured_clients(self, ports)
            .await
            .into_iter();
        clients
            .map(|(client, setting)| (Arc::new(client) as _, setting))
            .collect()
    }

    async fn back_up(&self) {
        Deployment::back_up(self).await;
    }

    async fn restore(&self) {
        Deployment::restore(self).await;
    }

    async fn demote(&self) {
        Deployment::demote(self).await;
    }

    async fn set_password(&self, password: &str) {
        Deployment::set_password(self, password).await;
    }

    async fn change_user(&self, name: &str, change: UserChange) {
        Deployment::change_user(self, name, change).await;
    }

    async fn client_with_user(&self, user: User) -> Result<Arc<dyn LockBackend>, BackendError> {
        let ports = Deployment::ports(self);
        Ok(Arc::new(
            Deployment::client_with_user(self, &ports, user).await?,
        ))
    }
}
