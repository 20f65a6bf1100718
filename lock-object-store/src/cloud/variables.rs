//! The environment variables that configure each cloud's tools.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

pub(super) const CONNECTION_STRING: &str = "AZURE_STORAGE_CONNECTION_STRING";

/// Variables that are not empty, without spaces around their values. `Debug` prints none.
#[derive(Clone)]
pub(crate) struct Variables(BTreeMap<String, String>);

impl Variables {
    pub(crate) fn new(
        all: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Self {
        let all = all.into_iter();
        let all = all.map(|(name, value)| (name.into(), value.into().trim().to_owned()));
        let mut all: BTreeMap<_, _> = all.collect();
        all.retain(|_, value| !value.is_empty());
        Self(all)
    }

    pub(crate) fn of_process() -> Self {
        let all = std::env::vars_os();
        Self::new(
            all.filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok())),
        )
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Whether object_store reads the variable as `true`.
    pub(super) fn is_true(&self, name: &str) -> bool {
        let value = self.get(name).map(str::to_ascii_lowercase);
        matches!(value.as_deref(), Some("1" | "true" | "on" | "yes" | "y"))
    }

    /// A field of Azure's connection string.
    pub(super) fn connection_field(&self, name: &str) -> Option<&str> {
        let fields = self.get(CONNECTION_STRING)?.split(';');
        let mut fields = fields.filter_map(|field| field.split_once('='));
        fields.find_map(|(key, value)| key.trim().eq_ignore_ascii_case(name).then_some(value))
    }

    /// The endpoint that Azure's connection string selects.
    pub(super) fn connection_endpoint(&self) -> Option<String> {
        if let Some(endpoint) = self.connection_field("BlobEndpoint") {
            return Some(endpoint.to_owned());
        }
        let account = self.connection_field("AccountName")?;
        let suffix = self.connection_field("EndpointSuffix")?;
        Some(format!("https://{account}.blob.{suffix}"))
    }

    /// The name of a variable that begins with `prefix` and cannot be sent in a header, which would
    /// make `object_store` panic. A key of a service account is JSON, and is not sent.
    pub(super) fn with_line_break(&self, prefix: &str) -> Option<&str> {
        let is_broken = |value: &str| value.contains(char::is_control) && !value.starts_with('{');
        let mut named = self.0.iter().filter(|it| it.0.starts_with(prefix));
        named.find(|it| is_broken(it.1)).map(|it| it.0.as_str())
    }

    /// The variables that begin with `prefix`, as the settings of object_store that they name.
    pub(super) fn settings<K: FromStr>(&self, prefix: &str) -> impl Iterator<Item = (K, &str)> {
        let named = self.0.iter().filter(move |it| it.0.starts_with(prefix));
        named.filter_map(|(name, value)| Some((name.to_ascii_lowercase().parse().ok()?, &**value)))
    }
}

impl fmt::Debug for Variables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Variables")
    }
}
