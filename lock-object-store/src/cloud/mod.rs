//! The bucket of a URL.
#![cfg_attr(
    not(all(feature = "azure", feature = "gcs", feature = "s3")),
    allow(dead_code, unused_imports, reason = "each part is used by some clouds")
)]

mod clients;
mod conflicts;
mod endpoint;
mod http;
#[cfg(test)]
#[cfg(all(feature = "azure", feature = "gcs", feature = "s3"))]
mod tests;
mod tokens;
mod variables;

use std::any::Any;
use std::fmt;
use std::sync::{Arc, OnceLock};

use lock_core::backend::force::Finding;
use lock_core::backend::kit::{Connect, LoginPauses};
use lock_core::backend::plaintext_password::is_local;
use lock_core::backend::{BackendError, BackendErrorCause, BackendErrorKind};
use lock_record::kit::{Url, invalid_url};
use object_store::ObjectStore;
use object_store::path::Path;
use tokio::sync::OnceCell;

use crate::folder::Folder;
use endpoint::Endpoint;
pub(crate) use variables::Variables;

type NewClient = fn(&Bucket) -> Result<Arc<dyn ObjectStore>, BackendError>;

pub(crate) struct Bucket {
    url: Url,
    folder: Path,
    variables: Variables,
    new_client: NewClient,
    /// The result of the server check, so that a replacement client does not check the server
    /// again.
    check: OnceCell<bool>,
    pauses: LoginPauses,
    /// The endpoint from the URL or a variable, once a client is built. The public clouds need
    /// none.
    endpoint: OnceLock<String>,
    /// The `tokens::Provider` of all clients. Its type depends on the cloud.
    tokens: OnceLock<Box<dyn Any + Send + Sync>>,
}

impl Bucket {
    pub(crate) fn new(url: &Url, variables: Variables) -> Result<Self, BackendError> {
        let new_client: Option<NewClient> = match url.scheme.as_str() {
            #[cfg(feature = "s3")]
            "s3" => Some(clients::s3),
            #[cfg(feature = "gcs")]
            "gs" => Some(clients::gcs),
            #[cfg(feature = "azure")]
            "az" => Some(clients::azure),
            _ => None,
        };
        let schemes = "write s3://, gs:// or az://, and enable the matching Cargo feature s3, gcs \
                       or azure";
        let new_client = new_client.ok_or_else(|| invalid_url(schemes))?;
        if !is_name(&url.name) {
            return Err(invalid_url("write the name of a bucket after the scheme"));
        }
        for (option, scheme) in [("region", "s3"), ("account", "az")] {
            let value = url.option(option);
            if value.is_some_and(|value| url.scheme != scheme || !is_name(value)) {
                return Err(invalid_url(format!(
                    "{option} must be a valid name, and applies only to {scheme}://"
                )));
            }
        }
        if url
            .option("endpoint")
            .is_some_and(|text| Endpoint::parse(text).is_none())
        {
            return Err(invalid_url(
                "endpoint must be an http:// or https:// URL without credentials and options",
            ));
        }
        let no_folder = |_| invalid_url("the folder has a path segment that is empty, . or ..");
        Ok(Self {
            url: url.clone(),
            folder: Path::parse(&url.path).map_err(no_folder)?,
            variables,
            new_client,
            check: OnceCell::new(),
            pauses: LoginPauses::default(),
            endpoint: OnceLock::new(),
            tokens: OnceLock::new(),
        })
    }

    pub(crate) fn diagnose_tls(&self) -> Finding {
        let endpoint = self.endpoint.get();
        let endpoint = endpoint.and_then(|text| reqwest::Url::parse(text).ok());
        let plain = endpoint.filter(|url| url.scheme() == "http");
        let host = plain.as_ref().and_then(reqwest::Url::host_str);
        let advice = "use an https:// endpoint";
        Finding::tls(plain.is_none(), host.is_some_and(is_local), advice)
    }
}

/// Whether `text` is safe to use as one component of a host name or a path.
fn is_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    text.starts_with(|c: char| c.is_ascii_alphanumeric()) && text.chars().all(is_allowed)
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}/{}", self.url.scheme, self.url.name, self.folder)?;
        match self.url.option("endpoint").or(self.url.option("account")) {
            Some(server) => write!(f, " at {server}"),
            None => Ok(()),
        }
    }
}

impl Connect for Bucket {
    type Connection = Arc<Folder>;

    async fn connect(&self) -> Result<Arc<Folder>, BackendError> {
        let client = (self.new_client)(self)?;
        let mut folder = Folder::new(client, self.folder.clone(), self.to_string());
        // The first requests act as the login. None of them has reached an untrusted server.
        let check = async {
            folder
                .check()
                .await
                .map_err(|error| match error.known_cause() {
                    Some(BackendErrorCause::Tls) => error.with_kind(BackendErrorKind::Permanent),
                    _ => error,
                })
        };
        let check = || self.pauses.run(self, check);
        folder.swaps_missing = *self.check.get_or_try_init(check).await?;
        Ok(Arc::new(folder))
    }

    fn is_usable(&self, _: &Arc<Folder>) -> bool {
        true
    }
}
