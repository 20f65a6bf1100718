//! A URL whose hosts belong to several clusters.

use lock_core::{
    AcquireRequest, BackendError, BackendErrorKind, LockBackend as _, Moment, Ownership,
};
use lock_etcd::EtcdBackend;
use lock_testkit::server::{EtcdCluster, EtcdServer, Port};
use lock_testkit::tcp_proxy::TcpProxy;

use crate::support::*;

fn url(ports: [u16; 2]) -> String {
    format!(
        "etcd://127.0.0.1:{},127.0.0.1:{}/hosts/",
        ports[0], ports[1]
    )
}

async fn try_new_lock(client: &EtcdBackend) -> Result<(), BackendError> {
    let (key, owner) = (key(&fastrand::u64(..).to_string()), owner());
    let request = AcquireRequest::new(&key, &owner, LASTING);
    client.try_acquire(request).await.map(drop)
}

fn is_refusal(result: Result<(), BackendError>) -> bool {
    result.is_err_and(|error| error.to_string().contains("different clusters"))
}

#[tokio::test]
async fn two_clusters_are_refused_in_each_order_also_with_the_same_id() {
    need_etcd!();
    // Both get the same cluster ID, as two machines with the default settings do.
    let unused = Port::free();
    let peer = format!("http://127.0.0.1:{}", unused.number());
    let advertised = format!("--initial-advertise-peer-urls={peer}");
    let cluster = format!("--initial-cluster=a={peer}");
    let twins = [(); 2].map(|()| EtcdServer::start_with(&["--name=a", &advertised, &cluster]));
    let [one, twin] = twins.each_ref().map(EtcdServer::port);
    let other = SHARED.port();
    for ports in [[one, other], [other, one], [one, twin], [twin, one]] {
        let client = EtcdBackend::connect_lazy(url(ports)).unwrap();
        let error = try_new_lock(&client).await.unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
        assert!(is_refusal(Err(error)), "{ports:?}");
        client.inspect(&key("k")).await.unwrap();
    }
}

#[tokio::test]
async fn another_cluster_that_starts_later_stops_only_new_locks() {
    need_etcd!();
    let mut late = EtcdServer::start();
    late.stop();
    let home = TcpProxy::start(SHARED.port());
    let client = connect(&url([home.port(), late.port()])).await;
    let key = key("held");
    let holder = take(&client, &key, LASTING).await;
    // A new connection tries the next host first.
    let renew_after_a_cut = async || {
        home.cut();
        eventually("the client reconnects", async || {
            client.inspect(&key).await.is_ok()
        })
        .await;
        renew(&client, &key, &holder, LASTING).await;
    };

    late.restart();
    renew_after_a_cut().await;
    eventually("attempts fail", async || {
        is_refusal(try_new_lock(&client).await)
    })
    .await;
    renew_after_a_cut().await;
    let error = try_new_lock(&client).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
    take(&client, &key.__helper("done1").unwrap(), LASTING).await;
    let released = client.release(&key, &holder).await;
    assert_eq!(released.unwrap(), Ownership::Held);

    late.stop();
    eventually("attempts succeed again", async || {
        try_new_lock(&client).await.is_ok()
    })
    .await;
}

#[tokio::test]
async fn a_client_moves_to_the_other_cluster_once_its_own_has_stopped() {
    need_etcd!();
    let mut home = EtcdServer::start();
    let client = EtcdBackend::connect_lazy(url([home.port(), SHARED.port()])).unwrap();
    assert!(is_refusal(try_new_lock(&client).await));
    home.stop();
    eventually("attempts succeed", async || {
        try_new_lock(&client).await.is_ok()
    })
    .await;
}

#[tokio::test]
async fn a_host_with_other_users_does_not_stop_a_reconnect() {
    need_etcd!();
    let other = EtcdServer::start();
    require_login(&other, "secret");
    let home = TcpProxy::start(SHARED.port());
    let client = connect(&url([home.port(), other.port()])).await;
    home.cut();
    eventually("the client reconnects", async || {
        client.inspect(&key("k")).await.is_ok() && home.connections() > 1
    })
    .await;
}

#[tokio::test]
async fn a_new_cluster_behind_all_hosts_is_a_restore() {
    need_etcd!();
    let restored = EtcdServer::start();
    let hosts = [(); 2].map(|()| TcpProxy::start(SHARED.port()));
    let client = connect(&url(hosts.each_ref().map(TcpProxy::port))).await;
    try_new_lock(&client).await.unwrap();
    for host in &hosts {
        host.redirect(([127, 0, 0, 1], restored.port()).into());
    }
    hosts.iter().for_each(TcpProxy::cut);
    eventually("attempts succeed again", async || {
        try_new_lock(&client).await.is_ok()
    })
    .await;
    assert!(!restored.cli(&["get", "--prefix", "/hosts/"]).is_empty());
}

#[tokio::test]
async fn a_frozen_member_does_not_delay_the_first_lock() {
    need_etcd!();
    let cluster = EtcdCluster::start();
    let leader = &cluster.members[cluster.leader()];
    let frozen = cluster.members.iter().find(|it| it.port() != leader.port());
    let frozen = frozen.unwrap();
    frozen.pause();
    // The wait for a host that is not a member takes half a second.
    eventually(
        "a new client gets its first lock without a wait",
        async || {
            let start = Moment::now();
            let client = connect(&url([leader.port(), frozen.port()])).await;
            try_new_lock(&client).await.is_ok() && start.elapsed() < SECOND / 2
        },
    )
    .await;
}

#[tokio::test]
async fn a_frozen_host_that_is_no_member_stops_no_lock() {
    need_etcd!();
    let frozen = SHARED.grpc_proxy();
    frozen.pause();
    let client = EtcdBackend::connect_lazy(url([SHARED.port(), frozen.port()])).unwrap();
    try_new_lock(&client).await.unwrap();
    // Otherwise the wait would count against the timeout of the first attempt.
    eventually("`connect` has waited for the host", async || {
        let client = connect(&url([SHARED.port(), frozen.port()])).await;
        let attempt = tokio::time::timeout(SECOND / 4, try_new_lock(&client)).await;
        attempt.is_ok_and(|result| result.is_ok())
    })
    .await;
}
