//! The network of one client: a proxy in front of each address in the URLs of its store.

use std::fs;
use std::net::{SocketAddr, ToSocketAddrs};
use std::ops::Range;
use std::path::Path;

use lock_testkit::tcp_proxy::{LateCopy, TcpProxy};
use tempfile::NamedTempFile;

use crate::Result;

/// The label of all clients behind proxies. A request that names an owner contains it, unless the
/// store encodes or encrypts it.
pub(super) const LABEL: &str = "nemesis-client";

/// The proxies of one client, and the URLs that lead through them.
pub(super) struct Links {
    pub(super) urls: Vec<String>,
    /// For each URL, the proxies of its addresses.
    proxies: Vec<Vec<TcpProxy>>,
    /// Copies that name the proxies. They are removed on drop.
    kubeconfigs: Vec<NamedTempFile>,
}

/// The data that a proxy keeps back as a late copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Bait {
    AnyData,
    /// A request with the [`LABEL`].
    Owner,
}

impl Links {
    pub(super) fn start(urls: &[String]) -> Result<Self> {
        let mut links = Self {
            urls: Vec::new(),
            proxies: Vec::new(),
            kubeconfigs: Vec::new(),
        };
        for url in urls {
            let (mut proxied, mut proxies) = start_proxies(url)?;
            if let Some(path) = find_kubeconfig(url) {
                let text;
                (text, proxies) = start_proxies(&fs::read_to_string(path)?)?;
                // In the directory of the original, whose paths may be relative. Only this user can
                // read it.
                let copy = NamedTempFile::new_in(Path::new(path).with_file_name(""))?;
                fs::write(&copy, text)?;
                let ours = format!("kubeconfig={}", copy.path().display());
                proxied = url.replace(&format!("kubeconfig={path}"), &ours);
                links.kubeconfigs.push(copy);
            }
            links.urls.push(proxied);
            links.proxies.push(proxies);
        }
        Ok(links)
    }

    /// The proxies of the URL with this index, or of all URLs, in the order of their addresses.
    pub(super) fn proxies(&self, url: Option<usize>) -> impl Iterator<Item = &TcpProxy> {
        let all = self.proxies.iter().enumerate();
        all.filter(move |(index, _)| url.is_none_or(|url| url == *index))
            .flat_map(|(_, proxies)| proxies)
    }

    /// Lets each of these proxies keep the next request, and cut its connection.
    pub(super) fn keep_next(&self, url: Option<usize>, bait: Bait) -> Vec<LateCopy> {
        let needle = match bait {
            Bait::AnyData => "",
            Bait::Owner => LABEL,
        };
        let proxies = self.proxies(url);
        proxies.map(|proxy| proxy.keep_next(needle)).collect()
    }
}

/// Delivers the copies that were kept, cancels the others, and returns the number of the former.
pub(super) async fn deliver(mut copies: Vec<LateCopy>) -> usize {
    copies.retain(LateCopy::is_kept);
    futures_util::future::join_all(copies.iter_mut().map(LateCopy::deliver)).await;
    copies.len()
}

/// Whether a proxy can be put in front of a server of `url`.
pub(super) fn has_address(url: &str) -> bool {
    let kubeconfig = find_kubeconfig(url).and_then(|path| fs::read_to_string(path).ok());
    !find_addresses(kubeconfig.as_deref().unwrap_or(url)).is_empty()
}

/// The file that has the address of a Kubernetes API server.
fn find_kubeconfig(url: &str) -> Option<&str> {
    let mut parameters = url.split(['?', '&']);
    parameters.find_map(|parameter| parameter.strip_prefix("kubeconfig="))
}

/// Starts a proxy in front of each address in `text`. Returns the text with their addresses.
fn start_proxies(text: &str) -> Result<(String, Vec<TcpProxy>)> {
    let (mut proxied, mut proxies) = (text.to_owned(), Vec::new());
    // From the end, so that the other ranges stay valid.
    for range in find_addresses(text).into_iter().rev() {
        let proxy = TcpProxy::start_to(resolve(text.get(range.clone()).unwrap_or_default())?);
        proxied.replace_range(range, &proxy.address().to_string());
        proxies.push(proxy);
    }
    proxies.reverse();
    Ok((proxied, proxies))
}

/// Finds each `host:port` after a `://`, also in a list with commas, and in a URL that is a
/// parameter of another one. A host without a port is not an address: it can be the name of a
/// bucket.
fn find_addresses(url: &str) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    for (position, mark) in url.match_indices("://") {
        let mut start = position.saturating_add(mark.len());
        let rest = url.get(start..).unwrap_or_default();
        let authority = rest
            .split(['/', '?', '#', '\r', '\n'])
            .next()
            .unwrap_or_default();
        let credentials = authority.rfind('@').map_or(0, |at| at.saturating_add(1));
        start = start.saturating_add(credentials);
        let hosts = authority.get(credentials..).unwrap_or_default();
        let hosts = hosts
            .split(['&', ';', '"', '\''])
            .next()
            .unwrap_or_default();
        for host in hosts.split(',') {
            let end = start.saturating_add(host.len());
            let port = host.rsplit_once(':').map(|(_, port)| port);
            if port.is_some_and(|port| port.parse::<u16>().is_ok()) {
                found.push(start..end);
            }
            start = end.saturating_add(1);
        }
    }
    found
}

/// Prefers IPv4, because many servers on `localhost` listen only there.
fn resolve(address: &str) -> Result<SocketAddr> {
    // The error does not repeat the address: it can be a part of a password that was not escaped.
    let found = address.to_socket_addrs().ok();
    let found = found.and_then(|all| all.min_by_key(SocketAddr::is_ipv6));
    Ok(found.ok_or("cannot resolve a host in the URL")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_found_in_the_urls_of_any_store_and_never_in_credentials() {
        for (url, expected) in [
            ("redis://h:6379", &["h:6379"][..]),
            ("fred+redis://u:1234@h:1/2?password=a:3", &["h:1"]),
            ("postgres://u:a@b:1&c@[::1]:5,b:6/db", &["[::1]:5", "b:6"]),
            ("sentinel://:1@a:1;sentinel://:1@b:2/0", &["a:1", "b:2"]),
            ("s3://bucket/a?endpoint=http://h:9000&x=y:1", &["h:9000"]),
            ("'etcd://h:2379'", &["h:2379"]),
            ("server: https://h:6443\nname: u@c", &["h:6443"]),
            ("redis://u:1234@h", &[]),
            ("redis://[::1]", &[]),
            ("file:///tmp/a:1", &[]),
        ] {
            let found = find_addresses(url).into_iter().map(|range| &url[range]);
            assert_eq!(found.collect::<Vec<_>>(), expected, "{url}");
        }
    }
}
