//! Each `ssl-mode`, with a certificate that names another host.

use lock_mysql::MysqlBackend;
use lock_testkit::server::{Authority, Directory, MysqlServer};

#[tokio::test]
async fn each_mode_checks_what_the_guide_says() {
    let (directory, authority) = (Directory::new(), Authority::new());
    let file = |parameter: &str, name, content: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, content).unwrap();
        format!("{parameter}={}", path.display())
    };
    let identity = authority.elsewhere();
    let ca = file("ssl-ca", "ca", &authority.certificate());
    let other = file("ssl-ca", "other", &Authority::new().certificate());
    let (cert, key) = (
        file("ssl-cert", "cert", identity.certificate()),
        file("ssl-key", "key", identity.key()),
    );
    let server = MysqlServer::start_with(&[
        &format!("--{ca}"),
        &format!("--{cert}"),
        &format!("--{key}"),
    ]);
    let both = format!("{cert}&{key}");
    for (demand, mode, files, works) in [
        ("SSL", "disabled", "", false),
        ("SSL", "preferred", "", true),
        ("SSL", "preferred", &other, false),
        ("SSL", "required", "", false),
        ("SSL", "required", &ca, true),
        ("SSL", "VERIFY_CA", &other, false),
        ("SSL", "verify_identity", &ca, false),
        ("X509", "preferred", "", false),
        ("X509", "preferred", &both, true),
    ] {
        server.sql(&format!("ALTER USER app REQUIRE {demand}"));
        let url = format!("{}?ssl-mode={mode}&{files}", server.url());
        let connected = MysqlBackend::connect(&url).await;
        assert_eq!(connected.is_ok(), works, "{url}: {connected:?}");
    }
}
