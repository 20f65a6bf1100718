//! URLs and kubeconfig files.

use std::fs;

use lock_core::BackendErrorKind;
use lock_kubernetes::KubernetesBackend;
use lock_testkit::server::{Directory, Port};
use serde_json::json;

use crate::common::*;

#[test]
fn an_invalid_url_is_refused_and_not_repeated() {
    for url in [
        "kubernetes:hunter2",
        "https://hunter2",
        "kubernetes://user:hunter2@shop",
        "kubernetes://shop/hunter2",
        "kubernetes://Hunter2",
        "kubernetes://..%2Fhunter2",
        "kubernetes://shop?token=hunter2",
        "kubernetes://shop?context=",
        "kubernetes://shop?context=a&context=hunter2",
        "kubernetes://shop?margin=hunter2",
    ] {
        let error = KubernetesBackend::builder(url).connect_lazy().unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Invalid, "{url}");
        assert!(!error.to_string().contains("unter2"), "{error}");
    }
}

#[tokio::test]
async fn a_url_without_a_namespace_uses_that_of_its_context() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let server = namespace.server;
    let file = server.kubeconfig("admin", server.port(), &namespace.name);
    let connect = |context| {
        KubernetesBackend::builder(format!("kubernetes://?kubeconfig={file}&context={context}"))
            .connect()
    };
    let locks = patient(connect("test").await.unwrap());
    let _guard = locks.lock("k").try_acquire().await.unwrap();
    assert_ne!(namespace.lease("k")["spec"]["holderIdentity"], "");
    let error = connect("other").await.unwrap_err().to_string();
    assert!(error.contains("in the context other"), "{error}");
}

#[tokio::test]
async fn an_unusable_kubeconfig_file_is_refused_without_its_secrets() {
    let (directory, port) = (Directory::new(), Port::free());
    let config = |is_insecure: bool, user| {
        let server = format!("https://127.0.0.1:{}", port.number());
        let cluster = json!({"server": server, "insecure-skip-tls-verify": is_insecure});
        json!({
            "current-context": "c",
            "clusters": [{"name": "c", "cluster": cluster}],
            "users": [{"name": "c", "user": user}],
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
        })
        .to_string()
    };
    let plugin = json!({"exec": {"command": "sh", "args": ["-c", "echo hunter2; exit 1"]}});
    for (text, named) in [
        ("users: [token: hunter2\n- ]]".to_owned(), "cannot read"),
        ("users: hunter2".to_owned(), "cannot read"),
        (
            "users:\n- name: c\n  user:\n\ttoken: hunter2\n".to_owned(),
            "YAML at line 4",
        ),
        (config(true, json!({"token": "hunter2"})), "insecure-skip"),
        (config(false, plugin), "cannot log in"),
    ] {
        let file = directory.path().join("config");
        fs::write(&file, text).unwrap();
        let url = format!("kubernetes://?kubeconfig={}", file.display());
        let error = KubernetesBackend::builder(url).connect().await.unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Permanent);
        let text = format!("{error} {error:?}");
        assert!(text.contains(named) && !text.contains("hunter2"), "{text}");
    }
}

#[test]
fn no_error_of_a_damaged_url_has_its_secret() {
    let valid = "kubernetes://shop?margin=5s&context=hunter2&kubeconfig=config";
    for url in lock_testkit::seeded_mutations(valid) {
        let error = KubernetesBackend::builder(&url).connect_lazy().err();
        assert!(!format!("{error:?}").contains("hunter2"), "{url:?}");
    }
}

#[tokio::test]
async fn a_closed_port_is_named_and_retryable() {
    let (directory, closed) = (Directory::new(), Port::free());
    let address = format!("127.0.0.1:{}", closed.number());
    let config = json!({
        "current-context": "c",
        "clusters": [{"name": "c", "cluster": {"server": format!("http://{address}")}}],
        "users": [{"name": "c", "user": {"token": "hunter2"}}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
    });
    let file = directory.path().join("config");
    fs::write(&file, config.to_string()).unwrap();
    let url = format!("kubernetes://?kubeconfig={}", file.display());
    let lock = patient(KubernetesBackend::builder(url).connect_lazy().unwrap()).lock("k");
    let error = lock.try_acquire().await.unwrap_err();
    let text = format!("{error} {error:?}");
    assert!(
        text.contains(&address) && text.contains("refused"),
        "{text}"
    );
    assert!(error.is_retryable() && !text.contains("hunter2"), "{text}");
}
