//! The kubeconfig file and the files that it names: endless ones, and pipes.

use std::fs::{self, File};
use std::process::Command;
use std::thread;

use lock_core::BackendErrorKind;
use lock_kubernetes::KubernetesBackend;
use lock_testkit::server::{Directory, Port};
use serde_json::json;

use crate::common::*;

#[tokio::test]
async fn a_huge_or_endless_file_is_rejected() {
    let (directory, port) = (Directory::new(), Port::free());
    let path = |name| directory.path().join(name).display().to_string();
    File::create(path("huge"))
        .unwrap()
        .set_len(65 << 20)
        .unwrap();
    // The finite file comes first, so that a client without a limit fails before it fills memory.
    for file in [path("huge"), "/dev/zero".to_owned()] {
        let mut configs = vec![("the kubeconfig file", file.clone())];
        for field in [
            "certificate-authority",
            "client-certificate",
            "client-key",
            "tokenFile",
        ] {
            // The cluster and the user each ignore the fields of the other.
            let server = format!("https://127.0.0.1:{}", port.number());
            let config = json!({
                "current-context": "c",
                "clusters": [{"name": "c", "cluster": {"server": server, field: file}}],
                "users": [{"name": "c", "user": {field: file}}],
                "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
            });
            fs::write(path(field), config.to_string()).unwrap();
            configs.push((field, path(field)));
        }
        for (named, config) in configs {
            let builder = KubernetesBackend::builder(format!("kubernetes://?kubeconfig={config}"));
            let error = builder.connect().await.unwrap_err();
            let limit = if named == "tokenFile" { 4 } else { 64 };
            let expected = format!("cannot read {named}: it is larger than {limit} MiB");
            assert!(error.to_string().contains(&expected), "{error}");
            assert_eq!(error.kind(), BackendErrorKind::Permanent);
        }
    }
}

#[tokio::test]
async fn the_kubeconfig_file_may_be_a_pipe() {
    let Some(Namespace { server, name }) = Namespace::new() else {
        return;
    };
    let config = fs::read(server.kubeconfig("admin", server.port(), &name)).unwrap();
    let directory = Directory::new();
    let pipe = directory.path().join("pipe");
    assert!(
        Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .unwrap()
            .success()
    );
    let url = format!("kubernetes://?kubeconfig={}", pipe.display());
    thread::spawn(move || fs::write(pipe, config));
    KubernetesBackend::builder(url).connect().await.unwrap();
}

/// The test reruns itself in a child process, to set `NO_PROXY`.
#[tokio::test]
async fn an_invalid_no_proxy_is_named_as_the_cause() {
    const CONFIG: &str = "FENCELOCK_TEST_KUBECONFIG";
    if let Ok(file) = std::env::var(CONFIG) {
        let builder = KubernetesBackend::builder(format!("kubernetes://?kubeconfig={file}"));
        let error = builder.connect().await.unwrap_err();
        return assert!(error.to_string().contains("invalid NO_PROXY"), "{error}");
    }
    let directory = Directory::new();
    let port = Port::free();
    let address = format!("http://127.0.0.1:{}", port.number());
    let config = json!({
        "current-context": "c",
        "clusters": [{"name": "c", "cluster": {"server": address, "proxy-url": address}}],
        "users": [{"name": "c", "user": {}}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
    });
    let file = directory.path().join("config");
    fs::write(&file, config.to_string()).unwrap();
    let output = Command::new(std::env::current_exe().unwrap())
        .arg("an_invalid_no_proxy_is_named_as_the_cause")
        .env(CONFIG, file)
        .env("NO_PROXY", "api.test,")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains(" 1 passed"), "{text}");
}
