//! The files that variables name.

use lock_core::BackendErrorKind;
use lock_object_store::ObjectStoreBackend;
use lock_testkit::server::Port;

use crate::server::KEYS;

/// The static keys take precedence, so that a client without the check asks no token service.
#[tokio::test]
async fn an_endless_token_file_is_rejected() {
    let port = Port::free();
    let endpoint = format!("endpoint=http://127.0.0.1:{}", port.number());
    for (bucket, variable) in [
        ("s3://locks?", "AWS_WEB_IDENTITY_TOKEN_FILE"),
        ("s3://locks?", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
        ("az://locks?account=shop&", "AZURE_FEDERATED_TOKEN_FILE"),
    ] {
        let variables = KEYS.into_iter().chain([(variable, "/dev/zero")]);
        let builder = ObjectStoreBackend::builder(format!("{bucket}{endpoint}"));
        let error = builder
            .with_variables(variables)
            .connect()
            .await
            .unwrap_err();
        let expected = format!("cannot read {variable}: it is larger than 64 MiB");
        assert!(error.to_string().contains(&expected), "{error}");
        assert_eq!(error.kind(), BackendErrorKind::Invalid);
    }
}
