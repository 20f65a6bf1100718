//! The parameters with which other libraries turn TLS on. If they were ignored, the password would
//! go over the network as plain text.

use url::Url;

/// Parameters that turn TLS on or off, in lower case and without separators.
const SWITCHES: [&str; 16] = [
    "ssl",
    "tls",
    "usessl",
    "usetls",
    "enablessl",
    "enabletls",
    "sslenabled",
    "tlsenabled",
    "sslmode",
    "tlsmode",
    "starttls",
    "secure",
    "encrypt",
    "encrypted",
    "encryption",
    "scheme",
];

/// Parameters that enable TLS, but whose opposite value does not disable it for all servers.
const DEMANDS: [&str; 4] = ["requiressl", "requiretls", "sentinelssl", "sentineltls"];

/// The values with which a switch turns TLS off. The last two are for `scheme`.
const OFF: [&str; 9] = [
    "false", "0", "no", "off", "none", "disable", "disabled", "tcp", "redis",
];

/// Whether a switch turns TLS on, or the URL has a setting for TLS and no switch turns it off.
pub(super) fn asks_for_tls(url: &Url) -> bool {
    let (mut is_off, mut has_setting) = (false, false);
    for (name, value) in url.query_pairs() {
        let name = name.to_ascii_lowercase().replace(['_', '-', '.'], "");
        let says_off = OFF.iter().any(|off| value.eq_ignore_ascii_case(off));
        if DEMANDS.contains(&&*name) && !says_off && !value.is_empty() {
            return true;
        } else if !SWITCHES.contains(&&*name) {
            has_setting |= is_setting(&name) && !value.is_empty();
        } else if says_off {
            is_off = true;
        } else {
            return true;
        }
    }
    has_setting && !is_off
}

/// Whether the parameter has an effect only with TLS, such as `ssl_cert_reqs` or `cacert`.
fn is_setting(name: &str) -> bool {
    let starts = [
        "ssl",
        "tls",
        "cafile",
        "capath",
        "sentinelssl",
        "sentineltls",
    ];
    starts.iter().any(|start| name.starts_with(start)) || name.contains("cert")
}
