//! URLs are checked before anything is sent.

use lock_core::{BackendError, BackendErrorKind, LockBackend as _};
use lock_mongodb::MongodbBackend;

fn address(url: &str) -> Result<String, BackendError> {
    let backend = MongodbBackend::builder(url).connect_lazy()?;
    assert!(!format!("{backend:?}").contains("secret"));
    Ok(backend.address().unwrap())
}

#[test]
fn the_urls_of_applications_name_hosts_a_database_and_a_collection() {
    for (url, expected) in [
        ("mongodb://localhost", "localhost:27017/fencelock.fencelock"),
        (
            "mongodb://localhost:1?collection=locks",
            "localhost:1/fencelock.locks",
        ),
        (
            "mongodb://u:secret@a:1,b:2/shop?tls=true&replicaSet=s",
            "a:1,b:2/shop.fencelock",
        ),
        (
            "mongodb://[::1]:1/shop?w=0&socketTimeoutMS=5&minPoolSize=100\
             &compressors=zlib&zlibCompressionLevel=1&timeoutMS=5",
            "[::1]:1/shop.fencelock",
        ),
        (
            "mongodb+srv://u:secret@cluster.example.net/?retryWrites=true&w=majority&appName=a",
            "cluster.example.net/fencelock.fencelock",
        ),
    ] {
        assert_eq!(address(url).unwrap(), format!("mongodb://{expected}"));
    }
}

#[test]
fn an_invalid_url_gets_advice_and_no_part_of_it_is_repeated() {
    for (url, advice) in [
        ("mongodb://", "write mongodb://"),
        ("mongodb://u:secret/x@h/shop", "%2F"),
        ("mongodb://u:secret%pü@h/shop", "%25"),
        ("mongodb://u:secret", "write mongodb://"),
        ("mongodb+srv://a.example.net:1/shop", "no port"),
        ("mongodb://h/shop?w=1&secret=1", "option number 2"),
        ("mongodb://h/shop?tls=secret", "option number 1"),
        ("mongodb://h/shop?tls=true&ssl=false", "contradict"),
        ("mongodb://h/shop?collection=$secret", "ASCII letters"),
        ("mongodb://h/shop?collection=", "ASCII letters"),
        ("mongodb://h/local", "cannot keep locks"),
        ("mongodb://u:secret@h/admin", "authSource=admin"),
        ("mongodb://h/shop?tlsInsecure=true", "tlsCAFile"),
        (
            "mongodb://h/shop?tlsAllowInvalidCertificates=true",
            "tlsCAFile",
        ),
    ] {
        let error = address(url).unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Invalid, "{url}");
        let text = format!("{error:?}");
        assert!(
            text.contains(advice) && !text.contains("secret"),
            "{url}: {text}"
        );
    }
}

#[tokio::test]
async fn a_huge_file_for_tls_is_refused() {
    let directory = lock_testkit::server::Directory::new();
    let path = directory.path().join("huge");
    std::fs::write(&path, vec![0; 5 << 20]).unwrap();
    for option in ["tlsCAFile", "tlsCertificateKeyFile"] {
        let url = format!("mongodb://127.0.0.1:1/shop?{option}={}", path.display());
        let error = MongodbBackend::connect(url).await.unwrap_err().to_string();
        assert!(error.contains(option) && error.contains("4 MiB"), "{error}");
    }
}

#[test]
fn no_error_of_a_damaged_url_has_its_password() {
    let valid = "mongodb://app:hunter2@127.0.0.1:1,[::1]:2/shop?tls=true&collection=locks";
    // Without TLS, each damaged host would print a warning.
    let has_tls = |url: &String| url.contains("?tls=true&");
    for url in lock_testkit::seeded_mutations(valid).filter(has_tls) {
        let error = MongodbBackend::builder(&url).connect_lazy().err();
        assert!(!format!("{error:?}").contains("hunter2"), "{url:?}");
    }
}

#[test]
fn no_option_in_any_order_turns_tls_or_its_verification_off() {
    for demand in ["tls=true", "ssl=true", "tlsCAFile=ca", "tlsInsecure=false"] {
        for other in ["tls=false", "SSL=false", "tlsAllowInvalidCertificates=true"] {
            for query in [format!("{demand}&{other}"), format!("{other}&{demand}")] {
                let error = address(&format!("mongodb://h/shop?{query}")).expect_err(&query);
                assert_eq!(error.kind(), BackendErrorKind::Invalid, "{query}");
            }
        }
    }
}
