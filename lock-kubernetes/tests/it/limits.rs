//! Locks under a quota of Leases, a Role for one Lease, and API priority and fairness.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use http_body_util::Full;
use lock_core::{FencingToken, LockBackend as _, LockKey};
use lock_kubernetes::KubernetesBackend;
use serde_json::json;
use tokio::time::sleep;

use crate::common::*;
use crate::server::leases;

/// `user` connects, and takes the lock `k`, which has a Lease. Returns its token.
async fn works_without_the_clock(namespace: &Namespace, user: &str) -> FencingToken {
    let Namespace { server, name } = namespace;
    let builder = KubernetesBackend::builder(server.url(user, server.port(), name));
    let lock = patient(builder.connect().await.unwrap()).lock("k");
    lock.status().await.unwrap();
    let guard = lock.with_wait(MINUTE).acquire().await.unwrap();
    guard.extend(SECOND).await.unwrap();
    let token = guard.fencing_token().unwrap();
    guard.release().await.unwrap();
    token
}

async fn with_a_dead_holder() -> Option<Namespace> {
    let namespace = Namespace::new()?;
    let (key, owner) = (
        LockKey::new("k").unwrap(),
        lock_core::Owner::fresh(None).unwrap(),
    );
    let request = lock_core::AcquireRequest::new(&key, &owner, 3 * SECOND);
    namespace
        .backend("admin")
        .try_acquire(request)
        .await
        .unwrap();
    Some(namespace)
}

#[tokio::test]
async fn a_lock_that_has_a_lease_works_under_a_full_quota() {
    let Some(namespace) = with_a_dead_holder().await else {
        return;
    };
    let Namespace { server, name } = &namespace;
    let quotas = format!("/api/v1/namespaces/{name}/resourcequotas");
    let one = json!({"count/leases.coordination.k8s.io": "1"});
    let quota = json!({"metadata": {"name": "full"}, "spec": {"hard": one}});
    server.admin("POST", &quotas, &quota.to_string());
    // No controller counts the Leases here.
    let status = json!({"status": {"hard": one, "used": one}});
    server.admin(
        "PATCH",
        &format!("{quotas}/full/status"),
        &status.to_string(),
    );
    let is_refused = async || {
        let (path, lease) = (
            leases(name) + "?dryRun=All",
            r#"{"metadata": {"name": "new"}}"#,
        );
        server.call("admin", "POST", &path, lease).0 == 403
    };
    eventually("the server knows the quota", is_refused).await;

    works_without_the_clock(&namespace, "admin").await;
    let error = namespace
        .locks()
        .lock("new")
        .try_acquire()
        .await
        .unwrap_err();
    assert!(error.to_string().contains("exceeded quota"), "{error}");
}

#[tokio::test]
async fn a_role_for_one_existing_lease_is_enough() {
    let Some(namespace) = Namespace::new() else {
        return;
    };
    let Namespace { server, name } = &namespace;
    let rbac = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{name}");
    let role = json!({"metadata": {"name": "one"}, "rules": [{
        "apiGroups": ["coordination.k8s.io"], "resources": ["leases"],
        "resourceNames": ["k"], "verbs": ["get", "update", "watch"],
    }]});
    let binding = json!({
        "metadata": {"name": "one"},
        "roleRef": {"kind": "Role", "name": "one"},
        "subjects": [{"kind": "User", "name": "app"}],
    });
    server.admin("POST", &format!("{rbac}/roles"), &role.to_string());
    server.admin(
        "POST",
        &format!("{rbac}/rolebindings"),
        &binding.to_string(),
    );
    let make_lease = || server.admin("POST", &leases(name), r#"{"metadata": {"name": "k"}}"#);
    make_lease();
    let has_role = async || server.call("app", "GET", &(leases(name) + "/k"), "").0 == 200;
    eventually("the server knows the Role", has_role).await;
    let first = works_without_the_clock(&namespace, "app").await;
    // The chart is installed again.
    server.admin("DELETE", &leases(name), "");
    make_lease();
    assert!(works_without_the_clock(&namespace, "app").await > first);
}

#[tokio::test(start_paused = true)]
async fn a_refused_request_is_not_repeated_before_its_retry_after() {
    let sent = Arc::new(AtomicU32::new(0));
    let refuse = |sent: Arc<AtomicU32>, _| async move {
        sent.fetch_add(1, Ordering::Relaxed);
        let response = http::Response::builder()
            .status(429)
            .header("Retry-After", "5");
        Ok::<_, !>(response.body(Full::<Bytes>::default()).unwrap())
    };
    let backend = KubernetesBackend::new("shop", Arc::clone(&sent), refuse).unwrap();
    for _ in 0..120 {
        let error = backend
            .inspect(&LockKey::new("k").unwrap())
            .await
            .unwrap_err();
        assert!(error.to_string().contains("429"), "{error}");
        sleep(SECOND / 10).await;
    }
    assert_eq!(sent.load(Ordering::Relaxed), 3);
}

/// That client may have sent the write before, and have got 503 from a gateway.
#[tokio::test(start_paused = true)]
async fn a_refused_write_of_the_applications_client_is_unknown() {
    let serve = |(), request: http::Request<Vec<u8>>| async move {
        let is_dry_run = request.uri().query() == Some("dryRun=All");
        let is_write = request.method() != "GET" && !is_dry_run;
        let status = if is_write { 403 } else { 200 };
        let lease = Full::<Bytes>::from(r#"{"metadata": {"resourceVersion": "1"}}"#);
        http::Response::builder().status(status).body(lease)
    };
    let locks = patient(KubernetesBackend::new("shop", (), serve).unwrap());
    let error = locks.lock("k").try_acquire().await.unwrap_err();
    assert_matches!(error, lock_core::LockError::Unknown { .. });
}
