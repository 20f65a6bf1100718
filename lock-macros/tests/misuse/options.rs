//! Invalid options.
#![allow(unused)]

use fencelock::{LockError, locked};

#[locked("a", retries = 3)]
async fn unknown() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", ttl = "5s", wait = "5s", ttl = "6s")]
async fn twice() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", ttl)]
async fn without_value() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", locks = )]
async fn with_nothing() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", ttl = "5s", "b")]
async fn a_key_after_an_option() -> Result<(), LockError> {
    Ok(())
}

#[locked("a" ttl = "5s")]
async fn without_comma() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", ttl = 5)]
async fn a_number() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", ttl = Duration::from_secs(5))]
async fn an_expression() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", ttl = "PT5S")]
async fn another_syntax() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", wait = "10M")]
async fn months_or_minutes() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", wait = "5 moments")]
async fn another_unit() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", ttl = "9ms")]
async fn too_short() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", ttl = "24h1ms")]
async fn too_long() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", renew = "false")]
async fn no_bool() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", on_busy = "wait")]
async fn no_way() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", on_busy = skip)]
async fn no_text() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", guard = "guard")]
async fn no_name() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", guard = self)]
async fn no_new_name() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", guard)]
async fn taken(guard: u8) -> Result<(), LockError> {
    Ok(())
}

#[locked("a", crate = "fencelock")]
async fn no_path() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", shared = true)]
async fn no_flag() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", at_most)]
async fn no_limit() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", at_most = 0)]
async fn nothing_at_all() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", at_most = "5")]
async fn no_number() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", shared, at_most = 5)]
async fn both() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", every = "1h", shared)]
async fn readers_once_per_period() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", once_per = "year")]
async fn another_period() -> Result<Option<()>, LockError> {
    Ok(None)
}

#[locked("a", once_per = "day")]
async fn a_period_without_an_option() -> Result<(), LockError> {
    Ok(())
}

#[locked("a", once_per = "day", every = "1h")]
async fn two_periods() -> Result<Option<()>, LockError> {
    Ok(None)
}

#[locked("a", "b", once_per = "day")]
async fn a_period_of_two_keys() -> Result<Option<()>, LockError> {
    Ok(None)
}

#[locked("a", any_result)]
async fn any_result_without_a_period() -> Result<(), LockError> {
    Ok(())
}

fn main() {}
