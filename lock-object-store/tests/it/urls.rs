//! URLs and variables, and servers that do not keep the rules.

use lock_core::{BackendError, BackendErrorKind};
use lock_object_store::ObjectStoreBackend;
use lock_testkit::server::Port;

use crate::mock::{self, ACCEPTED, UNMET, check_conditions};
use crate::patient;
use crate::server::KEYS;

#[test]
fn an_invalid_url_is_refused_and_not_repeated() {
    for url in [
        "s3:hunter2",
        "ftp://hunter2",
        "s3:///hunter2",
        "s3://id:hunter2@bucket",
        "s3://id:hunter2/x@bucket",
        "s3://..%2Fhunter2",
        "s3://bucket/../hunter2",
        "s3://bucket/a//hunter2",
        "s3://bucket/%0Ahunter2",
        "s3://bucket?secret=hunter2",
        "s3://bucket?endpoint=hunter2",
        "s3://bucket?endpoint=http://id:hunter2@127.0.0.1",
        "s3://bucket?endpoint=http://127.0.0.1:hunter2",
        "s3://bucket?region=a/hunter2",
        "gs://bucket?region=hunter2",
        "az://container?account=hunter2/",
    ] {
        let builder = ObjectStoreBackend::builder(url).with_variables(KEYS);
        let error = builder.connect_lazy().unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Invalid, "{url}");
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }
}

/// Connects to a server that gives `answer` to each request. Returns what it has received too.
async fn refusal(
    scheme: &str,
    variables: &[(&str, &str)],
    answer: &'static str,
) -> (BackendError, String) {
    let (result, received) = connect_to_mock(scheme, variables, move |_| answer).await;
    (result.unwrap_err(), received)
}

async fn connect_to_mock(
    scheme: &str,
    variables: &[(&str, &str)],
    answer: impl FnMut(&str) -> &'static str + Send + 'static,
) -> (Result<ObjectStoreBackend, BackendError>, String) {
    let (endpoint, received) = mock::start(answer).await;
    let url = format!("{scheme}://locks?endpoint={endpoint}");
    let all = KEYS
        .into_iter()
        .chain([("GOOGLE_BEARER_TOKEN", "dummy-token")]);
    let builder = ObjectStoreBackend::builder(url);
    let builder = builder.with_variables(all.chain(variables.iter().copied()));
    let result = builder.connect().await;
    let received = received.lock().unwrap().clone();
    (result, received)
}

#[tokio::test]
async fn a_server_that_ignores_conditions_is_refused() {
    for (scheme, condition, credentials) in [
        ("s3", "if-none-match: *", "Credential=dummy-id/"),
        ("gs", "x-goog-if-generation-match: 0", "Bearer dummy-token"),
        ("az", "if-none-match: *", "SharedKey test:"),
    ] {
        let (error, received) = refusal(scheme, &[], ACCEPTED).await;
        assert_eq!(error.kind(), BackendErrorKind::Unsupported, "{error}");
        assert!(error.to_string().contains("ignores the conditions"));
        assert!(received.contains(condition), "{received}");
        assert!(received.contains(credentials), "{received}");
    }
}

#[tokio::test]
async fn an_error_does_not_repeat_what_the_server_echoes() {
    let answer = "HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\n<Error>\
        <Code>SignatureDoesNotMatch</Code><Request>x-amz-security-token:hunter2</Request></Error>";
    let (error, _) = refusal("s3", &[("AWS_SESSION_TOKEN", "hunter2\n")], answer).await;
    let text = format!("{error} {error:?}");
    assert!(
        text.contains("403 Forbidden (SignatureDoesNotMatch)"),
        "{text}"
    );
    assert!(!text.contains("hunter2"), "{text}");
}

#[tokio::test]
async fn an_unusable_variable_is_refused_before_anything_is_sent() {
    // If the profile were overlooked, half a key would still keep the client from looking further.
    let profile = [("AWS_PROFILE", "shop"), ("AWS_ACCESS_KEY_ID", "")];
    for (scheme, variables, named) in [
        ("s3", &profile[..], "AWS_PROFILE"),
        ("s3", &[("AWS_CA_BUNDLE", "/nowhere")], "AWS_CA_BUNDLE"),
        (
            "s3",
            &[("AWS_SESSION_TOKEN", "a\nhunter2")],
            "AWS_SESSION_TOKEN",
        ),
        ("s3", &[("AWS_REGION", "a hunter2")], "region"),
        (
            "az",
            &[("AZURE_STORAGE_ACCOUNT", "")],
            "AZURE_STORAGE_ACCOUNT",
        ),
        ("az", &[("AZURE_STORAGE_KEY", "hunter2!")], "Key"),
    ] {
        let (error, received) = refusal(scheme, variables, ACCEPTED).await;
        assert_eq!(error.kind(), BackendErrorKind::Invalid, "{error}");
        let text = error.to_string();
        assert!(text.contains(named) && !text.contains("hunter2"), "{text}");
        assert_eq!(received, "");
    }
}

#[tokio::test]
async fn a_server_that_refuses_a_condition_that_holds_is_refused() {
    let answer = |request: &str| {
        if request.contains("-match: ") {
            UNMET
        } else {
            ACCEPTED
        }
    };
    let error = connect_to_mock("s3", &[], answer).await.0.unwrap_err();
    assert!(
        error.to_string().contains("whose condition holds"),
        "{error}"
    );
}

#[tokio::test]
async fn a_policy_may_demand_conditions() {
    let answer = |request: &str| {
        if !request.starts_with("PUT") || request.contains("if-match: \"1\"") {
            ACCEPTED
        } else if request.contains("-match: ") {
            UNMET
        } else {
            "HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\n"
        }
    };
    connect_to_mock("s3", &[], answer).await.0.unwrap();
}

/// S3 responds in the same way to a missing permission and to a policy that demands encryption.
#[tokio::test]
async fn a_denied_write_names_the_permissions_and_the_variable_for_encryption() {
    let answer = |request: &str| {
        if request.starts_with("PUT") && !request.contains("x-amz-server-side-encryption: AES256") {
            "HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\n\
             <Error><Code>AccessDenied</Code><Message>hunter2</Message></Error>"
        } else if request.contains("-match: ") && !request.contains("if-match: \"1\"") {
            UNMET
        } else {
            ACCEPTED
        }
    };
    let error = connect_to_mock("s3", &[], answer).await.0.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
    let variable = "AWS_SERVER_SIDE_ENCRYPTION";
    for named in ["AccessDenied", "to get, put and list objects", variable] {
        assert!(error.to_string().contains(named), "{error}");
    }
    assert!(!format!("{error:?}").contains("hunter2"), "{error:?}");
    let variables = [(variable, "AES256")];
    connect_to_mock("s3", &variables, answer).await.0.unwrap();
}

#[tokio::test]
async fn a_closed_port_is_named_and_retryable() {
    let closed = Port::free();
    let address = format!("127.0.0.1:{}", closed.number());
    let builder = ObjectStoreBackend::builder(format!("s3://locks?endpoint=http://{address}"));
    let lock = patient(builder.with_variables(KEYS).connect_lazy().unwrap()).lock("k");
    let error = lock.try_acquire().await.unwrap_err();
    let text = format!("{error} {error:?}");
    assert!(
        text.contains(&address) && text.contains("refused"),
        "{text}"
    );
    assert!(error.is_retryable() && !text.contains("secret"), "{text}");
}

#[test]
fn no_error_of_a_damaged_url_has_its_secret() {
    for url in
        lock_testkit::seeded_mutations("s3://b/f?margin=5s&endpoint=http://id:hunter2@127.0.0.1")
    {
        let error = ObjectStoreBackend::builder(&url)
            .with_variables(KEYS)
            .connect_lazy()
            .err();
        assert!(!format!("{error:?}").contains("id:hunter2@"), "{url:?}");
    }
}

#[test]
fn a_builder_does_not_show_the_secret_in_an_endpoint() {
    let builder = ObjectStoreBackend::builder("s3://b?endpoint=http://id:hunter2@127.0.0.1");
    assert!(!format!("{builder:?}").contains("hunter2"));
}

#[tokio::test]
async fn each_write_to_gcs_forbids_caching() {
    for scheme in ["gs", "s3", "az"] {
        let (result, received) = connect_to_mock(scheme, &[], check_conditions).await;
        result.unwrap();
        let writes = received.matches("PUT /").count();
        let uncached = received.matches("cache-control: no-store").count();
        assert_eq!(
            uncached,
            if scheme == "gs" { writes } else { 0 },
            "{received}"
        );
    }
}

#[tokio::test]
async fn an_endpoint_may_end_with_a_slash() {
    for scheme in ["s3", "gs", "az"] {
        let (endpoint, received) = mock::start(check_conditions).await;
        let url = format!("{scheme}://locks?endpoint={endpoint}/test/");
        let variables = KEYS
            .into_iter()
            .chain([("GOOGLE_BEARER_TOKEN", "dummy-token")]);
        ObjectStoreBackend::builder(url)
            .with_variables(variables)
            .connect()
            .await
            .unwrap();
        let received = received.lock().unwrap();
        assert!(received.starts_with("PUT /test/locks/"), "{received}");
    }
}
