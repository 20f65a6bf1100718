//! What locks cost etcd.

use futures_util::future::join_all;
use lock_core::backend::UNLIMITED;
use lock_core::{AcquireRequest, LockBackend as _, Ownership, Renew, RenewRequest};
use lock_testkit::server::EtcdServer;
use lock_testkit::tcp_proxy::TcpProxy;

use crate::support::*;

#[tokio::test]
async fn a_pair_writes_twice_and_renewals_and_busy_attempts_do_not_write() {
    need_etcd!();
    let server = EtcdServer::start();
    let (client, key) = (connect(&server.url()).await, key("k"));

    let writes = || {
        [
            "etcd_mvcc_put_total ",
            "etcd_debugging_mvcc_current_revision ",
            "etcd_debugging_lease_granted_total ",
        ]
        .map(|name| server.metric(name).unwrap())
    };
    let mut holder = take(&client, &key, LASTING).await;
    let [puts, revision, leases] = writes();
    for _ in 0..10 {
        renew(&client, &key, &holder, LASTING).await;
        assert!(!is_granted(&client, AcquireRequest::new(&key, &owner(), LASTING)).await);
        client.release(&key, &holder).await.unwrap();
        holder = take(&client, &key, LASTING).await;
    }
    assert_eq!(writes(), [puts + 10.0, revision + 20.0, leases]);
}

#[tokio::test]
async fn a_thousand_held_locks_and_their_watches_need_one_connection() {
    need_etcd!();
    let proxy = TcpProxy::start(SHARED.port());
    let url = format!("etcd://{}/thousand/", proxy.address());
    let client = connect(&url).await;
    let before = proxy.connections();
    let keys: Vec<_> = (0..1000).map(|it| key(&it.to_string())).collect();
    let owners = join_all(keys.iter().map(|key| take(&client, key, LASTING))).await;
    let wakeups = client.wakeups().unwrap();
    let watches = join_all(keys.iter().map(|key| wakeups.subscribe(key, None))).await;
    assert!(watches.iter().all(Result::is_ok));
    let renewals = keys.iter().zip(&owners);
    let renewals =
        renewals.map(|(key, owner)| RenewRequest::new(key, owner, LASTING, Renew::AtLeast));
    let answers = client.renew(&renewals.collect::<Vec<_>>()).await;
    assert_eq!(
        answers
            .iter()
            .filter(|it| matches!(it, Ok(Ownership::Held)))
            .count(),
        1000
    );
    assert_eq!(proxy.connections(), before);
}

#[tokio::test]
async fn of_a_crowd_exactly_as_many_join_as_the_lock_has_places() {
    need_etcd!();
    let client = connect(&format!("{}/crowd/", SHARED.url())).await;
    for (limit, holders) in [(1, 1), (50, 50), (UNLIMITED, 160)] {
        let key = key(&limit.to_string());
        let join = async |_| {
            let owner = owner();
            let request = AcquireRequest::new(&key, &owner, LASTING).with_at_most(limit);
            usize::from(is_granted(&client, request).await)
        };
        let granted: usize = join_all((0..160).map(join)).await.into_iter().sum();
        assert_eq!(granted, holders);
        assert_eq!(keys_in(&format!("/crowd/{limit}/")).len(), holders);
    }
}

#[tokio::test]
async fn a_dropped_subscription_ends_its_watch() {
    need_etcd!();
    let server = EtcdServer::start();
    let watches = || server.metric("etcd_debugging_mvcc_watcher_total ");
    let wakeups = connect(&server.url()).await.wakeups().unwrap();
    let subscription = wakeups.subscribe(&key("k"), None).await.unwrap();
    assert_eq!(watches(), Some(1.0));
    drop(subscription);
    eventually("the watch ends", async || watches() == Some(0.0)).await;
}
