//! Decides whether to bypass the proxy for an API server, as kubectl does. The `kube` crate applies
//! `NO_PROXY` first, but it exempts neither loopback addresses nor the subdomains of a plain name.

use std::net::IpAddr;

use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;

/// `NO_PROXY` concerns the proxy of `HTTPS_PROXY`, and not one in the kubeconfig file.
pub(crate) fn is_exempt(
    server: &Uri,
    proxy: &Uri,
    variable: impl Fn(&str) -> Option<String>,
) -> bool {
    let host = server.host().unwrap_or_default();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    if host == "localhost" || address.is_ok_and(|address| address.is_loopback()) {
        return true;
    }
    let read = |name: &str| {
        let upper = variable(name).filter(|it| !it.is_empty());
        upper
            .or_else(|| variable(&name.to_lowercase()))
            .unwrap_or_default()
    };
    let (list, port) = (
        read("NO_PROXY"),
        format!(":{}", server.port_u16().unwrap_or(443)),
    );
    let matches = |entry: &str| {
        let entry = entry.trim_suffix(&port);
        let matcher = Matcher::builder()
            .all("http://proxy")
            .no(entry.trim_start_matches('*'));
        entry == "*" || matcher.build_lossy().intercept(server).is_none()
    };
    read("HTTPS_PROXY")
        .parse()
        .is_ok_and(|it: Uri| it == *proxy)
        && list.split(',').map(str::trim).any(matches)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_covers_names_domains_and_networks() {
        for (host, list, expected) in [
            ("api.test", "other, api.test", true),
            ("api.test", ".test", true),
            ("api.test", "*.test", true),
            ("api.test", "api.test:6443", true),
            ("192.0.2.1", "192.0.2.0/24", true),
            ("192.0.2.1", "*", true),
            ("api.test", "api.test:1,pi.test", false),
            ("api.test", "", false),
        ] {
            let server = format!("https://{host}:6443").parse().unwrap();
            let variable = |name: &str| match name {
                "HTTPS_PROXY" => Some("http://proxy.test".to_owned()),
                "no_proxy" => Some(list.to_owned()),
                _ => None,
            };
            let avoids = |proxy| is_exempt(&server, &Uri::from_static(proxy), variable);
            assert_eq!(avoids("http://proxy.test"), expected, "{list}");
            assert!(!avoids("http://of-kubeconfig.test"), "{list}");
        }
    }
}
