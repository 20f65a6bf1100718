//! Warnings about passwords that go over a network without encryption. For the crates of stores.

use std::net::IpAddr;

/// Whether `host` is this machine.
#[must_use]
pub fn is_local(host: &str) -> bool {
    let address = host.trim_start_matches('[').trim_end_matches(']');
    match address.parse::<IpAddr>() {
        Ok(address) => {
            let address = address.to_canonical();
            // The unspecified address leads to this machine too.
            address.is_loopback() || address.is_unspecified()
        }
        Err(_) => {
            let host = host.trim_end_matches('.').to_ascii_lowercase();
            host == "localhost" || host.ends_with(".localhost")
        }
    }
}

/// [Warns](super::kit::warn) that these servers (host and port) are sent a password without
/// encryption. `advice` says how to turn it on.
pub fn warn(servers: &[String], advice: &str) {
    if !servers.is_empty() {
        let servers = servers.join(", ");
        super::kit::warn(&format!(
            "a password is sent to {servers} without encryption: {advice}"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_on_this_machine_are_local() {
        for host in [
            "127.0.0.1",
            "127.8.9.10",
            "::1",
            "[::1]",
            "::ffff:127.0.0.1",
            "0.0.0.0",
            "localhost",
            "LocalHost.",
            "redis.localhost",
        ] {
            assert!(is_local(host), "{host}");
        }
        for host in [
            "10.0.0.1",
            "192.168.1.1",
            "::ffff:10.0.0.1",
            "fe80::1",
            "redis",
            "localhost.example.com",
            "notlocalhost",
            "127.0.0.1.example.com",
            "",
        ] {
            assert!(!is_local(host), "{host}");
        }
    }
}
