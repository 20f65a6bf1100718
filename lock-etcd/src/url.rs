//! Parses URLs. Errors never quote the URL, because a password may be in the wrong place.

use lock_core::backend::BackendError;
pub(crate) use lock_core::backend::kit::{HostPort as Member, invalid_url as invalid};
use lock_core::backend::kit::{UrlParts, misplaced_password};

const DEFAULT_PORT: u16 = 2379;

/// It has no `Debug`, because of the password.
#[derive(Default)]
pub(crate) struct Url {
    pub(crate) members: Vec<Member>,
    /// Empty, or ending with `/`.
    pub(crate) folder: String,
    pub(crate) user: String,
    pub(crate) password: Option<String>,
    pub(crate) tls: Option<TlsFiles>,
}

/// File paths, named after the options of etcdctl.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct TlsFiles {
    pub(crate) cacert: Option<String>,
    pub(crate) cert: Option<String>,
    pub(crate) key: Option<String>,
}

impl Url {
    pub(crate) fn parse(text: &str) -> Result<Self, BackendError> {
        let mut url = Self::default();
        let parts = UrlParts::split(text.trim());
        match (
            parts.scheme.to_ascii_lowercase().as_str(),
            parts.has_authority,
        ) {
            ("etcd", true) => {}
            ("etcds", true) => url.tls = Some(TlsFiles::default()),
            _ => return Err(invalid("it must begin with etcd:// or etcds://")),
        }
        let has_password = |(_, value)| misplaced_password::is_in(value);
        if misplaced_password::is_in_address(parts) || parts.parameters().any(has_password) {
            return Err(misplaced_password::error(
                "write etcd://user:password@host:2379",
            ));
        }
        (url.user, url.password) = parts.login()?;
        let members = parts
            .hosts
            .split(',')
            .map(|it| Member::parse(it, DEFAULT_PORT));
        let advice = "a host or port is invalid: write the members as in etcd://a:2379,b:2379";
        url.members = members
            .collect::<Option<_>>()
            .ok_or_else(|| invalid(advice))?;
        if parts.path != "/" {
            url.folder = UrlParts::decode(parts.path)?;
        }
        for (name, value) in parts.parameters() {
            url.set(name, UrlParts::decode(value)?)?;
        }
        if !url.folder.is_empty() && !url.folder.ends_with('/') {
            url.folder.push('/');
        }
        match &url.tls {
            Some(tls) if tls.cert.is_some() != tls.key.is_some() => Err(invalid(
                "a client certificate needs both cert and key as URL parameters",
            )),
            _ => Ok(url),
        }
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), BackendError> {
        match (name, &mut self.tls) {
            _ if value.is_empty() => return Err(invalid("a parameter has no value")),
            ("folder", _) if self.folder.is_empty() => self.folder = value,
            ("folder", _) => {
                return Err(invalid(
                    "it names two folders: use either the path or a single `folder` parameter",
                ));
            }
            ("cacert", Some(tls)) => tls.cacert = Some(value),
            ("cert", Some(tls)) => tls.cert = Some(value),
            ("key", Some(tls)) => tls.key = Some(value),
            ("cacert" | "cert" | "key", None) => return Err(invalid("certificates need etcds://")),
            _ => {
                return Err(invalid(
                    "unknown parameter: the parameters are cacert, cert, key and folder",
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_members_credentials_and_certificates() {
        let text = "ETCDS://a%40b:p@ss%2F:@One,two:1,[::1],[::2]:3?cacert=/a%20b&cert=c&key=k";
        let url = Url::parse(text).unwrap();
        let members: Vec<_> = url.members.iter().map(Member::to_string).collect();
        assert_eq!(members, ["one:2379", "two:1", "[::1]:2379", "[::2]:3"]);
        assert_eq!((&*url.user, url.password), ("a@b", Some("p@ss/:".into())));
        let [cacert, cert, key] = ["/a b", "c", "k"].map(|it| Some(it.to_owned()));
        assert_eq!(url.tls, Some(TlsFiles { cacert, cert, key }));
    }

    #[test]
    fn the_folder_is_empty_or_ends_with_a_slash() {
        for (end, folder) in [
            ("", ""),
            ("/", ""),
            ("/locks", "/locks/"),
            ("/a%20b/c/", "/a b/c/"),
            ("/?folder=locks", "locks/"),
        ] {
            let url = Url::parse(&format!("etcd://h{end}")).unwrap();
            assert_eq!(url.folder, folder);
        }
    }

    #[test]
    fn an_invalid_url_is_refused_and_not_repeated() {
        for text in [
            "",
            "http://secret",
            "etcd://",
            "etcd://a,,secret",
            "etcd://u:secret",
            "etcd://secret:0",
            "etcd://::1",
            "etcd://[secret]",
            "etcd://u:1/secret@h",
            "etcd://u:1?secret@h",
            "etcd://u:secret#@h",
            "etcd://u:secret%ff@h",
            "etcd://h?password=secret",
            "etcd://h?cacert=secret",
            "etcd://h/a?folder=secret",
            "etcds://h?key=secret",
            "etcds://h?cacert=",
        ] {
            let error = Url::parse(text).err().expect(text);
            assert_eq!(error.kind(), lock_core::backend::BackendErrorKind::Invalid);
            assert!(!format!("{error:?}").contains("secret"), "{error}");
        }
    }

    #[test]
    fn no_error_of_a_damaged_url_has_its_password() {
        for url in lock_testkit::seeded_mutations("etcds://app:hunter2@a:1,[::1]:2/locks/?cacert=f")
        {
            let error = Url::parse(&url).err();
            assert!(!format!("{error:?}").contains("hunter2"), "{url:?}");
        }
    }

    #[test]
    fn only_the_scheme_decides_on_tls_in_any_order_of_the_parameters() {
        let parse = |scheme, query: &str| Url::parse(&format!("{scheme}://h?{query}"));
        let mut files = ["cacert=a", "cert=c", "key=k"];
        for _ in 0..2 {
            files.reverse();
            for _ in 0..files.len() {
                files.rotate_left(1);
                let query = files.join("&");
                let [cacert, cert, key] = ["a", "c", "k"].map(|it| Some(it.to_owned()));
                let tls = parse("etcds", &query).unwrap().tls;
                assert_eq!(tls, Some(TlsFiles { cacert, cert, key }));
                assert!(parse("etcd", &query).is_err());
                assert!(parse("etcds", &format!("{query}&tls=false")).is_err());
                assert!(parse("etcds", &format!("tls=false&{query}")).is_err());
            }
        }
    }
}
