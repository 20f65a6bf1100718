//! Checks the connection, the namespace and each permission, for operators. It changes no Lease.

use std::sync::Arc;

use http::{Method, StatusCode};
use lock_core::backend::force::{Finding, Verdict};
use lock_core::backend::{BackendError, BackendErrorKind, LockKey};
use serde_json::json;

use crate::api::{Answer, Api, Call};
use crate::lease::{self, at, name_of};

pub(crate) async fn diagnose(api: &Arc<dyn Api>, key: &LockKey) -> Vec<Finding> {
    let mut findings = vec![Finding::passed("connection", "the API server responds")];
    let mut missing = Vec::new();
    for (verb, call) in calls(&name_of(key)) {
        let answer = match Arc::clone(api).ask(call).await {
            Ok(answer) => answer,
            Err(error) => return vec![not_connected(&error)],
        };
        if at(&answer.body, "/details/kind") == "namespaces" {
            let advice = "create the namespace, or name another one in the URL";
            let error = answer.into_error();
            findings.push(Finding::new("namespace", Verdict::Failed, error, advice));
            return findings;
        }
        if answer.status == StatusCode::FORBIDDEN {
            let message = at(&answer.body, "/message").as_str().unwrap_or_default();
            let refuses = |verb: &str| message.contains(&format!("cannot {verb} resource"));
            if refuses(verb) {
                missing.push(verb);
            } else if !refuses("create") {
                // Updating a missing Lease also needs `create`. Neither verb was denied, so the
                // rejection has another cause.
                let advice = "check the namespace's quota and the cluster's admission rules";
                let error = answer.into_error();
                findings.push(Finding::new("rights", Verdict::Failed, error, advice));
                return findings;
            }
        } else if !is_allowed(&answer) {
            return vec![not_connected(&answer.into_error())];
        }
    }
    findings.push(rights(&missing));
    findings
}

/// A request for each verb of the Role.
fn calls(name: &str) -> [(&'static str, Call); 5] {
    let lease = lease::empty(&json!({"name": name}));
    let dry = |method, path: &str| Call::with_lease(method, format!("{path}?dryRun=All"), &lease);
    let watch = format!("?watch=1&timeoutSeconds=1&fieldSelector=metadata.name%3D{name}");
    [
        ("get", Call::get(format!("/{name}"))),
        ("create", dry(Method::POST, "")),
        ("update", dry(Method::PUT, &format!("/{name}"))),
        ("watch", Call::get(watch)),
        ("list", Call::get("?limit=1".to_owned())),
    ]
}

/// The server checks the permission before it checks the Lease's existence and version.
fn is_allowed(answer: &Answer) -> bool {
    let reason = at(&answer.body, "/reason").as_str();
    answer.status.is_success()
        || matches!(
            reason,
            Some("NotFound" | "AlreadyExists" | "Conflict" | "Invalid")
        )
}

fn rights(missing: &[&str]) -> Finding {
    let (verdict, effect) = match missing {
        [] => {
            let text = "the user may get, create, update, watch and list Leases";
            return Finding::passed("rights", text);
        }
        ["list"] => (Verdict::Warning, "`fencelock list` fails"),
        ["watch"] => (Verdict::Warning, "waiters poll"),
        ["watch", "list"] => (Verdict::Warning, "waiters poll, and `fencelock list` fails"),
        _ => (
            Verdict::Failed,
            "the user can acquire only the locks whose Leases a Role lists in resourceNames",
        ),
    };
    let missing = missing.join(", ");
    let text = format!("the user may not {missing} Leases in this namespace, so {effect}");
    let advice = format!(
        "bind the user to a Role with these verbs for leases.coordination.k8s.io: {missing}"
    );
    Finding::new("rights", verdict, text, advice)
}

fn not_connected(error: &BackendError) -> Finding {
    let advice = match error.kind() {
        BackendErrorKind::Permanent | BackendErrorKind::Invalid => {
            "check the context and its credentials in the kubeconfig file, or the pod's service account"
        }
        _ => {
            "check that the API server runs, and that the kubeconfig file has its correct address \
             and certificate authority"
        }
    };
    Finding::new("connection", Verdict::Failed, error, advice)
}
