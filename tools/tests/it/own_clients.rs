//! Applications that have clients of their own, which Cargo builds with our features too.

use std::fs;

use lock_testkit::server::{Authority, RedisOptions};

use crate::output::Output;
use crate::project::{Project, checkout};

#[test]
fn an_application_keeps_its_redis_client_on_native_tls() {
    const PROGRAM: &str = r#"
        use fencelock::{Locks, RedisBackend};

        #[tokio::main]
        async fn main() -> Result<(), Box<dyn std::error::Error>> {
            let arguments: Vec<_> = std::env::args().collect();
            let (public_url, private_url) = (&*arguments[1], &*arguments[2]);
            let public = redis::Client::open(public_url)?;
            let mut connection = public.get_multiplexed_async_connection().await?;
            let reply: String = redis::cmd("PING").query_async(&mut connection).await?;
            println!("{reply}");

            let root_cert = Some(std::fs::read("private")?);
            let certificates = redis::TlsCertificates { client_tls: None, root_cert };
            let private = redis::Client::build_with_tls(private_url, certificates)?;
            for backend in [
                RedisBackend::connect(public_url).await?,
                RedisBackend::from_client(public),
                RedisBackend::from_client(private),
            ] {
                Locks::new(backend).run("job", async |_| println!("locked")).await?;
            }
            Ok(())
        }"#;
    let project = Project::with_features("redis,tls");
    project.add("redis --features tokio-native-tls-comp");
    let [public, private] = ["public", "private"].map(|file| {
        let authority = Authority::new();
        fs::write(project.path.join(file), authority.certificate()).unwrap();
        RedisOptions::new().with_tls(authority.localhost()).start()
    });
    let mut run = project.run(PROGRAM);
    run.args(["--offline", "--", &public.url(), &private.url()]);
    run.env("SSL_CERT_FILE", project.path.join("public"));
    Output::of(run).assert(0, "PONG\nlocked\nlocked\nlocked\n");
}

/// The statement `client` panics with words that Troubleshooting has, and the line on the store's
/// `page` cures that.
fn assert_is_cured(project: &Project, client: &str, panic: &str, page: &str) {
    const CURE: &str = "let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();";
    let read = |page| fs::read_to_string(checkout().join(page)).unwrap();
    assert!(read(page).contains(CURE), "{page} lacks the cure");
    assert!(read("src/guide/troubleshooting.md").contains(panic));
    project.add("rustls");
    let program = format!(
        r#"
        #[tokio::main]
        async fn main() {{
            if std::env::args().any(|argument| argument == "cure") {{
                {CURE}
            }}
            {client}
            println!("the client works");
        }}"#
    );
    Output::of(project.run(&program)).assert(101, panic);
    let mut cured = project.cargo("run");
    cured.args(["--", "cure"]);
    Output::of(cured).assert(0, "the client works");
}

/// opentelemetry-otlp depends on reqwest in this way.
#[test]
fn one_line_cures_reqwest_without_tls_beside_an_object_store() {
    let project = Project::with_features("s3");
    project.add("reqwest --no-default-features");
    assert_is_cured(
        &project,
        "reqwest::Client::new();",
        "No rustls crypto provider is configured",
        "lock-object-store/src/guide.md",
    );
}

/// The driver enables aws-lc-rs, and `tls` enables ring. Creating the client opens no connection.
#[cfg(feature = "mongodb")]
#[test]
fn one_line_cures_a_kube_client_beside_mongodb_and_tls() {
    const CLIENT: &str = r#"
        let config = kube::Config::new("https://127.0.0.1:1".parse().unwrap());
        kube::Client::try_from(config).unwrap();"#;
    let project = Project::with_features("kubernetes,mongodb,redis,tls");
    project.add("kube --no-default-features --features client,rustls-tls");
    project.add("k8s-openapi --features latest");
    assert_is_cured(
        &project,
        CLIENT,
        "Could not automatically determine the process-level CryptoProvider",
        "lock-mongodb/src/guide.md",
    );
}
