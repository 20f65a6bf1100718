//! Parameters that psql refuses, or reads in another way. Their meaning here is released.

/// A warning for each.
pub(super) fn find(parameters: &[(String, Vec<u8>)]) -> Vec<String> {
    let values = |name| parameters.iter().filter(move |it| it.0 == name);
    let last = |name| values(name).next_back().map(|it| it.1.as_slice());
    let of_hosts = (values("host").count() > 1).then_some(
        "`host` is repeated, and the first one is tried first, unlike psql: name it once",
    );
    let of_tls = match (last("sslmode"), last("ssl"), last("sslrootcert")) {
        (Some(b""), ..) => Some("`sslmode` is empty, so it does not require TLS"),
        (Some(b"disable"), _, Some(b"system")) => {
            Some("sslmode=disable turns TLS off, despite sslrootcert=system")
        }
        (Some(b"disable" | b"allow" | b"prefer"), Some(b"true" | b"1"), _) => {
            Some("this `sslmode` does not require TLS, despite ssl=true")
        }
        _ => None,
    };
    of_hosts
        .into_iter()
        .chain(of_tls)
        .map(str::to_owned)
        .collect()
}
