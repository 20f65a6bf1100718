//! Warnings about a deployment.

use std::collections::BTreeSet;
use std::sync::Mutex;

use super::lock;
use crate::telemetry::{catch_panic, stderr};

/// How many warnings are remembered. Further ones may be repeated.
const MAX_REMEMBERED: usize = 100;

static GIVEN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Warns the operator about a setting that may break mutual exclusion, or that the store cannot
/// honour. A process emits each warning once. The message must not contain a secret.
///
/// The warning is a `tracing` event if that feature is enabled. Without that feature or without a
/// subscriber, it goes to standard error, because it must not get lost.
pub fn warn(message: &str) {
    if is_first(message) {
        emit(message);
    }
}

/// Like [`warn`], for an incident that can recur. Each repetition is an event at level info.
#[doc(hidden)]
pub fn __warn_recurring(message: &str) {
    catch_panic(|| {
        if is_first(message) {
            emit(message);
        } else {
            #[cfg(feature = "tracing")]
            tracing::info!(target: "fencelock", "{message}");
        }
    });
}

fn is_first(message: &str) -> bool {
    let mut given = lock(&GIVEN);
    given.len() >= MAX_REMEMBERED || given.insert(message.to_owned())
}

fn emit(message: &str) {
    #[cfg(feature = "tracing")]
    if crate::telemetry::report::has_subscriber() {
        return tracing::warn!(target: "fencelock", "{message}");
    }
    stderr::print(format!("fencelock: warning: {message}\n"));
}
