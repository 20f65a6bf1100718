//! Grants that count only when replicas have them.

use std::sync::atomic::{AtomicBool, Ordering};

use lock_testkit::server::RedisReplicas;

use crate::setups::replicas::{Replicated, builder};
use crate::support::fixture::shared;
use crate::support::*;

async fn careful(pair: &RedisReplicas, least: u16) -> Backend {
    builder(&pair.primary.url(), least).connect().await.unwrap()
}

#[tokio::test]
async fn replicas_have_a_grant_before_the_attempt_returns() {
    let pair = RedisReplicas::start(2);
    let backend = careful(&pair, 2).await;
    for n in 0..50 {
        let key = key(&format!("k{n}"));
        take(&backend, &key, &owner()).await;
        for replica in &pair.replicas {
            assert!(exists(replica, key.as_str()), "{key}");
        }
    }
}

/// The error of taking `key` while a replica does not respond. Renewals of `kept`, at the same
/// server, go on meanwhile.
async fn refused_beside_renewals(
    backend: &Backend,
    [kept, key]: [&LockKey; 2],
    mine: &Owner,
) -> BackendError {
    let is_over = AtomicBool::new(false);
    let renewals = async {
        let mut count = 0;
        while !is_over.load(Ordering::SeqCst) {
            still_held(renew(backend, kept, mine, TTL, Renew::AtLeast).await);
            count += 1;
        }
        count
    };
    let refusal = async {
        let refusal = soon("a refusal", attempt(backend, key, mine)).await;
        is_over.store(true, Ordering::SeqCst);
        refusal.unwrap_err()
    };
    let (count, error) = tokio::join!(renewals, refusal);
    assert!(count > 10, "{count} renewals while a grant waited");
    error
}

#[tokio::test]
async fn a_grant_that_replicas_do_not_get_is_undone() {
    let pair = RedisReplicas::start(1);
    let (kept, key, mine) = (key("kept"), key("k"), owner());
    // There are too few replicas.
    let error = attempt(&careful(&pair, 2).await, &key, &mine).await;
    let reason = "1 of 2 replicas";
    assert_error(&error.unwrap_err(), BackendErrorKind::Transient, reason);
    assert!(!exists(&pair.primary, "k"));

    let backend = careful(&pair, 1).await;
    take(&backend, &kept, &mine).await;
    pair.replicas[0].pause();
    let error = refused_beside_renewals(&backend, [&kept, &key], &mine).await;
    assert_error(&error, BackendErrorKind::Transient, "0 of 1 replicas");
    assert!(!exists(&pair.primary, "k") && exists(&pair.primary, "kept"));
    pair.replicas[0].resume();
    eventually("the replica answers again", async || {
        attempt(&backend, &key, &mine).await.is_ok()
    })
    .await;
}

#[tokio::test]
async fn the_first_error_names_a_missing_right_to_wait_for_replicas() {
    let primary = &shared::<Replicated>().primary;
    primary.add_user("hasty", "pw", LEAST_RIGHTS);
    let rights = format!("{LEAST_RIGHTS} {RIGHTS_TO_ASK} +wait");
    primary.add_user("careful", "pw", &rights);
    let connect = async |user| {
        let builder = builder(&primary.url_for(user, "pw"), 1);
        builder.connect().await.unwrap()
    };
    let (key, mine) = (prefixed("acl"), owner());
    let error = attempt(&connect("hasty").await, &key, &mine).await;
    assert_error(&error.unwrap_err(), BackendErrorKind::Permanent, "'wait'");
    assert!(!exists(primary, "lock:acl"));
    primary.cli(&["ACL", "LOG", "RESET"]);
    let careful = connect("careful").await;
    take(&careful, &key, &mine).await;
    still_held(careful.release(&key, &mine).await);
    assert_eq!(all_refusals(primary), Vec::<String>::new());
}

#[tokio::test]
async fn a_grant_is_undone_if_the_answer_to_wait_is_lost() {
    let pair = RedisReplicas::start(1);
    let proxy = Proxy::start(pair.primary.port()).await;
    let backend = builder(&proxy.url(), 1).connect().await.unwrap();
    let waits = proxy.on(Match::command(["WAIT"])).always();
    let _ = waits.action(Action::cut_after_forwarding());
    let answer = soon("an error", attempt(&backend, &key("k"), &owner())).await;
    let error = answer.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
    assert!(!exists(&pair.primary, "k"));
}

#[tokio::test]
async fn on_a_cluster_a_grant_waits_for_the_replicas_of_its_master() {
    let cluster = lock_testkit::server::RedisCluster::start_with_replicas();
    let builder = unpaused(Backend::cluster(cluster.urls())).with_replicas(1);
    let (backend, mine) = (builder.connect().await.unwrap(), owner());
    for name in ["a", "b", "c", "d", "e", "f"] {
        take(&backend, &key(name), &mine).await;
        let replica = &cluster.nodes[cluster.master_of(cluster.slot_of(name)) + 3];
        assert!(replica.cli(&["DBSIZE"]).integer() >= 2, "{name}");
    }
    let master = cluster.master_of(cluster.slot_of("a"));
    cluster.nodes[master + 3].pause();
    let keys = [&key("a"), &key("{a}2")];
    let error = refused_beside_renewals(&backend, keys, &mine).await;
    assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
    assert!(!exists(&cluster.nodes[master], "{a}2"));
    // Another master's replica has nothing to do with that.
    let elsewhere = names_on(&cluster, (master + 1) % 3).next().unwrap();
    take(&backend, &key(&elsewhere), &mine).await;
}
