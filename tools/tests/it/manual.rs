//! The programs of the README and the guide work as printed, and so does `counter`.

use std::fs;

use lock_testkit::server::{Authority, EtcdServer, RedisOptions, RedisServer};

use crate::output::{Output, command};
use crate::project::{Project, block, printed};

#[test]
fn four_processes_count_right_only_with_the_lock() {
    let server = RedisServer::start();
    let counter = |urls: &[String]| {
        let arguments = "--processes 4 --increments 500";
        command(env!("CARGO_BIN_EXE_counter"), arguments, urls)
    };
    for url in [server.url(), format!("fred+{}", server.url())] {
        Output::of(counter(&[url])).assert(0, "final count: 2000 of 2000: right");
    }
    let mut unlocked = counter(&[]);
    unlocked.arg("--without-lock").env("LOCK_URL", server.url());
    Output::of(unlocked).assert(1, " of 2000: wrong");
    assert_eq!(server.cli(&["DBSIZE"]).integer(), 0);
}

#[test]
fn the_first_program_gets_its_lock_in_a_new_project() {
    const PRINTED_URL: &str = "redis://127.0.0.1:6379";
    let (server, project) = (RedisServer::start(), Project::with_features("redis"));
    let program = printed("rust");
    assert!(program.contains(PRINTED_URL), "it would use another server");
    let program = program.replace(PRINTED_URL, &server.url());
    Output::of(project.run(&program)).assert(0, "\ncharging the card\n");
}

/// The versions are those of `cargo add`, so this fails when a new one no longer fits ours.
#[test]
fn an_application_keeps_its_own_rustls_and_exports_our_metrics() {
    const PROGRAM: &str = r#"
        use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};

        fn configure_server() -> Result<(), Box<dyn std::error::Error>> {
            let config = rustls::ServerConfig::builder().with_no_client_auth().with_single_cert(
                vec![CertificateDer::from_pem_file("certificate")?],
                PrivateKeyDer::from_pem_file("key")?,
            )?;
            println!("key exchange: {:?}", config.crypto_provider().kx_groups);
            Ok(())
        }

        #[tokio::main]
        async fn main() -> Result<(), Box<dyn std::error::Error>> {
            let exporter = metrics_exporter_prometheus::PrometheusBuilder::new();
            let prometheus = exporter.install_recorder()?;
            for step in std::env::args().skip(1) {
                match step.as_str() {
                    "install" => {
                        rustls::crypto::aws_lc_rs::default_provider().install_default().unwrap()
                    }
                    "serve" => configure_server()?,
                    url => fencelock::connect(url).await?.run("job", async |_| ()).await?,
                }
            }
            println!("{}", prometheus.render());
            Ok(())
        }"#;
    let project = Project::with_features("metrics,redis-tls");
    let authority = Authority::new();
    let identity = authority.localhost();
    fs::write(project.path.join("authority"), authority.certificate()).unwrap();
    fs::write(project.path.join("certificate"), identity.certificate()).unwrap();
    fs::write(project.path.join("key"), identity.key()).unwrap();
    let redis = RedisOptions::new().with_tls(identity).start();
    let run = |steps: &[&str]| {
        let mut run = project.run(PROGRAM);
        run.args(["--offline", "--"]).args(steps);
        run.env("SSL_CERT_FILE", project.path.join("authority"));
        Output::of(run)
    };
    let assert_works = |steps: &[&str]| {
        let output = run(steps);
        output.assert(
            0,
            "fencelock_acquisitions_total{name=\"\",outcome=\"acquired\"} 1\n",
        );
        assert!(output.after("key exchange: ").contains("MLKEM"), "{output}");
    };
    project.add("rustls metrics-exporter-prometheus");
    assert_works(&["serve", &redis.url()]);

    // With ring as a second provider: the panic of Troubleshooting, and its cure. We need none.
    project.add("fencelock --path ../clone --features tls");
    let panic = "Could not automatically determine the process-level CryptoProvider";
    run(&["serve"]).assert(101, panic);
    assert_works(&["install", "serve", &redis.url()]);
    run(&[&redis.url()]).assert(0, "outcome=\"acquired\"} 1\n");
}

/// The doctest of this example has only a stub of etcd-client, which needs `protoc` to build.
#[test]
fn the_example_of_a_write_condition_runs_with_etcd_client() {
    const MAIN: &str = r#"
        #[tokio::main]
        async fn main() -> Result<(), Box<dyn std::error::Error>> {
            let address = std::env::args().nth(1).unwrap();
            let backend = EtcdBackend::connect(format!("etcd://{address}/locks/")).await?;
            save(backend, Client::connect([address], None).await?).await
        }"#;
    if !EtcdServer::is_here() {
        return;
    }
    let project = Project::with_features("etcd");
    Output::of(project.cargo("add etcd-client")).assert(0, "Adding etcd-client");
    let heading = "## Write only while you hold the lock";
    let example = block("lock-etcd/src/guide.md", heading, "rust");
    let server = EtcdServer::start();
    let mut run = project.run(&format!("{example}{MAIN}"));
    run.args(["--", &format!("127.0.0.1:{}", server.port())]);
    Output::of(run).assert(0, "Running");
    let written = server.cli(&["get", "--print-value-only", "/reports/latest"]);
    assert_eq!(written.trim(), "42");
}

/// The newest driver brings aws-lc and our feature `tls` brings ring. The program chooses neither.
#[cfg(feature = "mongodb")]
#[test]
fn a_new_project_connects_to_mongodb_and_redis_over_tls() {
    use lock_testkit::server::MongodbServer;

    const PROGRAM: &str = r#"
        #[tokio::main]
        async fn main() -> Result<(), Box<dyn std::error::Error>> {
            for url in std::env::args().skip(1) {
                let store = fencelock::Connector::new(url).connect().await?;
                store.set_up().await?;
                store.locks().run("job", async |_| println!("locked")).await?;
            }
            Ok(())
        }"#;
    if !MongodbServer::is_here() {
        return;
    }
    let (authority, project) = (
        Authority::new(),
        Project::with_features("mongodb,redis,tls"),
    );
    let mongodb = MongodbServer::start_secure(&authority.localhost());
    let redis = RedisOptions::new().with_tls(authority.localhost()).start();
    let trusted = project.path.join("authority");
    fs::write(&trusted, authority.certificate()).unwrap();
    // First, because Cargo would trust no other CA than that of the test either.
    assert!(project.cargo("fetch").status().unwrap().success());
    let mut run = project.run(PROGRAM);
    run.args(["--offline", "--", &mongodb.url(), &redis.url()])
        .env("SSL_CERT_FILE", trusted);
    Output::of(run).assert(0, "locked\nlocked\n");
    let crates = fs::read_to_string(project.path.join("Cargo.lock")).unwrap();
    assert!(crates.contains("\"aws-lc-rs\"") && crates.contains("\"ring\""));
}
