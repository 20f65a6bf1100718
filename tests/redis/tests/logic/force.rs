//! Which values a forced release deletes.

use std::assert_matches;

use lock_core::ForceRelease;
use lock_core::backend::BackendErrorCause;
use lock_core::backend::force::{ForceCondition, ForceOutcome};

use crate::support::*;

#[tokio::test]
async fn a_string_that_is_not_our_entry_is_deleted_only_on_request() {
    let (server, operator) = server_and_client().await;
    let mut insisting = ForceCondition::new();
    insisting.deletes_data = true;
    let ours = owner();
    let too_long = format!("{}{}", ours.expose(), "x".repeat(128));
    let longer_id = format!("{}0", &ours.expose()[..32]);
    for (value, expires) in [
        (&b"1250"[..], false),
        (b"1250", true),
        (b"", true),
        (b"\xff\x00raw", true),
        (br#"{"card": 1250}"#, true),
        // An MD5 digest, and a lock of redis-py.
        (b"9e107d9d372bb6826bd81d3542a419d6", true),
        (b"5b1f0c3e9a7d11ef8c2a0242ac120002", true),
        (too_long.as_bytes(), true),
        (longer_id.as_bytes(), true),
        (ours.expose().as_bytes(), false),
    ] {
        server.cli_bytes(&[b"SET", b"k", value]);
        if expires {
            server.cli(&["EXPIRE", "k", "1000"]);
        }
        let plain = operator.force_release(&key("k")).await.map(drop);
        let conditional = operator
            .force_release_if(&key("k"), &ForceCondition::new())
            .await;
        for result in [plain, conditional.map(drop)] {
            let error = result.expect_err(&String::from_utf8_lossy(value));
            assert_error(&error, BackendErrorKind::Conflict, "`deletes_data`");
            assert_eq!(error.known_cause(), Some(BackendErrorCause::Data));
            assert!(!printed(&error).contains("1250"), "{error}");
        }
        assert_eq!(server.cli(&["DBSIZE"]).integer(), 1, "nothing was changed");

        let outcome = operator.force_release_if(&key("k"), &insisting).await;
        assert_matches!(outcome, Ok(ForceOutcome::Released(_)));
        assert!(!exists(&server, "k"));
        server.cli(&["FLUSHALL"]);
    }
}

/// Kept locks, tickets and the notes of jobs are such entries too. The owners in the history of a
/// job are not random.
#[tokio::test]
async fn an_entry_with_each_form_of_owner_is_deleted() {
    let (server, operator) = server_and_client().await;
    let longest_label = "é".repeat(64);
    let history = "00000000000000000003f2a9c41b7e00:3f2a9c41b7e00 succeeded";
    let mut owners = vec![
        Owner::fresh(Some(&longest_label)).unwrap(),
        Owner::from_exposed(history),
    ];
    // Enough for each variant digit of a UUID.
    owners.extend((0..32).map(|_| Owner::fresh(None).unwrap()));
    for owner in owners {
        take(&operator, &key("k"), &owner).await;
        assert!(operator.force_release(&key("k")).await.unwrap().is_some());
        assert!(!exists(&server, "k"));
    }
}

#[tokio::test]
async fn a_lock_stays_if_no_token_can_be_reserved() {
    let (server, operator) = server_and_client().await;
    take(&operator, &key("k"), &owner()).await;
    server.cli(&["SET", "{k}:fencelock:fence", "no number"]);
    let error = operator.force_release(&key("k")).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Permanent, "fencing counter");
    assert!(exists(&server, "k"));
}
