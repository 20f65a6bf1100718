//! Parameters that psql rejects or interprets differently. Their meaning here cannot change,
//! because released versions accept them.

use super::Mode;
use super::parameters::{Treatment, treatment};

/// Returns a warning for each such parameter.
pub(super) fn find(parameters: &[(String, Vec<u8>)]) -> Vec<String> {
    let values = |usual_name| {
        let named = parameters
            .iter()
            .filter(move |(name, _)| treatment(name, "") == Some(Treatment::Honour(usual_name)));
        named.map(|(_, value)| value.as_slice())
    };
    let of_hosts = (values("host").count() > 1).then_some(
        "`host` is repeated, and unlike psql this client tries the hosts in order: specify `host` \
         only once",
    );
    let sslmode = values("sslmode").next_back();
    let ssl = values("ssl").filter_map(Mode::of_ssl).max();
    let strictest = values("sslmode").filter_map(Mode::of_sslmode).max();
    let trusts_system = values("sslrootcert").next_back() == Some(b"system");
    let of_tls = match sslmode.map_or(ssl, Mode::of_sslmode) {
        _ if sslmode == Some(b"") => Some("`sslmode` is empty, so TLS is not required"),
        Some(Mode::Disable) if trusts_system => {
            Some("sslmode=disable turns TLS off, despite sslrootcert=system")
        }
        Some(mode) if mode < Mode::Require && ssl >= Some(Mode::Require) => {
            Some("the URL's `sslmode` does not require TLS, despite ssl=true")
        }
        Some(mode) if mode < Mode::Require && strictest >= Some(Mode::Require) => Some(
            "`sslmode` is repeated, and the last one does not require TLS: specify `sslmode` \
             only once",
        ),
        _ => None,
    };
    of_hosts
        .into_iter()
        .chain(of_tls)
        .map(str::to_owned)
        .collect()
}
