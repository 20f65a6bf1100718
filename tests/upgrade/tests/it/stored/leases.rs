//! Record format 1 in the Leases of a fake API server.

use std::sync::{Arc, Mutex};

use fencelock::KubernetesBackend;
use http::{Request, Response};
use serde_json::{Value, json};

use super::record::{HASHED_NAMES, assert_fields, assert_written, held};
use super::{RELEASED, TOKEN, assert_held, attempt, release};

/// The only Lease of the server.
type Lease = Arc<Mutex<Value>>;

fn answer(lease: &mut Value, request: &Request<Vec<u8>>) -> Response<String> {
    let name = lease["metadata"]["name"].as_str().unwrap();
    let path = format!("/apis/coordination.k8s.io/v1/namespaces/shop/leases/{name}");
    if request.uri().path() != path {
        let body = json!({"reason": "NotFound"}).to_string();
        return Response::builder().status(404).body(body).unwrap();
    }
    if request.method() == "PUT" {
        *lease = serde_json::from_slice(request.body()).unwrap();
    }
    Response::new(lease.to_string())
}

fn serve(lease: Value) -> (Lease, KubernetesBackend) {
    let lease = Lease::new(Mutex::new(lease));
    let send = |lease: Lease, request| async move {
        Ok::<_, !>(answer(&mut lease.lock().unwrap(), &request))
    };
    let backend = KubernetesBackend::new("shop", Arc::clone(&lease), send).unwrap();
    (lease, backend.without_wakeups())
}

fn released_lease(name: &str, record: &Value) -> Value {
    let spec = r#"["released-1_9000000000000000","2023-11-14T22:13:20.000000Z",601]"#;
    json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {
            "name": name, "resourceVersion": "7", "labels": {"fencelock": "lock"},
            "annotations": {"fencelock-record": record.to_string(), "fencelock-spec": spec},
        },
        "spec": {
            "holderIdentity": "released-1_9000000000000000",
            "acquireTime": "2023-11-14T22:13:20.000000Z", "leaseTransitions": 0,
            "renewTime": "2023-11-14T22:13:20.000000Z", "leaseDurationSeconds": 601,
        },
    })
}

#[tokio::test]
async fn a_lease_of_a_released_process_is_busy_and_passes_on_its_fencing_token() {
    for (key, name) in HASHED_NAMES.into_iter().chain([("a-1.b", "a-1.b")]) {
        let (_, backend) = serve(released_lease(name, &held(key, RELEASED)));
        assert_held(&backend, key, TOKEN).await;
        release(&backend, key, RELEASED).await;
        assert_eq!(attempt(&backend, key, 1).await, Some(TOKEN + 1));
    }
}

#[tokio::test]
async fn todays_lease_has_the_released_label_annotations_and_spec() {
    let (lease, backend) = serve(json!({"metadata": {"name": "k", "resourceVersion": "7"}}));
    let token = attempt(&backend, "k", 1).await.unwrap();
    let lease = lease.lock().unwrap();
    let (metadata, spec) = (&lease["metadata"], &lease["spec"]);
    let identity = format!("today 1_{token}");
    assert_fields(
        spec,
        &json!({"holderIdentity": identity, "leaseDurationSeconds": 601}),
    );
    assert_eq!(metadata["labels"]["fencelock"], "lock");
    let summary = json!([identity, spec["renewTime"].as_str().unwrap(), 601]).to_string();
    assert_eq!(metadata["annotations"]["fencelock-spec"], summary);
    let record = metadata["annotations"]["fencelock-record"].as_str();
    assert_written(&record.unwrap().parse().unwrap(), "k", token, 1);
}

#[cfg(feature = "calendar")]
#[tokio::test]
async fn a_job_that_is_done_stays_done() {
    use super::jobs::{DONE_KEY, DONE_OWNER, assert_done};

    let name = "job--fencelock-done1-54b9e35aadbbfc7e9787a095b32c24852e39acb2";
    let (_, backend) = serve(released_lease(name, &held(DONE_KEY, DONE_OWNER)));
    assert_done(&fencelock::Locks::new(backend)).await;
}
