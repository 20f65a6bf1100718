//! Where the locks are stored: on a single server, on a primary behind Sentinel, or in a cluster.

pub(crate) mod admission;
mod cluster;
pub(crate) mod connection;
pub(crate) mod facts;
mod hosts;
pub(crate) mod marker;
pub(crate) mod memory;
mod opening;
mod reclaim;
mod recovery;
mod request;
mod resend;
mod sending;
mod sentinel;
mod server;
mod slots;
mod urls;

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use lock_core::backend::BackendError;
use lock_core::backend::force::Finding;
use lock_core::backend::kit::{PerRuntime, boxed};
use lock_core::backend::plaintext_password;

use crate::connect::endpoint::{Address, ENCRYPTION, Endpoint, Protocol};
use crate::driver::{ChannelKind, Subscription};
use crate::errors::failure::{Failure, FailureKind};
use crate::errors::{request_failed, request_to_single_server_failed};
use admission::Conditions;
use connection::ManagedConnection;

pub(crate) use cluster::MAX_REDIRECTIONS;
use cluster::{Cluster, ClusterInfo};
pub(crate) use recovery::Scan;
use request::Transmission;
pub(crate) use request::{Dispatch, Request};
pub(crate) use resend::Resend;
use sentinel::Sentinels;
use server::Server;
use slots::parse_redirection;
pub(crate) use slots::slot;

/// The servers that a backend connects to, with separate connections for each tokio runtime.
pub struct Deployment {
    topology: Topology,
    /// Servers, as host and port, for messages.
    name: String,
    pub(crate) connect_timeout: Duration,
    pub(crate) probe_timeout: Duration,
    links: PerRuntime<Link>,
}

enum Topology {
    Server(Server),
    Cluster(Arc<ClusterInfo>),
}

/// The connections of one runtime.
pub(crate) enum Link {
    Server(Arc<ManagedConnection>),
    Cluster(Arc<Cluster>),
}

impl Deployment {
    /// Creates a deployment for the single server at `endpoint`.
    #[must_use]
    pub fn from_endpoint(endpoint: Endpoint) -> Self {
        let exposed = endpoint.sends_plaintext_password();
        let name = endpoint.address.to_string();
        let exposed = exposed.then(|| name.clone());
        let timeouts = (endpoint.connect_timeout, endpoint.probe_timeout);
        let server = Server::Endpoint(Box::new(endpoint));
        Self::new(Topology::Server(server), name, exposed, timeouts)
    }

    /// Creates a deployment for the primary that `sentinels` monitor as `name`. `primary` has the
    /// connection settings, which apply to whichever address the sentinels report.
    #[must_use]
    pub fn from_sentinels(
        mut sentinels: Vec<Endpoint>,
        name: String,
        mut primary: Endpoint,
    ) -> Self {
        primary.certificate_names = host_names(&sentinels);
        primary.allow_eviction |= sentinels.iter().any(|sentinel| sentinel.allow_eviction);
        let pauses = sentinels.iter().map(|sentinel| sentinel.recovery_pause);
        primary.recovery_pause = pauses.fold(primary.recovery_pause, Option::max);
        for sentinel in &mut sentinels {
            if sentinel.may_fall_back {
                // Every sentinel supports RESP2.
                *sentinel = sentinel.in_resp2();
            }
        }
        let timeouts = (primary.connect_timeout, primary.probe_timeout);
        let exposed: Vec<_> = exposed(&sentinels);
        let sentinels = Arc::new(Sentinels::new(sentinels, name, primary));
        let name = sentinels.to_string();
        let server = Server::Sentinels(sentinels);
        Self::new(Topology::Server(server), name, exposed, timeouts)
    }

    /// Creates a deployment for the cluster that `nodes` belong to. `template` says how to connect
    /// to each node.
    #[must_use]
    pub fn from_cluster(nodes: Vec<Address>, mut template: Endpoint) -> Self {
        // Every server with sharded pub/sub supports RESP3.
        template.may_fall_back = false;
        let hosts = nodes.iter().filter_map(Address::host_name);
        template.certificate_names = hosts.map(str::to_owned).collect();
        let timeouts = (template.connect_timeout, template.probe_timeout);
        let names: Vec<_> = nodes.iter().map(ToString::to_string).collect();
        let endpoints: Vec<_> = nodes.iter().map(|node| template.at(node.clone())).collect();
        let exposed = exposed(&endpoints);
        Self::new(
            Topology::Cluster(Arc::new(ClusterInfo {
                seeds: nodes,
                template,
                slots: Mutex::default(),
            })),
            format!("the cluster of {}", names.join(", ")),
            exposed,
            timeouts,
        )
    }

    /// Warns if one of the `exposed` servers is sent a password without encryption.
    fn new(
        topology: Topology,
        name: String,
        exposed: impl IntoIterator<Item = String>,
        (connect_timeout, probe_timeout): (Duration, Duration),
    ) -> Self {
        let exposed: Vec<_> = exposed.into_iter().collect();
        plaintext_password::warn(&exposed, ENCRYPTION);
        Self {
            topology,
            name,
            connect_timeout,
            probe_timeout,
            links: PerRuntime::default(),
        }
    }

    /// Returns the same servers with separate connections.
    pub(crate) fn separate(&self) -> Self {
        let topology = match &self.topology {
            Topology::Server(server) => Topology::Server(server.clone()),
            Topology::Cluster(info) => Topology::Cluster(Arc::clone(info)),
        };
        Self {
            topology,
            name: self.name.clone(),
            links: PerRuntime::default(),
            ..*self
        }
    }

    /// Returns a single-server deployment for each cluster node that has slots.
    pub(crate) async fn nodes(&self) -> Result<Vec<Self>, BackendError> {
        let link = self.link()?;
        let Link::Cluster(cluster) = &*link else {
            return Ok(Vec::new());
        };
        let nodes = cluster.owners().await?.into_iter();
        Ok(nodes
            // These connections serve only one call, so that call must wait until they are open.
            .map(|node| Endpoint {
                connection_wait: node.connect_timeout,
                ..node
            })
            .map(|node| Self {
                name: node.address.to_string(),
                topology: Topology::Server(Server::Endpoint(Box::new(node))),
                links: PerRuntime::default(),
                ..*self
            })
            .collect())
    }

    /// Returns the deployment for subscriptions. In a cluster, they need the connections that know
    /// its slots. Otherwise they get a separate one, so that a waiter does not keep the backend's
    /// connection open.
    pub(crate) fn for_subscriptions(self: &Arc<Self>) -> Arc<Self> {
        if self.is_cluster() {
            Arc::clone(self)
        } else {
            Arc::new(self.separate())
        }
    }

    pub(crate) const fn is_cluster(&self) -> bool {
        matches!(self.topology, Topology::Cluster(..))
    }

    /// How to connect to each server that stores locks.
    pub(crate) fn settings(&self) -> &Endpoint {
        match &self.topology {
            Topology::Server(server) => server.endpoint(),
            Topology::Cluster(info) => &info.template,
        }
    }

    /// Whether pub/sub is available: always on a single server, but in a cluster only over RESP3.
    pub(crate) fn has_messages(&self) -> bool {
        match &self.topology {
            Topology::Server(_) => true,
            Topology::Cluster(info) => info.template.protocol == Protocol::Resp3,
        }
    }

    /// Whether the server that runs a script is known to have all of its keys. A proxy that shards
    /// keys over several servers routes a script by its first key.
    pub(crate) fn keeps_keys_together(&self) -> bool {
        match self.link().as_deref() {
            Ok(Link::Server(server)) => server.leads_to_one_server(),
            Ok(Link::Cluster(_)) => true,
            Err(_) => false,
        }
    }

    /// The address that the open connection has reached, if it identifies the server.
    pub(crate) fn peer(&self) -> Option<Address> {
        match &*self.link().ok()? {
            Link::Server(server) => server.peer(),
            Link::Cluster(_) => None,
        }
    }

    /// The connections of the current runtime.
    fn link(&self) -> Result<Arc<Link>, BackendError> {
        self.links.get(|| match &self.topology {
            Topology::Server(server) => Link::Server(ManagedConnection::new(server.clone())),
            Topology::Cluster(info) => Link::Cluster(Cluster::new(Arc::clone(info))),
        })
    }

    /// Whether the connections are encrypted, or need not be.
    pub(crate) fn diagnose_tls(&self) -> Finding {
        // Sentinels and the nodes of a cluster can name servers on any machine.
        let (endpoint, is_local) = match &self.topology {
            Topology::Server(Server::Endpoint(endpoint)) => (&**endpoint, endpoint.is_local()),
            Topology::Server(server) => (server.endpoint(), false),
            Topology::Cluster(info) => (&info.template, false),
        };
        Finding::tls(
            endpoint.tls,
            is_local,
            "use TLS: write rediss instead of redis in the URL",
        )
    }

    /// Connects immediately, to check that connecting works.
    pub(crate) async fn connect(&self) -> Result<(), BackendError> {
        match &*self.link()? {
            Link::Server(server) => server.open().await.map(drop),
            Link::Cluster(cluster) => boxed(cluster.connect(&self.name)).await,
        }
    }

    /// Inspects the servers that are connected, and fails if one of them may evict locks. Other
    /// problems may be temporary, so they are left to the attempts. So is a server that is slow.
    pub(crate) async fn inspect(&self, conditions: Conditions<'_>) -> Result<(), BackendError> {
        let servers = match &*self.link()? {
            Link::Server(server) => vec![Arc::clone(server)],
            Link::Cluster(cluster) => cluster.primaries(),
        };
        let inspections = servers.iter().filter_map(|server| {
            let open = server.current()?;
            Some(async move {
                server
                    .admit(&open, conditions, Transmission::default())
                    .await
            })
        });
        let mut inspections: FuturesUnordered<_> = inspections.collect();
        let all = async {
            while let Some(admitted) = inspections.next().await {
                if let Err(failure) = admitted
                    && failure.kind() == FailureKind::Evicts
                {
                    return Err(request_failed(&failure));
                }
            }
            Ok(())
        };
        let all = tokio::time::timeout(self.connect_timeout, all);
        all.await.unwrap_or(Ok(()))
    }

    /// Fails if the connected server of `key` may evict locks. It asks no other node of a cluster,
    /// so that an unresponsive node delays only its own keys.
    pub(crate) async fn refuse_eviction(
        &self,
        key: &str,
        conditions: Conditions<'_>,
    ) -> Result<(), BackendError> {
        let server = match &*self.link()? {
            Link::Server(server) => Some(Arc::clone(server)),
            Link::Cluster(cluster) => cluster.primary_of(slot(key)),
        };
        let Some(server) = server else {
            return Ok(());
        };
        let checked = server.refuse_eviction(conditions).await;
        checked.map_err(|failure| request_failed(&failure))
    }

    /// The error for a failed request.
    pub(crate) fn request_failed(&self, failure: &Failure) -> BackendError {
        if self.is_cluster() {
            request_failed(failure)
        } else {
            request_to_single_server_failed(failure)
        }
    }

    /// The node of a cluster that has `channel`. `None` if there is only one server.
    pub(crate) async fn node_of(&self, channel: &str) -> Result<Option<Address>, BackendError> {
        match &*self.link()? {
            Link::Server(_) => Ok(None),
            Link::Cluster(cluster) => match boxed(cluster.owner(slot(channel))).await {
                Ok(node) => Ok(Some(node)),
                Err(failure) => Err(self.request_failed(&failure.about(&[channel]))),
            },
        }
    }

    /// Updates the slot map if `node` has rejected a subscription because the slot has moved.
    pub(crate) fn remember_redirection(&self, failure: &Failure, node: Option<&Address>) {
        if let Ok(link) = self.link()
            && let Link::Cluster(cluster) = &*link
            && let Some(redirection) = node.and_then(|node| parse_redirection(failure, node))
        {
            cluster.remember(&redirection);
        }
    }

    /// Opens a connection for subscriptions, in a cluster to `node`, and returns it with its
    /// events.
    pub(crate) async fn subscriber(
        &self,
        node: Option<&Address>,
    ) -> Result<Subscription, BackendError> {
        match &self.topology {
            Topology::Server(server) => boxed(server.subscriber(ChannelKind::Plain)).await,
            Topology::Cluster(info) => {
                let template = &info.template;
                let node = template.at(node.unwrap_or(&template.address).clone());
                let node = Server::Endpoint(Box::new(node));
                boxed(node.subscriber(ChannelKind::Sharded)).await
            }
        }
    }

    /// Subscribes to `channel` and unsubscribes again, on a separate connection. Fails if the
    /// server rejects any step.
    pub(crate) async fn try_subscribing(&self, channel: &str) -> Result<(), Failure> {
        let node = self.node_of(channel).await?;
        let (subscriber, _events) = self.subscriber(node.as_ref()).await?;
        let channel = [channel.to_owned()];
        for confirmation in subscriber.subscribe(&channel).await? {
            confirmation.into_result()?;
        }
        subscriber.ping().await?.into_result()?;
        for confirmation in subscriber.unsubscribe(&channel).await? {
            confirmation.into_result()?;
        }
        Ok(())
    }
}

/// Prints only the hosts and ports of the servers.
impl fmt::Display for Deployment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl fmt::Debug for Deployment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Deployment({self})")
    }
}

/// The hosts of the servers that are not given by their IP address.
fn host_names(servers: &[Endpoint]) -> Vec<String> {
    let names = servers
        .iter()
        .filter_map(|server| server.address.host_name());
    names.map(str::to_owned).collect()
}

/// The addresses of the servers that are sent a password without encryption.
fn exposed(servers: &[Endpoint]) -> Vec<String> {
    let servers = servers.iter();
    let exposed = servers.filter(|server| server.sends_plaintext_password());
    exposed.map(|server| server.address.to_string()).collect()
}

/// The failure if no cluster node currently serves `slot`.
fn no_owner(slot: u16) -> Failure {
    let text = format!(
        "no node of the cluster has slot {slot} right now, or that node has no host name (`cluster-announce-hostname`)"
    );
    Failure::new(FailureKind::NotSent, text)
}
