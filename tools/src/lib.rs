//! Programs that test locks on real servers, for any store that `fencelock::connect` knows.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use fencelock::{BackendError, BackendErrorKind, Connector, Store};
use lexopt::ValueExt;

pub mod counter;
#[cfg(target_os = "linux")]
pub mod nemesis;

type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

/// How many times a failed connection is retried. A busy machine can exceed a store's timeout.
const RECONNECTS: u32 = 10;

/// The delay before a failed connection is retried.
const RECONNECT_AFTER: Duration = Duration::from_millis(50);

/// Connects to the store of one URL, or to the quorum of several.
async fn connect(urls: &[String]) -> Result<Store, BackendError> {
    let connector = Connector::from_urls(urls).for_several_processes();
    for _ in 0..RECONNECTS {
        match connector.clone().connect().await {
            Err(error) if error.kind() == BackendErrorKind::Transient => {
                tokio::time::sleep(RECONNECT_AFTER).await;
            }
            result => return result,
        }
    }
    connector.connect().await
}

/// Connects, and creates what the store needs, such as a table.
async fn connect_and_set_up(urls: &[String]) -> Result<Store, BackendError> {
    let store = connect(urls).await?;
    // The user may lack the permission to create what exists. If it is missing, the first lock says
    // so.
    drop(store.set_up().await);
    Ok(store)
}

/// Reads the value of `option`.
fn number<N: FromStr + PartialOrd + Display>(
    option: &str,
    parser: &mut lexopt::Parser,
    bounds: RangeInclusive<N>,
) -> Result<N> {
    let text = parser.value()?.string()?;
    match text.parse() {
        Ok(number) if bounds.contains(&number) => Ok(number),
        _ => {
            let (least, most) = bounds.into_inner();
            Err(format!("{option} {text:?}: use a number from {least} to {most}").into())
        }
    }
}

/// The error for a positional argument. It does not echo the argument, which may be a URL with a
/// password.
const NO_OPTION: &str = "unexpected argument: options start with --, and a URL needs --url";
