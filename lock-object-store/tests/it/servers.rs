//! What the conformance suite does not test on real servers.

use lock_core::backend::force::Finding;
use lock_core::backend::force::Verdict::{self, Failed, Passed, Warning};
use lock_core::{BackendErrorKind, ForceRelease as _, LockKey};
use lock_object_store::ObjectStoreBackend;
use lock_testkit::wrong_clocks;

use crate::server::{KEYS, Kind, SAS, new_folder};
use crate::{connect, patient};

/// `None` if the test is skipped.
fn new_url(kind: Kind) -> Option<String> {
    let server = kind.is_here().then(|| kind.shared())?;
    Some(server.url(server.port(), &(new_folder() + "/a%20b")))
}

#[tokio::test]
async fn clients_with_wrong_clocks_never_overlap() {
    let Some(url) = new_url(Kind::Minio) else {
        return;
    };
    let client = async |clock| connect(&url).await.unwrap().with_wall_clock(clock);
    Box::pin(wrong_clocks::clients_with_wrong_clocks_never_overlap(
        client,
    ))
    .await;
}

#[tokio::test]
async fn a_list_has_the_held_locks_of_its_folder() {
    for kind in [Kind::Minio, Kind::Azurite] {
        let Some(url) = new_url(kind) else { return };
        let locks = patient(connect(&url).await.unwrap());
        let inner = patient(connect(&url.replace('?', "/inner?")).await.unwrap());
        let _inner = inner.lock("job:0").try_acquire().await.unwrap();
        let take = async |name| locks.lock(name).try_acquire().await.unwrap();
        let _held = (take("job:../1").await, take("other").await);
        take("job:2").await.release().await.unwrap();
        let held = connect(&url).await.unwrap().list("job:", 9).await.unwrap();
        let keys: Vec<_> = held.iter().map(|(key, _)| key.as_str()).collect();
        assert_eq!(keys, ["job:../1"]);
    }
}

#[tokio::test]
async fn connecting_names_a_missing_bucket_and_wrong_keys() {
    for kind in [Kind::Minio, Kind::Azurite] {
        let Some(url) = new_url(kind) else { return };
        let missing = connect(&url.replace("//locks", "//nowhere")).await;
        let wrong = [
            ("AWS_SECRET_ACCESS_KEY", "aHVudGVy"),
            ("AZURE_STORAGE_KEY", "aHVudGVy"),
        ];
        let builder =
            ObjectStoreBackend::builder(url).with_variables(KEYS.into_iter().chain(wrong));
        for (error, named) in [
            (missing.unwrap_err(), "create the bucket"),
            (builder.connect().await.unwrap_err(), "403 Forbidden"),
        ] {
            assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
            assert!(error.to_string().contains(named), "{error}");
        }
    }
}

#[tokio::test]
async fn azure_takes_a_connection_string_or_a_signature() {
    let Some(url) = new_url(Kind::Azurite) else {
        return;
    };
    let endpoint = url.split_once("?endpoint=").unwrap().1;
    let text = format!("AccountName=test;AccountKey=ZHVtbXk=;BlobEndpoint={endpoint};");
    let signed = format!("BlobEndpoint={endpoint}/;SharedAccessSignature={SAS}");
    for (url, variable) in [
        (
            url.split_once('?').unwrap().0.to_owned(),
            ("AZURE_STORAGE_CONNECTION_STRING", &*signed),
        ),
        (url.clone(), ("AZURE_STORAGE_CONNECTION_STRING", &*text)),
        (
            url.clone() + "&account=test",
            ("AZURE_STORAGE_SAS_TOKEN", SAS),
        ),
    ] {
        // A client that overlooked the variable would ask this server for a token.
        let no_identity = ("IDENTITY_ENDPOINT", endpoint);
        let builder = ObjectStoreBackend::builder(url).with_variables([variable, no_identity]);
        let locks = patient(builder.connect().await.unwrap());
        locks
            .lock("k")
            .try_acquire()
            .await
            .unwrap()
            .release()
            .await
            .unwrap();
    }
}

async fn diagnose(url: &str, keys: &[(&str, &str)]) -> Vec<(&'static str, Verdict, String)> {
    let variables = KEYS.iter().chain(keys).copied();
    let builder = ObjectStoreBackend::builder(url).with_variables(variables);
    let key = LockKey::new("k").unwrap();
    let findings = builder.connect_lazy().unwrap().diagnose(&key).await;
    let parts = |it: Finding| (it.topic, it.verdict, it.advice.unwrap_or_default());
    findings.into_iter().map(parts).collect()
}

#[tokio::test]
async fn each_client_finds_the_fault_of_minio_with_the_same_probe() {
    for (kind, conditions) in [(Kind::Minio, Warning), (Kind::Azurite, Passed)] {
        let Some(url) = new_url(kind) else { return };
        for _ in 0..2 {
            let findings = diagnose(&url, &[]).await;
            let verdicts: Vec<_> = findings.iter().map(|it| (it.0, it.1)).collect();
            let expected = [
                ("connection", Passed),
                ("tls", Passed),
                ("conditions", conditions),
                ("rights", Passed),
            ];
            assert_eq!(verdicts, expected, "{findings:?}");
        }
    }
}

#[tokio::test]
async fn the_advice_for_wrong_keys_names_the_variables() {
    let Some(url) = new_url(Kind::Minio) else {
        return;
    };
    let findings = diagnose(&url, &[("AWS_SECRET_ACCESS_KEY", "aHVudGVy")]).await;
    let [("connection", Failed, advice)] = &findings[..] else {
        panic!("{findings:?}");
    };
    assert!(advice.contains("variables"), "{advice}");
}
