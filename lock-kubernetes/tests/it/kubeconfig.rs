//! Tokens, empty fields and lists of kubeconfig files, as client-go accepts them.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use lock_core::{BackendErrorKind, DistributedLock};
use lock_kubernetes::KubernetesBackend;
use lock_testkit::server::Directory;
use serde_json::{Value, json};

use crate::common::*;

fn write_kubeconfig(path: &Path, namespace: &Namespace, user: Value) {
    let Namespace { server, name } = namespace;
    let text = fs::read_to_string(server.kubeconfig("admin", server.port(), name));
    let mut config: Value = text.unwrap().parse().unwrap();
    config["users"][0]["user"] = user;
    fs::write(path, config.to_string()).unwrap();
}

fn lazy_lock(url: &str) -> DistributedLock {
    patient(KubernetesBackend::builder(url).connect_lazy().unwrap()).lock("k")
}

#[tokio::test]
async fn a_token_file_may_end_with_a_newline() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let directory = Directory::new();
    let config = directory.path().join("config");
    let token = directory.path().join("token");
    let url = format!("kubernetes://?kubeconfig={}", config.display());
    for (user, text) in [
        (json!({"tokenFile": "token", "token": "admin"}), "wrong"),
        (
            json!({"tokenFile": "token", "exec": {"command": "false"}}),
            "admin",
        ),
        (json!({"tokenFile": "token"}), "admin\n"),
        (json!({"tokenFile": "token"}), "admin\r\n"),
    ] {
        write_kubeconfig(&config, &namespace, user);
        fs::write(&token, text).unwrap();
        let guard = lazy_lock(&url).try_acquire().await.unwrap();
        guard.release().await.unwrap();
    }
    fs::write(&token, "hunter2\nhunter2").unwrap();
    let error = KubernetesBackend::builder(url).connect().await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Permanent);
    let text = error.to_string();
    assert!(
        text.contains("tokenFile") && !text.contains("hunter2"),
        "{text}"
    );
}

#[tokio::test]
async fn an_empty_field_is_not_set_and_a_token_may_end_with_a_newline() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let directory = Directory::new();
    let config = directory.path().join("config");
    let url = format!("kubernetes://?kubeconfig={}", config.display());
    fs::write(directory.path().join("token"), "admin").unwrap();
    let mut failures = Vec::new();
    for user in [
        json!({"token": "admin\n"}),
        json!({"token": "", "tokenFile": "token"}),
        json!({"token": "admin", "tokenFile": ""}),
        json!({"token": "admin", "client-certificate": "", "client-key": ""}),
        json!({"token": "admin", "client-certificate-data": "", "client-key-data": ""}),
        json!({"token": "admin", "username": "", "password": "", "as": ""}),
    ] {
        write_kubeconfig(&config, &namespace, user.clone());
        let status = lazy_lock(&url).status().await;
        failures.extend(status.err().map(|error| format!("{user}: {error}")));
    }
    assert!(failures.is_empty(), "{failures:#?}");

    write_kubeconfig(&config, &namespace, json!({"token": "hunter2\nhunter2"}));
    let error = KubernetesBackend::builder(url).connect().await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Permanent);
    let text = error.to_string();
    assert!(
        text.contains("lines") && !text.contains("hunter2"),
        "{text}"
    );
}

/// What `kubectl config set-cluster` and `set-context` write into a new file.
const WITHOUT_CURRENT_CONTEXT: &str = r#"
apiVersion: v1
clusters:
- cluster:
    server: ""
  name: unused
contexts:
- context:
    cluster: ""
    user: ""
  name: unused
current-context: ""
kind: Config
preferences: {}
users: null
"#;

/// The test reruns itself in a child process, to set `KUBECONFIG`.
#[tokio::test]
async fn a_listed_file_may_be_missing_unless_it_was_in_use() {
    const IS_CHILD: &str = "FENCELOCK_TEST_KUBECONFIG_LIST";
    if env::var_os(IS_CHILD).is_some() {
        return remove_the_listed_files().await;
    }
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let directory = Directory::new();
    for (file, token) in [("first", "wrong"), ("second", "admin")] {
        write_kubeconfig(
            &directory.path().join(file),
            &namespace,
            json!({"token": token}),
        );
    }
    fs::write(directory.path().join("new"), WITHOUT_CURRENT_CONTEXT).unwrap();
    let output = Command::new(env::current_exe().unwrap())
        .arg("a_listed_file_may_be_missing_unless_it_was_in_use")
        .current_dir(directory.path())
        .env_clear()
        .env("HOME", directory.path())
        .envs([(IS_CHILD, "1"), ("KUBECONFIG", "missing:new:first::second")])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(!directory.path().join("second").exists());
}

async fn remove_the_listed_files() {
    // The first file wins. After each 401, the client reads the files again.
    let lock = lazy_lock("kubernetes://");
    let error = lock.status().await.unwrap_err().to_string();
    assert!(error.contains("401"), "{error}");

    fs::remove_file("first").unwrap();
    eventually("the client misses its file", async || {
        let error = lock.status().await.unwrap_err().to_string();
        error.contains("cannot read the kubeconfig file")
    })
    .await;
    lazy_lock("kubernetes://").status().await.unwrap();

    fs::remove_file("second").unwrap();
    fs::remove_file("new").unwrap();
    let error = lazy_lock("kubernetes://").status().await.unwrap_err();
    assert!(error.to_string().contains("KUBECONFIG"), "{error}");
}
