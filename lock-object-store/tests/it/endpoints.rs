//! Environment variables that would move the locks away from the place that the URL names.

use std::env;
use std::process::Command;

use lock_core::{BackendError, BackendErrorKind};
use lock_object_store::ObjectStoreBackend;
use lock_testkit::server::Port;

use crate::mock::{self, check_conditions};
use crate::server::KEYS;

const IS_CHILD: &str = "FENCELOCK_TEST_BEHIND_PROXY";

/// Reruns `test` in a process that sends all requests to a mock proxy, and none to the host
/// of its endpoint. Returns `true` in that process.
async fn is_behind_proxy(test: &str) -> bool {
    if env::var_os(IS_CHILD).is_some() {
        let closed = Port::free();
        let url = format!("s3://locks?endpoint=http://127.0.0.1:{}", closed.number());
        connect(&url, &[]).await.expect("the proxy responds");
        return true;
    }
    let (proxy, received) = mock::start(check_conditions).await;
    let mut child = Command::new(env::current_exe().unwrap());
    child
        .args(["--exact", &format!("endpoints::{test}")])
        .env_clear();
    child
        .env(IS_CHILD, "1")
        .env("ALL_PROXY", &proxy)
        .env("AZURITE_BLOB_STORAGE_URL", &proxy);
    let output = tokio::task::spawn_blocking(move || child.output());
    let output = output.await.unwrap().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stdout)
    );
    assert_ne!(*received.lock().unwrap(), "");
    false
}

async fn connect(url: &str, variables: &[(&str, &str)]) -> Result<(), BackendError> {
    let variables = KEYS.iter().chain(variables).copied();
    let builder = ObjectStoreBackend::builder(url).with_variables(variables);
    builder.connect().await.map(drop)
}

async fn assert_rejected(url: &str, variables: &[(&str, &str)], cause: &str) {
    let Err(error) = connect(url, variables).await else {
        panic!("{url} connects with {variables:?}");
    };
    assert_eq!(error.kind(), BackendErrorKind::Invalid, "{error}");
    let text = error.to_string();
    assert!(text.contains(cause) && !text.contains("hunter2"), "{text}");
}

#[tokio::test]
async fn a_variable_cannot_replace_the_account() {
    if !is_behind_proxy("a_variable_cannot_replace_the_account").await {
        return;
    }
    let url = "az://data/locks?account=shop";
    let local = env::var("ALL_PROXY").unwrap();
    for endpoint in [
        "http://SHOP.blob.core.windows.net/",
        "http://shop.privatelink.blob.core.windows.net",
        "http://shop-microsoftrouting.blob.core.windows.net",
        "http://files.blob.example.test",
        "http://gateway.test/azure",
        &local,
        &format!("{local}/shop"),
        &format!("{local}/azure"),
        &format!("{local}/azure;AccountName=shop"),
    ] {
        let text = format!("BlobEndpoint={endpoint};SharedAccessSignature=sig=hunter2");
        connect(url, &[("AZURE_STORAGE_CONNECTION_STRING", &text)])
            .await
            .unwrap();
    }
    for fields in [
        "BlobEndpoint=http://other.blob.core.windows.net",
        "BlobEndpoint=http://other.z7.blob.storage.azure.net;AccountName=shop",
        "BlobEndpoint=http://files.test;AccountName=other",
        "BlobEndpoint=http://azurite.test:10000/other",
        &format!("BlobEndpoint={local}/other/;AccountName=other"),
        "AccountName=other;EndpointSuffix=stack.test",
    ] {
        let text = format!("{fields};SharedAccessSignature=sig=hunter2");
        let variables = [("AZURE_STORAGE_CONNECTION_STRING", &*text)];
        assert_rejected(url, &variables, "AZURE_STORAGE_CONNECTION_STRING").await;
        connect(&format!("{url}&endpoint={local}"), &variables)
            .await
            .unwrap();
    }
    for name in ["AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT"] {
        let variables = [(name, "http://other.blob.core.chinacloudapi.cn")];
        assert_rejected(url, &variables, name).await;
        connect("az://data/locks", &variables).await.unwrap();
    }
}

#[tokio::test]
async fn the_emulator_cannot_replace_the_endpoint() {
    if !is_behind_proxy("the_emulator_cannot_replace_the_endpoint").await {
        return;
    }
    let name = "AZURE_STORAGE_USE_EMULATOR";
    let emulator = env::var("AZURITE_BLOB_STORAGE_URL").unwrap();
    for option in [
        "account=shop".to_owned(),
        format!("endpoint={emulator}"),
        format!(
            "endpoint={}/test",
            emulator.replace("127.0.0.1", "localhost")
        ),
    ] {
        connect(&format!("az://data?{option}"), &[(name, "true")])
            .await
            .unwrap();
    }
    for endpoint in ["http://files.test", &format!("{emulator}/other")] {
        let url = format!("az://data?endpoint={endpoint}");
        assert_rejected(&url, &[(name, "Yes")], name).await;
        connect(&url, &[(name, "false")]).await.unwrap();
    }
}

#[tokio::test]
async fn a_variable_cannot_replace_the_bucket() {
    if !is_behind_proxy("a_variable_cannot_replace_the_bucket").await {
        return;
    }
    let local = env::var("ALL_PROXY").unwrap();
    let style = "AWS_VIRTUAL_HOSTED_STYLE_REQUEST";
    for (endpoint, is_virtual) in [
        ("http://shop.s3.eu-west-1.amazonaws.com", "true"),
        (
            "http://point-1.s3-accesspoint.eu-west-1.amazonaws.com",
            "true",
        ),
        ("http://point-1-s3alias.s3.amazonaws.com", "true"),
        ("http://files.test", "true"),
        (&local, "true"),
        (&format!("{local}/shop"), "true"),
        ("http://s3.eu-west-1.amazonaws.com", "false"),
        (
            "http://bucket.vpce-1.s3.eu-west-1.vpce.amazonaws.com",
            "false",
        ),
    ] {
        let variables = [("AWS_ENDPOINT_URL", endpoint), (style, is_virtual)];
        connect("s3://shop/locks", &variables).await.unwrap();
    }
    for (endpoint, is_virtual, cause) in [
        (
            "http://other.s3.eu-west-1.amazonaws.com",
            "true",
            "another bucket",
        ),
        (
            "http://shop.old.s3.amazonaws.com",
            "false",
            "another bucket",
        ),
        ("http://s3.eu-west-1.amazonaws.com", "true", style),
    ] {
        let variables = [("AWS_ENDPOINT_URL", endpoint), (style, is_virtual)];
        assert_rejected("s3://shop/locks", &variables, cause).await;
    }
}

#[tokio::test]
async fn the_url_overrides_the_variables_for_its_bucket_and_endpoint() {
    let (other, strayed) = mock::start(check_conditions).await;
    let variables = [
        ("AWS_BUCKET", "other"),
        ("AWS_ENDPOINT_URL", &other),
        ("AWS_ENDPOINT_URL_S3", &other),
        ("AZURE_CONTAINER_NAME", "other"),
        ("AZURE_STORAGE_ENDPOINT", &other),
        ("GOOGLE_BASE_URL", &other),
        ("GOOGLE_BEARER_TOKEN", "dummy-token"),
        ("GOOGLE_BUCKET", "other"),
    ];
    for scheme in ["s3", "gs", "az"] {
        let (endpoint, received) = mock::start(check_conditions).await;
        connect(&format!("{scheme}://shop?endpoint={endpoint}"), &variables)
            .await
            .unwrap();
        assert!(received.lock().unwrap().starts_with("PUT /shop/"));
    }
    assert_eq!(*strayed.lock().unwrap(), "");
}
