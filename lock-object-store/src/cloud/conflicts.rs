//! Detects environment variables that would move the locks away from the place that the URL names.
//!
//! Two processes with the same URL would then both hold a lock. A conflict is an error, because
//! the client cannot tell which of the two places has the locks of the other processes.

use lock_core::backend::kit::warn;
use lock_record::kit::Url;

use super::endpoint::Endpoint;
use super::variables::{CONNECTION_STRING, Variables};

pub(super) const USE_EMULATOR: &str = "AZURE_STORAGE_USE_EMULATOR";

const VIRTUAL_HOSTED: &str = "AWS_VIRTUAL_HOSTED_STYLE_REQUEST";

/// Checks the `endpoint` that results from the URL and the variables.
pub(super) fn check_s3(
    url: &Url,
    variables: &Variables,
    endpoint: &Endpoint,
) -> Result<(), String> {
    let names_other = endpoint
        .aws_bucket()
        .is_some_and(|bucket| bucket != url.name);
    if names_other && url.option("endpoint").is_none() {
        return Err(
            "the endpoint in an environment variable names another bucket: unset the \
                    variable, or add ?endpoint=URL"
                .to_owned(),
        );
    }
    if variables.is_true(VIRTUAL_HOSTED) && !endpoint.includes_bucket(&url.name) {
        let why = format!(
            "with {VIRTUAL_HOSTED}, the endpoint alone selects the bucket, but it does not name \
             the bucket of the URL: use the same bucket in both, or unset the variable"
        );
        if endpoint.is_path_style() {
            return Err(why);
        }
        // A custom domain or a proxy may lead to the right bucket.
        warn(&why);
    }
    Ok(())
}

/// Checks the `endpoint` and the `account` that result from the URL and the variables.
pub(super) fn check_azure(
    url: &Url,
    variables: &Variables,
    endpoint: &Endpoint,
    account: &str,
) -> Result<(), String> {
    let is_other = |named: &str| !named.trim().eq_ignore_ascii_case(account);
    let is_in_url = url.option("endpoint").is_some();
    let named = endpoint.azure_account();
    let has_other_path = endpoint.account_in_path().is_some_and(is_other);
    // With this variable, object_store ignores the endpoint.
    if variables.is_true(USE_EMULATOR) {
        if is_in_url && (!endpoint.is_azure_emulator() || has_other_path) {
            return Err(format!(
                "{USE_EMULATOR} would replace the endpoint of the URL: unset the variable, or \
                 remove the endpoint"
            ));
        }
        return Ok(());
    }
    if is_in_url || url.option("account").is_none() {
        return Ok(());
    }
    let (source, named) = match variables.connection_endpoint() {
        Some(_) => (
            CONNECTION_STRING,
            named.or(variables.connection_field("AccountName")),
        ),
        None => ("AZURE_STORAGE_ENDPOINT or AZURE_ENDPOINT", named),
    };
    if named.is_some_and(is_other) {
        return Err(format!(
            "{source} is for another account than the URL: use the same account in both, or unset \
             the variable"
        ));
    }
    // An emulator takes the account from the path, but a gateway may lead to the right account.
    if named.is_none() && has_other_path {
        warn(&format!(
            "the path in {source} may select another account than the URL: give all processes the \
             same endpoint, or a lock can have two holders"
        ));
    }
    Ok(())
}
