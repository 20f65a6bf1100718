//! The Role of the guide is enough, and a missing permission or namespace is named.

use std::assert_matches;
use std::sync::{Arc, Mutex};

use lock_core::backend::force::{Finding, Verdict};
use lock_core::{ForceRelease as _, LockBackend as _, LockError, LockKey, Locks};
use lock_kubernetes::KubernetesBackend;
use serde_json::json;

use crate::common::*;

/// Gives the user `app` the Role of the guide, without the verb `missing`.
async fn grant(namespace: &Namespace, missing: &str) {
    let guide = include_str!("../../src/guide.md");
    let role = guide.split("```yaml\n").nth(1).unwrap();
    let role = role.split("---").next().unwrap();
    let role = role.replace(&format!("\"{missing}\""), "\"patch\"");
    let (server, name) = (namespace.server, &namespace.name);
    let rbac = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{name}");
    server.admin("POST", &format!("{rbac}/roles"), &role);
    let binding = json!({
        "metadata": {"name": "app"},
        "roleRef": {"kind": "Role", "name": "fencelock"},
        "subjects": [{"kind": "User", "name": "app"}],
    });
    server.admin(
        "POST",
        &format!("{rbac}/rolebindings"),
        &binding.to_string(),
    );
    let leases = crate::server::leases(name);
    let probe = if missing == "get" {
        leases
    } else {
        leases + "/k"
    };
    let has_role = async || server.call("app", "GET", &probe, "").0 != 403;
    eventually("the server knows the Role", has_role).await;
}

#[tokio::test]
async fn the_role_of_the_guide_is_enough() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    grant(&namespace, "none").await;
    let lock = patient(namespace.backend("app")).lock("k");
    let guard = lock.try_acquire().await.unwrap();
    guard.extend(MINUTE).await.unwrap();
    assert_eq!(namespace.backend("app").list("", 9).await.unwrap().len(), 1);
    guard.release().await.unwrap();
}

#[tokio::test]
async fn the_first_attempt_names_a_missing_right() {
    for verb in ["get", "create", "update"] {
        let Some(namespace) = Namespace::new() else {
            return;
        };
        grant(&namespace, verb).await;
        let lock = patient(namespace.backend("app")).lock("k");
        let error = lock.try_acquire().await.unwrap_err();
        assert!(!error.is_retryable(), "{error}");
        let named = format!("cannot {verb} resource \"leases\"");
        assert!(error.to_string().contains(&named), "{error}");
    }
}

/// A backend on the client that the application has in `client` at the time of each request.
fn with_application_client(namespace: &Namespace, client: Arc<Mutex<kube::Client>>) -> Locks {
    let backend = KubernetesBackend::new(&namespace.name, client, |client, request| {
        let client = client.lock().unwrap().clone();
        async move { client.send(request.map(Into::into)).await }
    });
    patient(backend.unwrap())
}

async fn assert_names_missing_update(locks: &Locks) {
    let error = locks.lock("k").try_acquire().await.unwrap_err();
    assert!(!error.is_retryable(), "{error}");
    let named = "cannot update resource \"leases\"";
    assert!(error.to_string().contains(named), "{error}");
}

#[tokio::test]
async fn the_client_of_an_application_names_a_missing_update_for_an_existing_lease() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    grant(&namespace, "update").await;
    namespace.locks().run("k", async |_| ()).await.unwrap();
    let client = Arc::new(Mutex::new(namespace.kube_as("app")));
    assert_names_missing_update(&with_application_client(&namespace, client)).await;
}

#[tokio::test]
async fn the_client_of_an_application_names_a_revoked_update_after_one_unknown_outcome() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    grant(&namespace, "update").await;
    let client = Arc::new(Mutex::new(namespace.kube()));
    let locks = with_application_client(&namespace, Arc::clone(&client));
    locks.run("k", async |_| ()).await.unwrap();
    *client.lock().unwrap() = namespace.kube_as("app");
    let error = locks.lock("k").try_acquire().await.unwrap_err();
    assert_matches!(error, LockError::Unknown { .. });
    assert_names_missing_update(&locks).await;
}

#[tokio::test]
async fn a_waiter_without_the_right_to_watch_is_woken_to_poll() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    grant(&namespace, "watch").await;
    let wakeups = namespace.backend("app").wakeups().unwrap();
    let mut subscription = wakeups
        .subscribe(&LockKey::new("k").unwrap(), None)
        .await
        .unwrap();
    tokio::time::timeout(MINUTE, subscription.notified())
        .await
        .unwrap();
}

#[tokio::test]
async fn connecting_and_the_first_attempt_name_a_missing_namespace() {
    let Some(Namespace { server, .. }) = Namespace::new() else {
        return;
    };
    let builder = KubernetesBackend::builder(server.url("admin", server.port(), "nowhere"));
    let at_connect = builder.clone().connect().await.unwrap_err();
    let lock = patient(builder.connect_lazy().unwrap()).lock("k");
    let at_attempt = lock.try_acquire().await.unwrap_err();
    assert!(!at_attempt.is_retryable());
    for error in [at_connect.to_string(), at_attempt.to_string()] {
        assert!(
            error.contains("namespaces \"nowhere\" not found"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_wrong_token_is_refused_and_not_repeated() {
    let Some(Namespace { server, name }) = Namespace::new() else {
        return;
    };
    let builder = KubernetesBackend::builder(server.url("hunter2", server.port(), &name));
    let error = builder.connect().await.unwrap_err();
    assert_eq!(error.kind(), lock_core::BackendErrorKind::Permanent);
    let text = format!("{error} {error:?}");
    assert!(text.contains("401") && !text.contains("hunter2"), "{text}");
}

async fn last_finding(backend: KubernetesBackend) -> Finding {
    let findings = backend.diagnose(&LockKey::new("k").unwrap()).await;
    findings.last().unwrap().clone()
}

#[tokio::test]
async fn a_check_names_each_missing_right() {
    for (verb, verdict) in [
        ("none", Verdict::Passed),
        ("get", Verdict::Failed),
        ("create", Verdict::Failed),
        ("update", Verdict::Failed),
        ("watch", Verdict::Warning),
        ("list", Verdict::Warning),
    ] {
        let Some(namespace) = Namespace::new() else {
            return;
        };
        grant(&namespace, verb).await;
        // The responses differ once the Lease exists.
        for _ in 0..2 {
            let finding = last_finding(namespace.backend("app")).await;
            assert_eq!((finding.topic, finding.verdict), ("rights", verdict));
            let names_it = |advice: &String| advice.ends_with(verb);
            assert!(finding.advice.as_ref().is_none_or(names_it), "{finding:?}");
            let guard = namespace.locks().lock("k").try_acquire().await.unwrap();
            guard.release().await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_check_names_a_missing_namespace_and_wrong_credentials() {
    let Some(Namespace { server, .. }) = Namespace::new() else {
        return;
    };
    for (user, topic, advice) in [
        ("admin", "namespace", "create the namespace"),
        ("hunter2", "connection", "kubeconfig"),
    ] {
        let builder = KubernetesBackend::builder(server.url(user, server.port(), "nowhere"));
        let finding = last_finding(builder.connect_lazy().unwrap()).await;
        assert_eq!((finding.topic, finding.verdict), (topic, Verdict::Failed));
        assert!(finding.advice.unwrap().contains(advice));
    }
}
