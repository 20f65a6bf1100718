//! Options that need a `Locks`, on a `LockProvider`.
#![allow(unused)]

use std::sync::Arc;

use fencelock::{LockError, LockProvider, locked};

#[locked("a", "b", locks = provider)]
async fn set(provider: Arc<dyn LockProvider>) -> Result<(), LockError> {
    Ok(())
}

#[locked("a", every = "1h", locks = provider)]
async fn kept(provider: &dyn LockProvider) -> Result<(), LockError> {
    Ok(())
}

#[locked("a", once_per = "day", locks = provider)]
async fn job<P: LockProvider>(provider: P) -> Result<Option<()>, LockError> {
    Ok(None)
}

fn main() {}
