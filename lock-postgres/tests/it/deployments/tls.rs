//! The modes of TLS, and certificates of the user.

use std::path::PathBuf;

use lock_core::BackendErrorKind;
use lock_core::backend::BackendErrorCause;
use lock_postgres::PostgresBackend;
use lock_testkit::server::{Authority, PostgresServer};

use crate::support::*;

/// Writes a file, and returns its name.
fn file(server: &PostgresServer, name: &str, text: &str) -> String {
    let file = PathBuf::from(server.sql("SHOW data_directory")).with_file_name(name);
    std::fs::write(&file, text).unwrap();
    file.display().to_string()
}

/// Whether a connection with these parameters is encrypted, or why there is none.
async fn connect_with(server: &PostgresServer, user: &str, query: &str) -> Result<bool, String> {
    let name = fastrand::u64(..);
    let url = format!(
        "{}?application_name={name}&{query}",
        server.url_for(user, "postgres")
    );
    let _backend = PostgresBackend::connect(url).await.map_err(|error| {
        assert_ne!(error.kind(), BackendErrorKind::Transient, "{error}");
        error.to_string()
    })?;
    let encrypted = "SELECT ssl FROM pg_stat_ssl JOIN pg_stat_activity USING (pid)";
    Ok(server.sql(&format!("{encrypted} WHERE application_name = '{name}'")) == "t")
}

#[tokio::test]
async fn each_mode_encrypts_and_verifies_what_it_says() {
    let authority = Authority::new();
    let server = PostgresServer::start_with_tls(&authority.elsewhere());
    let root = file(
        &server,
        "root",
        &format!("\u{feff}{}", authority.certificate()),
    );
    let other = file(&server, "other", &Authority::new().certificate());
    for (query, expected) in [
        (String::new(), Ok(true)),
        ("sslmode=disable".to_owned(), Ok(false)),
        ("sslmode=allow".to_owned(), Ok(false)),
        ("sslmode=require".to_owned(), Err("sslrootcert=FILE")),
        ("sslmode=verify-ca".to_owned(), Err("sslrootcert=FILE")),
        (format!("sslmode=require&sslrootcert={root}"), Ok(true)),
        (format!("sslmode=verify-ca&sslrootcert={root}"), Ok(true)),
        (
            format!("sslmode=verify-full&sslrootcert={root}"),
            Err("verify-ca"),
        ),
        (
            format!("sslmode=verify-ca&sslrootcert={other}"),
            Err("certificate"),
        ),
        (format!("sslrootcert={other}"), Err("certificate")),
        (format!("sslrootcert={root}.missing"), Err("cannot read")),
    ] {
        match (connect_with(&server, "postgres", &query).await, expected) {
            (Err(error), Err(cure)) => assert_says(&error, cure),
            (found, expected) => assert_eq!(found, expected.map_err(str::to_owned), "{query}"),
        }
    }
}

#[tokio::test]
async fn the_weak_modes_take_what_the_server_demands() {
    let server = PostgresServer::start_with_tls(&Authority::new().localhost());
    server.sql("CREATE USER with_tls; CREATE USER without");
    server.add_login_rule("hostnossl all with_tls all reject");
    server.add_login_rule("hostssl all without all reject");
    for query in ["sslmode=allow", "sslmode=prefer"] {
        assert_eq!(connect_with(&server, "with_tls", query).await, Ok(true));
        assert_eq!(connect_with(&server, "without", query).await, Ok(false));
    }
}

#[tokio::test]
async fn a_failed_handshake_does_not_lead_to_an_unencrypted_connection() {
    let mut server = PostgresServer::start_with_tls(&Authority::new().localhost());
    // rustls has no cipher with CBC.
    server.sql("ALTER SYSTEM SET ssl_max_protocol_version = 'TLSv1.2'");
    server.sql("ALTER SYSTEM SET ssl_ciphers = 'ECDHE-ECDSA-AES256-SHA'");
    server.restart();
    let error = PostgresBackend::connect(server.url()).await.unwrap_err();
    assert_eq!(error.known_cause(), Some(BackendErrorCause::Tls));
    assert_says(&error.to_string(), "sslmode=disable");
    let unencrypted = connect_with(&server, "postgres", "sslmode=disable").await;
    assert_eq!(unencrypted, Ok(false));
}

#[tokio::test]
async fn a_self_signed_certificate_works_when_it_is_named() {
    let identity = Authority::self_signed(&["127.0.0.1"]);
    let server = PostgresServer::start_with_tls(&identity);
    let unknown = connect_with(&server, "postgres", "sslmode=require").await;
    assert_says(&unknown.unwrap_err(), "sslrootcert=FILE");
    let root = file(&server, "root", identity.certificate());
    let query = format!("sslmode=verify-full&sslrootcert={root}");
    assert_eq!(connect_with(&server, "postgres", &query).await, Ok(true));

    let expired = Authority::new().expired();
    let server = PostgresServer::start_with_tls(&expired);
    let root = file(&server, "root", expired.certificate());
    let query = format!("sslmode=require&sslrootcert={root}");
    assert_says(
        &connect_with(&server, "postgres", &query).await.unwrap_err(),
        "expired",
    );
}

#[tokio::test]
async fn channel_binding_and_client_certificates_work() {
    let authority = Authority::new();
    let server = PostgresServer::start_with_tls(&authority.localhost());
    server.sql("ALTER SYSTEM SET password_encryption = 'scram-sha-256'");
    let root = file(&server, "root", &authority.certificate());
    server.sql(&format!("ALTER SYSTEM SET ssl_ca_file = '{root}'"));
    server.sql(r#"CREATE USER "rcgen self signed cert""#);
    server.add_login_rule(r#"hostssl all "rcgen self signed cert" all cert"#);
    server.set_password("app", "s3cret");
    let bound = connect_with(&server, "app:s3cret", "channel_binding=require").await;
    assert_eq!(bound, Ok(true));

    let (user, identity) = ("rcgen%20self%20signed%20cert", authority.named("client"));
    let certificate = file(&server, "client", identity.certificate());
    let key = file(&server, "client.key", identity.key());
    let query = format!("sslmode=verify-full&sslrootcert={root}");
    assert_says(
        &connect_with(&server, user, &query).await.unwrap_err(),
        "certificate",
    );
    let query = format!("{query}&sslcert={certificate}&sslkey={key}");
    assert_eq!(connect_with(&server, user, &query).await, Ok(true));
}

/// rustls cannot check such a certificate. rcgen cannot make one, and newer versions of OpenSSL do
/// not.
#[tokio::test]
async fn a_certificate_of_version_1_encrypts_and_proves_nothing() {
    let server = PostgresServer::start_with_tls(&Authority::new().localhost());
    for setting in ["ssl_cert_file", "ssl_key_file"] {
        std::fs::write(
            server.sql(&format!("SHOW {setting}")),
            include_str!("version_1.pem"),
        )
        .unwrap();
    }
    server.set_password("app", "s3cret");
    assert_eq!(connect_with(&server, "postgres", "").await, Ok(true));
    let error = connect_with(&server, "postgres", "sslmode=require").await;
    assert_says(&error.unwrap_err(), "version 3");
    assert!(
        connect_with(&server, "app:s3cret", "channel_binding=require")
            .await
            .is_err()
    );
}
