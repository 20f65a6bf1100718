//! Applications that have clients of their own, which Cargo builds with our features too.

use std::fs;

use lock_testkit::server::{Authority, RedisOptions};

use crate::output::Output;
use crate::project::Project;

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
