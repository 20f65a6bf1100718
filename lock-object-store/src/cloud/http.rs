//! The HTTP client for all clouds. The default client of `object_store` needs aws-lc, or a crypto
//! provider that is installed for the whole program.

use std::sync::LazyLock;
use std::time::Duration;

use async_trait::async_trait;
use lock_core::backend::kit::read_credentials_file;
use lock_record::kit::REQUEST_LIMIT;
use lock_tls::{Advice, Settings, client_config};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService,
};
use object_store::{BackoffConfig, ClientOptions, RetryConfig};
use rustls::ClientConfig;

use crate::copies::Copies;

/// A few short retries, which last long enough to get past the GCS limit of one write per second to
/// an object. They also recover from a connection that the server has closed, as MinIO sometimes
/// does.
pub(super) const RETRIES: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_millis(500),
        base: 2.0,
    },
    max_retries: 10,
    retry_timeout: Duration::from_millis(1200),
};

#[derive(Debug, Default)]
pub(super) struct Connector {
    /// A file with the CAs as PEM, in place of those of the system.
    pub(super) authorities: Option<String>,
}

impl Connector {
    fn client(&self) -> Result<reqwest::Client, Box<dyn std::error::Error + Send + Sync>> {
        // Reading the system's CAs would block the library's thread each time.
        static USUAL: LazyLock<Result<ClientConfig, Advice>> = LazyLock::new(client_config);
        let tls = match &self.authorities {
            None => USUAL.clone()?,
            Some(file) => {
                let pem = read_credentials_file(file)
                    .map_err(|error| format!("AWS_CA_BUNDLE: {error}"))?;
                let authorities = Some(pem);
                Settings {
                    authorities,
                    ..Settings::default()
                }
                .client_config()?
            }
        };
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .user_agent(concat!("fencelock/", env!("CARGO_PKG_VERSION")))
            .http1_only()
            // The application may enable these features of reqwest. Decompression removes the
            // `Content-Length` header, which object_store needs.
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate()
            .timeout(REQUEST_LIMIT);
        Ok(client.build()?)
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        let failed = |source| object_store::Error::Generic {
            store: "TLS",
            source,
        };
        let client = self.client().map_err(failed)?;
        Ok(HttpClient::new(CountingClient(client)))
    }
}

/// Counts the [`Copies`] of each request. reqwest itself resends only a request that it has not
/// begun to write, or that the server has redirected.
#[derive(Debug)]
struct CountingClient(reqwest::Client);

#[async_trait]
impl HttpService for CountingClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if let Some(copies) = request.extensions().get::<Copies>() {
            copies.add_one();
        }
        HttpService::call(&self.0, request).await
    }
}
