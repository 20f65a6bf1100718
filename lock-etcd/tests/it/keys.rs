//! The keys and values in etcd, and lists of locks.

use std::assert_matches;

use lock_core::backend::UNLIMITED;
use lock_core::{AcquireRequest, Attempt, ForceRelease as _, LockBackend as _, Owner};

use crate::support::*;

#[tokio::test]
async fn an_entry_has_the_stored_format() {
    need_etcd!();
    let client = connect(&format!("{}?folder=format", SHARED.url())).await;
    let (key, owner) = (key("a/b"), Owner::from_exposed("someone:web 1"));
    let request = AcquireRequest::new(&key, &owner, LASTING - SECOND / 2);
    assert!(is_granted(&client, request.with_tokens(3)).await);
    assert_eq!(
        SHARED.cli(&["get", "--prefix", "format/"]),
        "format/a%2Fb/fencelock-0\n\
         fencelock limit=1 owner=someone:web 1\n\
         ttl=300 term=2 tokens=3 first=0 fixed=false\n"
    );
}

#[tokio::test]
async fn locks_with_slashes_are_independent_and_are_listed_by_their_names() {
    need_etcd!();
    let client = connect(&format!("{}/slashes/", SHARED.url())).await;
    let names = ["/", "//", "/c", "c", "c%2Fd", "c-", "c/", "c/d"];
    for name in names {
        take(&client, &key(name), LASTING).await;
    }
    let list = async |prefix| {
        let locks = client.list(prefix, 99).await.unwrap().into_iter();
        locks
            .map(|(key, _)| key.as_str().to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(list("").await, names);
    assert_eq!(list("c/").await, ["c/", "c/d"]);
}

#[tokio::test]
async fn a_list_counts_readers_across_its_pages_and_leaves_data_out() {
    need_etcd!();
    // Without a folder, and next to the keys of all other tests.
    let client = connect(&SHARED.url()).await;
    SHARED.cli(&["put", "list:a/setting", "data"]);
    for name in ["list:b", "list:c", "list:d"] {
        for _ in 0..100 {
            let (key, owner) = (key(name), owner());
            let request = AcquireRequest::new(&key, &owner, LASTING).with_at_most(UNLIMITED);
            assert!(is_granted(&client, request).await);
        }
    }
    let others = async |prefix, at_most| {
        let locks = client.list(prefix, at_most).await.unwrap();
        locks.iter().map(|(_, it)| it.others).collect::<Vec<_>>()
    };
    assert_eq!(others("list:", 9).await, [99; 3]);
    assert_eq!(others("list:", 2).await, [99; 2]);
    assert_eq!(others("list:", 0).await, [0_u32; 0]);
    assert_eq!(others("", 1).await.len(), 1);
}

#[tokio::test]
async fn a_lock_with_the_name_of_a_folder_is_busy_and_force_leaves_the_folder_alone() {
    need_etcd!();
    let inner = connect(&format!("{}/outer/inner/", SHARED.url())).await;
    take(&inner, &key("job"), LASTING).await;
    let (outer, key) = (
        connect(&format!("{}/outer/", SHARED.url())).await,
        key("inner"),
    );
    let attempt = outer
        .try_acquire(AcquireRequest::new(&key, &owner(), LASTING))
        .await;
    let forced = outer.force_release(&key).await;
    assert_matches!(attempt, Ok(Attempt::Busy(_)));
    assert!(
        forced
            .unwrap_err()
            .to_string()
            .contains("/outer/inner/job/")
    );
    assert_eq!(keys_in("/outer/"), ["/outer/inner/job/fencelock-0"]);
}
