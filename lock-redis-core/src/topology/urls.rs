//! Creates deployments from URLs, and checks that the client library supports them.

use lock_core::backend::{BackendError, BackendErrorKind};

use super::Deployment;
use crate::connect::endpoint::{Address, Endpoint, Protocol};
use crate::connect::server_url::{self, Target};
use crate::connect::settings::Settings;
use crate::errors::{invalid_url, tls_is_disabled};

impl Deployment {
    /// The server, Sentinel deployment or cluster that `url` refers to.
    pub(crate) fn from_url(url: &str, settings: &Settings) -> Result<Self, BackendError> {
        match server_url::parse(url, settings)? {
            Target::Server(server) => Ok(Self::from_endpoint(checked(server)?)),
            Target::Cluster(nodes) => Self::from_nodes(nodes),
            Target::Sentinel {
                sentinels,
                name,
                primary,
            } => Ok(Self::from_sentinels(sentinels, name, checked(primary)?)),
        }
    }

    /// The primary that the sentinels monitor as `primary`: a name, or a URL with the name in place
    /// of the host.
    pub(crate) fn from_sentinel_urls(
        sentinels: &[String],
        primary: &str,
        settings: &Settings,
    ) -> Result<Self, BackendError> {
        if sentinels.is_empty() {
            return Err(invalid("the list of sentinels is empty: name at least one"));
        }
        let primary = if primary.contains("://") {
            endpoint(primary, settings)?
        } else {
            endpoint(&format!("redis://{primary}"), settings)?
        };
        let Address::Tcp(name, _) = &primary.address else {
            return Err(invalid_url(
                "the name of the primary is missing: write redis://user:password@NAME",
            ));
        };
        // The primary's credentials must not be sent to the sentinels.
        let settings = Settings {
            credentials: None,
            ..settings.clone()
        };
        let sentinels = sentinels.iter().map(|url| {
            let sentinel = one_server(url, &settings)?;
            check_tls(&sentinel)?;
            if sentinel.database != 0 {
                return Err(invalid_url(
                    "sentinels have no databases: put the database number in the primary's URL \
                     instead, as in redis://NAME/1",
                ));
            }
            Ok(sentinel)
        });
        let sentinels = sentinels.collect::<Result<Vec<_>, BackendError>>()?;
        Ok(Self::from_sentinels(sentinels, name.clone(), primary))
    }

    /// The cluster that these nodes belong to.
    pub(crate) fn from_cluster_urls(
        nodes: &[String],
        settings: &Settings,
    ) -> Result<Self, BackendError> {
        let nodes = nodes.iter().map(|url| one_server(url, settings));
        Self::from_nodes(nodes.collect::<Result<_, _>>()?)
    }

    /// All nodes use the credentials of the first URL. The other URLs may omit them.
    fn from_nodes(nodes: Vec<Endpoint>) -> Result<Self, BackendError> {
        let nodes = nodes.into_iter().map(checked);
        let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
        let Some(mut template) = nodes.first().cloned() else {
            return Err(invalid(
                "the list of cluster nodes is empty: name at least one",
            ));
        };
        if nodes.iter().any(|node| node.protocol == Protocol::Resp2) {
            template.protocol = Protocol::Resp2;
        }
        template.allow_eviction = nodes.iter().any(|node| node.allow_eviction);
        template.recovery_pause = nodes.iter().filter_map(|node| node.recovery_pause).max();
        let differs =
            |named: &Option<String>, first: &Option<String>| named.is_some() && named != first;
        let is_different = |node: &Endpoint| {
            node.tls != template.tls
                || node.database != template.database
                || differs(&node.username, &template.username)
                || differs(&node.password, &template.password)
        };
        if nodes.iter().any(is_different) {
            return Err(invalid_url(
                "all nodes of a cluster must have the same user, password and database, and all \
                 or none must use TLS: write redis-cluster://user:password@host1,host2",
            ));
        }
        let names_other_files = |node: &Endpoint| {
            let names_files = node
                .tls_files
                .as_ref()
                .is_some_and(|files| !files.is_empty());
            names_files && node.tls_files != template.tls_files
        };
        if nodes.iter().any(names_other_files) {
            return Err(invalid_url(
                "all nodes of a cluster use the certificate files of the first URL: name them \
                 there, as in rediss://host1?cacert=FILE",
            ));
        }
        let is_tcp = |node: &Endpoint| matches!(node.address, Address::Tcp(..));
        if !nodes.iter().all(is_tcp) {
            return Err(invalid_url(
                "the nodes of a cluster cannot be Unix sockets: write redis://host:6379",
            ));
        }
        let nodes = nodes.into_iter().map(|node| node.address).collect();
        Ok(Self::from_cluster(nodes, template))
    }
}

/// The endpoint of a URL that names one server.
fn one_server(url: &str, settings: &Settings) -> Result<Endpoint, BackendError> {
    match server_url::parse(url, settings)? {
        Target::Server(server) => Ok(server),
        _ => Err(invalid_url(
            "each URL in a list of servers must name one server, as in redis://host: pass a \
             redis-cluster:// or redis-sentinel:// URL to `connect` instead",
        )),
    }
}

/// Like [`one_server`], but also checks that the client library supports the endpoint.
fn endpoint(url: &str, settings: &Settings) -> Result<Endpoint, BackendError> {
    checked(one_server(url, settings)?)
}

fn checked(endpoint: Endpoint) -> Result<Endpoint, BackendError> {
    check_tls(&endpoint)?;
    if !endpoint.tls && endpoint.client.has_certificates() {
        return Err(invalid_url(
            "certificates are set, but the URL does not enable TLS: write rediss://host:6379",
        ));
    }
    Ok(endpoint)
}

fn check_tls(endpoint: &Endpoint) -> Result<(), BackendError> {
    if endpoint.tls && !endpoint.client.has_tls() {
        return Err(tls_is_disabled(endpoint.client.feature()));
    }
    Ok(())
}

fn invalid(advice: &str) -> BackendError {
    BackendError::new(BackendErrorKind::Invalid, advice)
}
