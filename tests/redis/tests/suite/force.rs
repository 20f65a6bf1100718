//! Releasing locks by force where the entry is not ours.

use lock_core::ForceRelease;

use crate::support::*;

#[tokio::test]
async fn force_release_deletes_foreign_values() {
    let (server, operator) = server_and_client().await;
    server.cli_bytes(&[b"SET", b"k", b"\xff\x00raw"]);
    let forced = operator.force_release(&key("k")).await.unwrap().unwrap();
    assert_eq!((forced.holder.label, forced.holder.remaining), (None, None));
    assert!(!exists(&server, "k"));

    server.cli(&["SET", "k", "x"]);
    server.cli(&["SET", "{k}:fencelock:fence", "no number"]);
    operator.force_release(&key("k")).await.unwrap_err();
    assert_eq!(server.cli(&["GET", "k"]).text(), "x", "nothing was changed");
}
