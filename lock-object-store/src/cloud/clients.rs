//! The client of each cloud. An option in the URL overrides an environment variable.

use std::fmt::Display;
use std::sync::Arc;

use lock_core::backend::{BackendError, BackendErrorKind};
use lock_record::kit::check_file_size;
use object_store::ObjectStore;

use super::conflicts::{USE_EMULATOR, check_azure, check_s3};
use super::endpoint::Endpoint;
use super::http::{Connector, RETRIES};
use super::tokens::{Provider, Tokens};
use super::{Bucket, is_name};

type Client = Result<Arc<dyn ObjectStore>, BackendError>;

#[cfg(feature = "s3")]
pub(super) fn s3(bucket: &Bucket) -> Client {
    use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};

    let Bucket { url, variables, .. } = bucket;
    // The role of the machine would silently take the place of the profile.
    if variables.get("AWS_PROFILE").is_some() && variables.get("AWS_ACCESS_KEY_ID").is_none() {
        let why = "AWS_PROFILE is not supported: set the variables that `aws configure \
                   export-credentials --format env` prints";
        return Err(bucket.invalid(why));
    }
    bucket.check_variables("AWS_")?;
    bucket.check_token_file("AWS_WEB_IDENTITY_TOKEN_FILE")?;
    bucket.check_token_file("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?;
    let mut builder = AmazonS3Builder::new();
    let in_url = [(Key::S3Endpoint, "endpoint"), (Key::Region, "region")];
    let in_url = in_url.map(|(key, option)| Some((key, url.option(option)?)));
    for (key, value) in variables
        .settings("AWS_")
        .chain(in_url.into_iter().flatten())
    {
        builder = builder.with_config(key, value);
    }
    if builder
        .get_config_value(&Key::Region)
        .is_some_and(|it| !is_name(&it))
    {
        return Err(bucket.invalid("the region in an environment variable is not a valid name"));
    }
    let endpoint = builder.get_config_value(&Key::S3Endpoint);
    if let Some(text) = endpoint.or(builder.get_config_value(&Key::Endpoint)) {
        let endpoint = bucket.check_endpoint(&text)?;
        check_s3(url, variables, &endpoint).map_err(|why| bucket.invalid(why))?;
    }
    let authorities = variables.get("AWS_CA_BUNDLE").map(str::to_owned);
    let builder = builder.with_http_connector(Connector { authorities });
    let builder = builder.with_retry(RETRIES).with_bucket_name(&url.name);
    let tokens = bucket.tokens(|| Ok(Tokens::of(builder.clone().build()?.credentials())));
    bucket.built(tokens.and_then(|tokens| builder.with_credentials(tokens).build()))
}

#[cfg(feature = "gcs")]
pub(super) fn gcs(bucket: &Bucket) -> Client {
    use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey as Key};

    let Bucket { url, variables, .. } = bucket;
    bucket.check_variables("GOOGLE_")?;
    let mut builder = GoogleCloudStorageBuilder::new();
    let in_url = url
        .option("endpoint")
        .map(|endpoint| (Key::BaseUrl, endpoint));
    for (key, value) in variables.settings("GOOGLE_").chain(in_url) {
        builder = builder.with_config(key, value);
    }
    if let Some(text) = builder.get_config_value(&Key::BaseUrl) {
        bucket.check_endpoint(&text)?;
        builder = builder.with_config(Key::BaseUrl, text.trim_end_matches('/'));
    }
    let builder = builder.with_http_connector(Connector::default());
    let builder = builder.with_retry(RETRIES).with_bucket_name(&url.name);
    let tokens = bucket.tokens(|| Ok(Tokens::of(builder.clone().build()?.credentials())));
    let built = bucket.built(tokens.and_then(|tokens| builder.with_credentials(tokens).build()));
    built.map_err(|error| {
        error.with_advice("to log in without a service account key, set GOOGLE_BEARER_TOKEN")
    })
}

#[cfg(feature = "azure")]
pub(super) fn azure(bucket: &Bucket) -> Client {
    use object_store::azure::{AzureConfigKey as Key, MicrosoftAzureBuilder};

    let Bucket { url, variables, .. } = bucket;
    bucket.check_variables("AZURE_STORAGE_")?;
    bucket.check_token_file("AZURE_FEDERATED_TOKEN_FILE")?;
    let field = |name| variables.connection_field(name);
    let connection_endpoint = variables.connection_endpoint();
    // The variables of the `az` command, which `object_store` does not know.
    let others = [
        (Key::AccountName, variables.get("AZURE_STORAGE_ACCOUNT")),
        (Key::AccessKey, variables.get("AZURE_STORAGE_KEY")),
        (Key::MsiEndpoint, variables.get("IDENTITY_ENDPOINT")),
        (Key::AccountName, field("AccountName")),
        (Key::AccessKey, field("AccountKey")),
        (Key::SasKey, field("SharedAccessSignature")),
        (Key::Endpoint, connection_endpoint.as_deref()),
        (Key::AccountName, url.option("account")),
        (Key::Endpoint, url.option("endpoint")),
    ];
    let others = others.map(|(key, value)| Some((key, value?)));
    let mut builder = MicrosoftAzureBuilder::new();
    for (key, value) in variables
        .settings("AZURE_")
        .chain(others.into_iter().flatten())
    {
        builder = builder.with_config(key, value);
    }
    // object_store always demands an account, but does not use it with an endpoint and a SAS.
    let has = |key| builder.get_config_value(&key).is_some();
    let uses_sas = has(Key::SasKey) && !has(Key::AccessKey);
    let uses_endpoint = has(Key::Endpoint) && !variables.is_true(USE_EMULATOR);
    if uses_sas && uses_endpoint && !has(Key::AccountName) {
        builder = builder.with_account("unused");
    }
    let account = builder.get_config_value(&Key::AccountName);
    let Some(account) = account.filter(|account| is_name(account)) else {
        return Err(bucket.invalid("set AZURE_STORAGE_ACCOUNT, or add ?account=NAME"));
    };
    if let Some(text) = builder.get_config_value(&Key::Endpoint) {
        let endpoint = bucket.check_endpoint(&text)?;
        check_azure(url, variables, &endpoint, &account).map_err(|why| bucket.invalid(why))?;
        builder = builder.with_config(Key::Endpoint, text.trim_end_matches('/'));
    }
    let builder = builder.with_http_connector(Connector::default());
    let builder = builder.with_retry(RETRIES).with_container_name(&url.name);
    let tokens = bucket.tokens(|| Ok(Tokens::of(builder.clone().build()?.credentials())));
    bucket.built(tokens.and_then(|tokens| builder.with_credentials(tokens).build()))
}

impl Bucket {
    /// The tokens of an earlier client, or those that `create` returns. object_store finds the
    /// source of the credentials only when it builds a client.
    fn tokens<T: 'static>(
        &self,
        create: impl FnOnce() -> object_store::Result<Provider<T>>,
    ) -> object_store::Result<Provider<T>> {
        match self.tokens.get().and_then(|tokens| tokens.downcast_ref()) {
            Some(tokens) => Ok(Arc::clone(tokens)),
            None => create().inspect(|tokens| drop(self.tokens.set(Box::new(Arc::clone(tokens))))),
        }
    }

    fn check_variables(&self, prefix: &str) -> Result<(), BackendError> {
        match self.variables.with_line_break(prefix) {
            Some(name) => Err(self.invalid(format!("{name} has a control character"))),
            None => Ok(()),
        }
    }

    /// object_store reads the file that `variable` names without a size limit.
    fn check_token_file(&self, variable: &str) -> Result<(), BackendError> {
        let checked = self.variables.get(variable).map_or(Ok(()), check_file_size);
        checked.map_err(|error| self.invalid(format!("cannot read {variable}: {error}")))
    }

    fn check_endpoint(&self, text: &str) -> Result<Endpoint, BackendError> {
        if let Some(endpoint) = Endpoint::parse(self.endpoint.get_or_init(|| text.to_owned())) {
            return Ok(endpoint);
        }
        Err(self.invalid(
            "the endpoint in an environment variable must be an http:// or https:// URL without \
             credentials, a query string or special characters",
        ))
    }

    /// A builder's error can quote the rejected value, which may be a secret key.
    fn built(&self, client: object_store::Result<impl ObjectStore>) -> Client {
        let client = client.map_err(|error| {
            let text = error.to_string();
            self.invalid(
                text.split(['"', '`', '\''])
                    .next()
                    .unwrap_or_default()
                    .trim(),
            )
        })?;
        Ok(Arc::new(client))
    }

    fn invalid(&self, why: impl Display) -> BackendError {
        let message = format!("cannot connect to {self}: {why}");
        BackendError::new(BackendErrorKind::Invalid, message)
    }
}
