//! The URL parameters `cacert`, `cert` and `key`.

use lock_testkit::server::{Authority, Directory, Identity, RedisCluster, RedisSentinel};

use crate::setups::tls::{AUTHORITY, options};
use crate::support::*;

/// Writes a file, and returns the URL parameter `name` for it.
pub(super) fn parameter(directory: &Directory, name: &str, text: &str) -> String {
    let file = directory.path().join(name);
    std::fs::write(&file, text).unwrap();
    format!("{name}={}", file.display())
}

fn pair(directory: &Directory, identity: &Identity) -> String {
    let cert = parameter(directory, "cert", identity.certificate());
    format!("{cert}&{}", parameter(directory, "key", identity.key()))
}

/// A server that requires a client certificate, and its URL with `cacert`.
fn strict_server(directory: &Directory, tls: &str) -> (RedisServer, String) {
    let args = ["--tls-auth-clients", "yes", "--tls-protocols", tls];
    let server = options(AUTHORITY.localhost()).with_args(args).start();
    let cacert = parameter(directory, "cacert", &AUTHORITY.certificate());
    let url = format!("{}?{cacert}", server.url());
    (server, url)
}

#[tokio::test]
async fn the_url_can_name_the_ca_and_a_client_certificate() {
    let directory = Directory::new();
    let (_server, url) = strict_server(&directory, "TLSv1.3");
    let url = format!("{url}&{}", pair(&directory, &AUTHORITY.localhost()));
    for protocol in ["resp2", "resp3"] {
        let backend = connected(format!("{url}&protocol={protocol}")).await;
        let mut wakeup = subscribe(&backend, &key("k")).await;
        round_trip(&backend).await;
        soon("a wake-up", wakeup.notified()).await;
    }
    let stranger = trusting(&Authority::new().certificate());
    let overridden = unpaused(Backend::builder(url)).with_certificates(stranger);
    let error = overridden.connect().await.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "invalid peer");
}

/// redis-py also reads the key from the file of the certificate.
#[tokio::test]
async fn the_url_of_celery_names_the_same_files() {
    let directory = Directory::new();
    let (server, _) = strict_server(&directory, "TLSv1.3");
    let file = |name, text: &str| parameter(&directory, name, text).replace('/', "%2F");
    let ca = file("ssl_ca_certs", &AUTHORITY.certificate());
    let url = format!("{}?ssl_cert_reqs=required&{ca}", server.url());
    let client = AUTHORITY.localhost();
    let cert = file("ssl_certfile", client.certificate());
    let key = file("ssl_keyfile", client.key());
    round_trip(&connected(format!("{url}&{cert}&{key}")).await).await;
    let both = file(
        "ssl_certfile",
        &[client.certificate(), client.key()].concat(),
    );
    round_trip(&connected(format!("{url}&{both}")).await).await;
}

#[tokio::test]
async fn a_file_is_read_only_up_to_a_limit() {
    let directory = Directory::new();
    let (_server, url) = strict_server(&directory, "TLSv1.3");
    let url = format!("{url}&{}", pair(&directory, &AUTHORITY.localhost()));
    for name in ["cacert", "cert", "key"] {
        let path = directory.path().join(name);
        let content = std::fs::read(&path).unwrap();
        let file = std::fs::File::create(&path).unwrap();
        file.set_len(5 << 20).unwrap();
        let error = unpaused(Backend::builder(&url))
            .connect()
            .await
            .unwrap_err();
        let text = format!("cannot read `{name}`: it is larger than 4 MiB");
        assert_error(&error, BackendErrorKind::Permanent, &text);
        std::fs::write(&path, content).unwrap();
    }
}

#[tokio::test]
async fn a_missing_or_rejected_client_certificate_is_permanent_and_named() {
    for tls in ["TLSv1.2", "TLSv1.3"] {
        let directory = Directory::new();
        let (_server, url) = strict_server(&directory, tls);
        let stranger = pair(&directory, &Authority::new().localhost());
        for (parameters, text) in [
            ("", "`cert` and `key`"),
            ("protocol=resp2", "`cert` and `key`"),
            ("key=very-secret", "needs both"),
            ("cert=absent&key=very-secret", "cannot read `cert`"),
            (&stranger, "rejected the client certificate"),
        ] {
            let builder = unpaused(Backend::builder(format!("{url}&{parameters}")));
            let error = builder.connect().await.unwrap_err();
            assert_error(&error, BackendErrorKind::Permanent, text);
            assert!(!printed(&error).contains("very-secret"), "{error}");
        }
    }
}

#[tokio::test]
async fn a_rejected_client_certificate_is_an_error_even_if_the_server_requires_none() {
    let directory = Directory::new();
    let cacert = parameter(&directory, "cacert", &AUTHORITY.certificate());
    let stranger = pair(&directory, &Authority::new().localhost());
    let args = ["--tls-auth-clients", "optional"];
    let server = options(AUTHORITY.localhost()).with_args(args).start();
    let url = format!("{}?{cacert}&{stranger}", server.url());
    let error = unpaused(Backend::builder(url)).connect().await.unwrap_err();
    let text = "rejected the client certificate";
    assert_error(&error, BackendErrorKind::Permanent, text);
}

#[tokio::test]
async fn an_unusable_file_is_an_error_that_names_its_parameter() {
    let directory = Directory::new();
    let server = options(AUTHORITY.localhost()).start();
    let cacert = parameter(&directory, "cacert", &AUTHORITY.certificate());
    let garbage = ["cert", "key"].map(|name| parameter(&directory, name, "garbage"));
    let empty = parameter(&directory, "ssl_ca_certs", "");
    for (parameters, text) in [
        ("cacert=very-secret".to_owned(), "cannot read `cacert`"),
        (
            "ssl_ca_certs=very-secret".to_owned(),
            "cannot read `ssl_ca_certs`",
        ),
        (empty, "no PEM certificate"),
        (format!("{cacert}&cert=very-secret"), "needs both"),
        (format!("{cacert}&{}", garbage.join("&")), "not PEM"),
        (
            format!("{cacert}&ssl_certfile=very-secret"),
            "cannot read `ssl_certfile`",
        ),
    ] {
        let builder = unpaused(Backend::builder(format!("{}?{parameters}", server.url())));
        let error = builder.connect().await.unwrap_err();
        assert_error(&error, BackendErrorKind::Permanent, text);
        assert!(!printed(&error).contains("very-secret"), "{error}");
    }
}

/// A file can be missing for a moment while it is replaced.
#[tokio::test]
async fn a_missing_file_is_permanent_only_before_the_first_login() {
    let options = RedisOptions::new().with_tls(AUTHORITY.localhost());
    let server = options.clone().start();
    let cluster = RedisCluster::with(&options, 1, 0);
    let sentinel = RedisSentinel::with(&options);
    let node = format!("rediss-cluster://localhost:{}", cluster.nodes[0].port());
    let port = sentinel.sentinels[0].port();
    let monitored = format!("rediss-sentinel://localhost:{port}/{}", RedisSentinel::NAME);
    for (url, server) in [
        (server.url(), &server),
        (node, &cluster.nodes[0]),
        (monitored, sentinel.primary()),
    ] {
        let directory = Directory::new();
        let write = || parameter(&directory, "cacert", &AUTHORITY.certificate());
        let url = format!("{url}?{}", write());
        let backend = connected(&url).await;
        round_trip(&backend).await;
        std::fs::remove_file(directory.path().join("cacert")).unwrap();

        // Behind Sentinel, `connect` retries for most of its timeout.
        let builder = Backend::builder(&url).with_connect_timeout(SECOND);
        let error = builder.connect().await.unwrap_err();
        assert_error(&error, BackendErrorKind::Permanent, "cannot read `cacert`");

        server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
        eventually("a request names the file", async || {
            let error = backend.inspect(&key("k")).await.unwrap_err();
            assert_ne!(error.kind(), BackendErrorKind::Permanent, "{url}: {error}");
            error.to_string().contains("cannot read `cacert`")
        })
        .await;
        write();
        eventually("connected again", async || {
            backend.inspect(&key("k")).await.is_ok()
        })
        .await;
    }
}

/// Runs in a child process, because the environment names the system's CAs.
#[tokio::test]
async fn cacert_replaces_the_cas_of_the_system_and_ssl_ca_certs_adds_to_them() {
    const URL: &str = "FENCELOCK_TEST_URL";
    let directory = Directory::new();
    if let Ok(url) = std::env::var(URL) {
        let other_ca = Authority::new().certificate();
        let added = parameter(&directory, "ssl_ca_certs", &other_ca);
        let replacing = parameter(&directory, "cacert", &other_ca);
        for parameters in [&added, &pair(&directory, &AUTHORITY.localhost())] {
            round_trip(&connected(format!("{url}?{parameters}")).await).await;
        }
        for parameters in [&replacing, &format!("{replacing}&{added}")] {
            let builder = unpaused(Backend::builder(format!("{url}?{parameters}")));
            let error = builder.connect().await.unwrap_err();
            assert_error(&error, BackendErrorKind::Permanent, "invalid peer");
        }
        return;
    }
    let server = options(AUTHORITY.localhost()).start();
    let system = directory.path().join("system");
    std::fs::write(&system, AUTHORITY.certificate()).unwrap();
    let output = std::process::Command::new(std::env::current_exe().unwrap())
        .arg("cacert_replaces_the_cas_of_the_system")
        .env("SSL_CERT_FILE", system)
        .env(URL, server.url())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}
