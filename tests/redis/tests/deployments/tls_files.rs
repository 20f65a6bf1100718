//! The URL parameters `cacert`, `cert` and `key`.

use lock_testkit::server::{Authority, Directory, Identity};

use crate::setups::tls::{AUTHORITY, options};
use crate::support::*;

/// Writes a file, and returns the URL parameter `name` for it.
fn parameter(directory: &Directory, name: &str, text: &str) -> String {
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
    choose_provider();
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
    let overridden = patient(Backend::builder(url)).with_certificates(stranger);
    let error = overridden.connect().await.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "invalid peer");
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
            let builder = patient(Backend::builder(format!("{url}&{parameters}")));
            let error = builder.connect().await.unwrap_err();
            assert_error(&error, BackendErrorKind::Permanent, text);
            assert!(!printed(&error).contains("very-secret"), "{error}");
        }
    }
}

#[tokio::test]
async fn a_rejected_client_certificate_is_left_out_if_the_server_requires_none() {
    choose_provider();
    let directory = Directory::new();
    let cacert = parameter(&directory, "cacert", &AUTHORITY.certificate());
    let stranger = pair(&directory, &Authority::new().localhost());
    for tls in ["TLSv1.2", "TLSv1.3"] {
        let args = ["--tls-auth-clients", "optional", "--tls-protocols", tls];
        let server = options(AUTHORITY.localhost()).with_args(args).start();
        server.add_user("user", "pw", "~* &* +@all");
        let url = server.url_for("user", "pw");
        for protocol in ["resp2", "resp3"] {
            let url = format!("{url}?{cacert}&{stranger}&protocol={protocol}");
            let backend = connected(url).await;
            let mut wakeup = subscribe(&backend, &key("k")).await;
            round_trip(&backend).await;
            soon("a wake-up", wakeup.notified()).await;
        }
    }
}

/// Runs in a child process, because the environment names the system's CAs.
#[tokio::test]
async fn the_cas_of_the_system_stay_and_an_unusable_file_is_a_warning() {
    const URL: &str = "FENCELOCK_TEST_URL";
    let directory = Directory::new();
    if let Ok(url) = std::env::var(URL) {
        choose_provider();
        let other_ca = parameter(&directory, "cacert", &Authority::new().certificate());
        let garbage = ["cert", "key"].map(|name| parameter(&directory, name, "garbage"));
        for parameters in [&other_ca, "cacert=absent", "cert=a", &garbage.join("&")] {
            round_trip(&connected(format!("{url}?{parameters}")).await).await;
        }
        return;
    }
    let server = options(AUTHORITY.localhost()).start();
    let system = directory.path().join("system");
    std::fs::write(&system, AUTHORITY.certificate()).unwrap();
    let output = std::process::Command::new(std::env::current_exe().unwrap())
        .arg("the_cas_of_the_system_stay")
        .env("SSL_CERT_FILE", system)
        .env(URL, server.url())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let warnings = String::from_utf8_lossy(&output.stderr);
    for text in ["cannot read `cacert`", "needs both", "not PEM"] {
        assert!(warnings.contains(text), "{warnings}");
    }
}
