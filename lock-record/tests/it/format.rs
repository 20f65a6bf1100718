//! Format 1 of a record. The files in `vectors/` never change.

use std::time::Duration;

use lock_core::{
    AcquireRequest, BackendErrorKind, FencingToken, LockBackend as _, LockKey, Owner, Ownership,
};
use serde_json::{Value, json};

use crate::sim::{Config, SECOND, Sim, USUAL};

const EXCLUSIVE: &str = include_str!("../../vectors/exclusive.json");
const SHARED: &str = include_str!("../../vectors/shared.json");

fn sim() -> Sim {
    let latency = Duration::ZERO;
    Sim::new(Config { latency, ..USUAL }, 1)
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_grant_writes_the_vector() {
    let (sim, key) = (sim(), LockKey::new("nightly").unwrap());
    let owner = Owner::from_exposed("063a52c1f0be4d7a9c3e5b7d1f20d872:web-1");
    let request = AcquireRequest::new(&key, &owner, 30 * SECOND);
    sim.backend(0).try_acquire(request).await.unwrap();
    let text = sim.text("nightly");
    let id = parse(&text)["writes"][0].as_str().unwrap().to_owned();
    let text = text.replace(&id, "f97002e2137141b3");
    assert_eq!(parse(&text), parse(EXCLUSIVE));
}

#[tokio::test(start_paused = true)]
async fn the_vector_is_read_and_a_write_keeps_unknown_fields() {
    let (sim, key) = (sim(), LockKey::new("report \"α\"").unwrap());
    sim.put(key.as_str(), SHARED);
    let backend = sim.backend(0);
    let holder = backend.inspect(&key).await.unwrap().unwrap();
    assert_eq!((holder.label.as_deref(), holder.others), (Some("web-1"), 1));
    assert_eq!(holder.remaining, Some(22 * SECOND));
    let token = FencingToken::new(1_798_000_000_668_062);
    assert_eq!(holder.fencing, Some(token));

    let reader = Owner::from_exposed("9d41e7aa03c2481b8f66d0c5b2a97e13");
    let released = backend.release(&key, &reader).await;
    assert_eq!(released.unwrap(), Ownership::Held);
    let (mut written, mut expected) = (parse(&sim.text(key.as_str())), parse(SHARED));
    written["writes"].as_array_mut().unwrap().remove(0);
    expected["holders"].as_array_mut().unwrap().pop();
    assert_eq!(written, expected);
}

#[tokio::test(start_paused = true)]
async fn other_texts_are_a_conflict_that_shows_no_owner_and_changes_nothing() {
    let changed = |pointer: &str, value: Value| {
        let mut record = parse(EXCLUSIVE);
        *record.pointer_mut(pointer).unwrap() = value;
        record.to_string()
    };
    for (text, expected) in [
        (String::new(), "another program"),
        ("[1]".to_owned(), "another program"),
        (EXCLUSIVE[..200].to_owned(), "another program"),
        (changed("/fencelock", json!(2)), "format 2"),
        (changed("/key", json!("other")), "another lock"),
        (changed("/tokens", json!([2, 1])), "damaged"),
        (changed("/holders", json!(null)), "damaged"),
        (changed("/holders/0/ttl_ms", json!(-1)), "damaged"),
        (changed("/holders/0/owner", json!(7)), "damaged"),
    ] {
        let (sim, key) = (sim(), LockKey::new("nightly").unwrap());
        sim.put("nightly", &text);
        let owner = Owner::fresh(None).unwrap();
        let request = AcquireRequest::new(&key, &owner, SECOND);
        let error = sim.backend(0).try_acquire(request).await.unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Conflict, "{text}");
        let said = format!("{error:?}");
        assert!(said.contains(expected) && !said.contains("063a"), "{said}");
        assert_eq!(sim.text("nightly"), text);
    }
}
