//! URLs in the forms that other clients and hosted services print.

use lock_mysql::MysqlBackend;

use crate::support::SHARED;

const CONNECTS: &str = "";

/// The test server has no certificate that a client trusts, so this shows that TLS was required.
const NEEDS_TLS: &str = "TLS";

/// `@` stands for the user, the password and the server. The second text is a part of the error.
const URLS: &[(&str, &str)] = &[
    // sqlx and diesel
    ("mysql://@/shop", CONNECTS),
    (
        "mariadb://@/shop?statement-cache-capacity=100&charset=utf8mb4",
        CONNECTS,
    ),
    ("mysql://@/shop?ssl_mode=disabled", CONNECTS),
    ("mysql://@/shop?ssl_mode=verify_identity", NEEDS_TLS),
    (
        "mysql://app:secret@localhost/shop?unix_socket=SOCKET",
        CONNECTS,
    ),
    // mysql_async
    (
        "mysql://@/shop?pool_min=0&pool_max=10&prefer_socket=false",
        CONNECTS,
    ),
    ("mysql://@/shop?require_ssl=true", NEEDS_TLS),
    (
        "mysql://@/shop?require_ssl=true&verify_ca=false",
        "verify_ca",
    ),
    // Rails
    (
        "mysql2://@/shop?reconnect=true&encoding=utf8mb4&pool=5",
        CONNECTS,
    ),
    ("trilogy://@/shop?timeout=5000", CONNECTS),
    // Prisma
    (
        "mysql://@/shop?connection_limit=5&pool_timeout=2&socket_timeout=3",
        CONNECTS,
    ),
    ("mysql://@/shop?sslaccept=strict", NEEDS_TLS),
    ("mysql://@/shop?sslaccept=accept_invalid_certs", "sslaccept"),
    ("mysql://@/shop?sslidentity=client.p12", "sslidentity"),
    ("mysql://@/shop?sslcert=server-ca.pem", "write ssl-ca"),
    // JDBC
    (
        "jdbc:mysql://HOST/shop?user=app&password=secret&serverTimezone=UTC",
        CONNECTS,
    ),
    (
        "jdbc:mariadb://@/shop?useSSL=false&allowPublicKeyRetrieval=true",
        CONNECTS,
    ),
    ("jdbc:mysql://@/shop?sslMode=VERIFY_IDENTITY", NEEDS_TLS),
    ("jdbc:mysql://@/shop?useSSL=true&requireSSL=true", NEEDS_TLS),
    ("jdbc:mariadb://@/shop?sslMode=verify-full", NEEDS_TLS),
    ("jdbc:mariadb://@/shop?sslMode=trust", "ssl-mode must be"),
    (
        "jdbc:mysql://@/shop?useSSL=false&requireSSL=true",
        NEEDS_TLS,
    ),
    (
        "jdbc:mysql://@/shop?trustCertificateKeyStoreUrl=file",
        "trustCertificateKeyStoreUrl",
    ),
    // SQLAlchemy
    ("mysql+pymysql://@/shop?charset=utf8mb4", CONNECTS),
    (
        "mysql+pymysql://@/shop?ssl_verify_cert=true&ssl_verify_identity=true",
        NEEDS_TLS,
    ),
    // Hosted services, and the parameters of Go
    ("mysql://@/shop?ssl-mode=REQUIRED", NEEDS_TLS),
    (
        r#"mysql://@/shop?ssl={"rejectUnauthorized":true}"#,
        NEEDS_TLS,
    ),
    ("mysql://@/shop?tls=true&interpolateParams=true", NEEDS_TLS),
    ("mysql://@/shop?tls=skip-verify", "parameter tls"),
    ("mysql://@/shop?parseTime=true&loc=UTC", CONNECTS),
    // Mistakes
    ("mysql://@", "the database is missing"),
    ("mysql://@/", "the database is missing"),
    ("mysql://@,replica:3306/shop", "several hosts"),
    (
        "mysql://app:secret@tcp(db:3306)/shop",
        "the host or the port",
    ),
    ("mysql://@/shop?tabel=locks", "tabel"),
];

#[tokio::test]
async fn each_url_connects_or_its_error_names_what_is_wrong() {
    let host = format!("127.0.0.1:{}", SHARED.port());
    for (form, expected) in URLS {
        let url = form
            .replace("://@", "://app:secret@HOST")
            .replace("HOST", &host);
        let url = url.replace("SOCKET", SHARED.socket().to_str().unwrap());
        match MysqlBackend::connect(url).await {
            Ok(_) => assert_eq!(*expected, CONNECTS, "{form}"),
            Err(error) => {
                let text = error.to_string();
                let is_named = text.to_lowercase().contains(&expected.to_lowercase());
                assert!(*expected != CONNECTS && is_named, "{form}: {text}");
                assert!(!text.contains("secret"), "{text}");
            }
        }
    }
}
