//! Finds the account or the bucket that an endpoint names.
//!
//! A custom domain or a gateway can lead anywhere, so only well-known forms name one.

use lock_core::backend::plaintext_password::is_local;
use reqwest::Url;

/// The domains of Azure's clouds, in which a host name begins with the account.
const AZURE_DOMAINS: [&str; 4] = [
    ".core.windows.net",
    ".core.chinacloudapi.cn",
    ".core.usgovcloudapi.net",
    ".storage.azure.net",
];

const AZURITE_PORT: u16 = 10000;

pub(super) struct Endpoint(Url);

impl Endpoint {
    /// object_store panics on an address that it cannot parse.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.~:/[]".contains(c);
        let is_http = text.starts_with("http://") || text.starts_with("https://");
        let url = Url::parse(text).ok()?;
        (is_http && text.chars().all(is_allowed)).then_some(Self(url))
    }

    fn host(&self) -> &str {
        self.0.host_str().unwrap_or_default().trim_end_matches('.')
    }

    fn path(&self) -> &str {
        self.0.path().trim_matches('/')
    }

    /// The account in a host name of Azure, or in the path on the emulator's default port.
    pub(super) fn azure_account(&self) -> Option<&str> {
        let host = self.host();
        if AZURE_DOMAINS.iter().any(|domain| host.ends_with(domain)) {
            // An account has no hyphen. Azure appends suffixes such as `-internetrouting`.
            return host.split(['.', '-']).next();
        }
        self.account_in_path()
            .filter(|_| self.0.port() == Some(AZURITE_PORT))
    }

    /// The account that the path names if the server is an emulator.
    pub(super) fn account_in_path(&self) -> Option<&str> {
        let path = self.path();
        let is_account = !path.is_empty() && path.chars().all(|c| c.is_ascii_alphanumeric());
        is_account.then_some(path)
    }

    /// Whether this is the server that object_store uses with `AZURE_STORAGE_USE_EMULATOR`.
    pub(super) fn is_azure_emulator(&self) -> bool {
        // object_store reads this variable from the process, even after `with_variables`.
        let address = std::env::var("AZURITE_BLOB_STORAGE_URL");
        let address = address.unwrap_or_else(|_| format!("http://127.0.0.1:{AZURITE_PORT}"));
        Url::parse(&address).map(Self).is_ok_and(|emulator| {
            let are_local = is_local(self.host()) && is_local(emulator.host());
            (are_local || self.host() == emulator.host()) && self.0.port() == emulator.0.port()
        })
    }

    /// The bucket in a host name such as `shop.s3.eu-west-1.amazonaws.com`.
    pub(super) fn aws_bucket(&self) -> Option<&str> {
        let (bucket, domain) = self.host().rsplit_once(".s3.")?;
        // The host of a private endpoint or an access point begins with its own name.
        let is_alias = domain.contains("vpce.") || bucket.ends_with("-s3alias");
        (is_of_aws(self.host()) && !is_alias).then_some(bucket)
    }

    /// Whether the host begins with `bucket`, or the path ends with it.
    pub(super) fn includes_bucket(&self, bucket: &str) -> bool {
        let domain = self.host().strip_prefix(bucket);
        domain.is_some_and(|domain| domain.is_empty() || domain.starts_with('.'))
            || self.path().rsplit('/').next() == Some(bucket)
    }

    /// Whether this is a regional endpoint of AWS, which takes the bucket from the path.
    pub(super) fn is_path_style(&self) -> bool {
        let host = self.host();
        host.starts_with("s3.") && is_of_aws(host)
    }
}

fn is_of_aws(host: &str) -> bool {
    host.trim_end_matches(".cn").ends_with(".amazonaws.com")
}
