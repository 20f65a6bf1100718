//! What the backend sends, and what it does if the server rejects a part of that.

use std::assert_matches;

use futures_util::future::join_all;
use lock_core::{
    AcquireRequest, Attempt, BackendErrorKind, ForceRelease as _, LockBackend as _, LockError,
    LockKey, Locks, Owner, Ownership, Renew, RenewRequest,
};
use lock_mongodb::MongodbBackend;
use lock_testkit::eventually;
use lock_testkit::server::MongodbServer;
use lock_testkit::tcp_proxy::TcpProxy;
use mongodb::bson::{Document, doc};
use tokio::time::{sleep, timeout};

use crate::support::{SECOND, SECURE, SET, locks, needs_server, new_name, start_set, url_through};

/// How often the server has run each of these commands.
fn counts<const N: usize>(server: &MongodbServer, commands: [&str; N]) -> [i64; N] {
    let status = server.run("admin", doc! { "serverStatus": 1 });
    let all = status
        .get_document("metrics")
        .unwrap()
        .get_document("commands")
        .unwrap();
    commands.map(|name| all.get_document(name).unwrap().get_i64("total").unwrap())
}

fn fail(server: &MongodbServer, command: &str, mut how: Document) {
    how.extend(doc! { "failCommands": [command], "appName": "failing" });
    let point = doc! { "configureFailPoint": "failCommand", "mode": "alwaysOn", "data": how };
    server.run("admin", point);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pair_has_two_writes_and_at_most_one_read() {
    needs_server!();
    let server = MongodbServer::start();
    server.run("shop", doc! { "create": "fencelock" });
    let lock = locks(server.url()).await.lock("k");
    for expected in [[1, 2], [0, 2]] {
        let before = counts(&server, ["find", "update"]);
        lock.try_acquire().await.unwrap().release().await.unwrap();
        let after = counts(&server, ["find", "update"]);
        assert_eq!([after[0] - before[0], after[1] - before[1]], expected);
    }
}

/// One of them is lost, which makes the others ask which writes were applied. The server rejects
/// another one.
#[tokio::test]
async fn the_renewals_of_many_locks_share_commands_and_each_gets_its_own_answer() {
    needs_server!();
    let server = MongodbServer::start();
    server.run("shop", doc! { "create": "fencelock" });
    let backend = MongodbBackend::connect(server.url()).await.unwrap();
    let (owner, ttl) = (Owner::fresh(None).unwrap(), 300 * SECOND);
    let keys = Vec::from_iter((0..500).map(|number| LockKey::new(("k", number)).unwrap()));
    let attempts = keys
        .iter()
        .map(|key| backend.try_acquire(AcquireRequest::new(key, &owner, ttl)));
    let attempts = join_all(attempts).await;
    assert!(
        attempts
            .iter()
            .all(|it| matches!(it, Ok(Attempt::Granted(_)))),
        "{attempts:?}"
    );
    let statement = doc! { "q": { "_id": keys[7].as_str() }, "limit": 1 };
    server.run(
        "shop",
        doc! { "delete": "fencelock", "deletes": [statement] },
    );

    let validator = doc! { "_id": { "$ne": keys[8].as_str() } };
    server.run(
        "shop",
        doc! { "collMod": "fencelock", "validator": validator },
    );

    let [before] = counts(&server, ["update"]);
    let renewals = keys
        .iter()
        .map(|key| RenewRequest::new(key, &owner, ttl, Renew::AtLeast));
    let answers = backend.renew(&Vec::from_iter(renewals)).await;
    let [after] = counts(&server, ["update"]);
    assert!(after - before <= 4, "{} commands", after - before);
    for (number, answer) in answers.into_iter().enumerate() {
        let expected = match number {
            7 => Ok(Ownership::Absent),
            8 => Err(BackendErrorKind::Permanent),
            _ => Ok(Ownership::Held),
        };
        assert_eq!(answer.map_err(|error| error.kind()), expected, "{number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_write_concern_is_unknown_and_waiters_poll_without_a_change_stream() {
    needs_server!();
    let set = start_set();
    let (primary, other) = (&set.members[0], locks(set.url()).await);
    let failing = locks(set.url() + "&appName=failing").await;

    fail(
        primary,
        "update",
        doc! { "writeConcernError": { "code": 64, "errmsg": "timed out" } },
    );
    let error = failing.lock("unknown").try_acquire().await.unwrap_err();
    assert_matches!(error, LockError::Unknown { .. });
    assert!(error.to_string().contains("majority"), "{error}");
    let is_free = async || other.lock("unknown").status().await.unwrap().is_none();
    eventually("the entry of the attempt is released", is_free).await;

    fail(primary, "aggregate", doc! { "errorCode": 13 });
    assert_waiter_is_served(&other, &failing).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lazy_waiter_polls_a_standalone_server() {
    needs_server!();
    let lazy = MongodbBackend::builder(SECURE.url())
        .connect_lazy()
        .unwrap();
    assert_waiter_is_served(&locks(SECURE.url()).await, &Locks::new(lazy)).await;
}

/// The ttl of the holder is longer than the wait.
async fn assert_waiter_is_served(holder: &Locks, waiter: &Locks) {
    let name = new_name();
    let guard = holder.lock(&name).try_acquire().await.unwrap();
    let lock = waiter.lock(&name).with_wait(60 * SECOND);
    let (next, released) = tokio::join!(lock.acquire(), async {
        sleep(2 * SECOND).await;
        guard.release().await
    });
    released.unwrap();
    next.unwrap().release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn many_subscriptions_share_one_change_stream() {
    needs_server!();
    let proxy = TcpProxy::start(SET.members[0].port());
    let url = url_through(&SET.members[0], proxy.port());
    let backend = MongodbBackend::connect(url).await.unwrap();
    let (wakeups, before) = (backend.wakeups().unwrap(), proxy.connections());
    let keys = Vec::from_iter((0..500).map(|_| LockKey::new(new_name()).unwrap()));
    let subscriptions = join_all(keys.iter().map(|key| wakeups.subscribe(key, None))).await;
    let other = locks(SET.url()).await;
    let guards = join_all(
        keys.iter()
            .map(async |key| other.lock(key.name()).acquire().await),
    );
    assert!(guards.await.iter().all(Result::is_ok));
    for subscription in subscriptions {
        let mut subscription = subscription.unwrap();
        let woken = tokio::time::timeout(60 * SECOND, subscription.notified());
        woken.await.unwrap();
    }
    assert!(proxy.connections() - before <= 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_subscription_hears_only_of_its_keys() {
    needs_server!();
    let proxy = TcpProxy::start(SET.members[0].port());
    let backend = MongodbBackend::connect(url_through(&SET.members[0], proxy.port())).await;
    let (wakeups, other) = (backend.unwrap().wakeups().unwrap(), locks(SET.url()).await);
    let take = async |name: String| other.lock(name).acquire().await.unwrap();
    let (mut subscriptions, limit) = (Vec::new(), 60 * SECOND);
    // The second key is outside the filter for the first.
    for name in [new_name(), new_name()] {
        let key = LockKey::new(&name).unwrap();
        let mut subscription = wakeups.subscribe(&key, None).await.unwrap();
        let _ = timeout(SECOND, subscription.notified()).await;
        let guard = take(name).await;
        timeout(5 * SECOND, subscription.notified()).await.unwrap();
        // The narrower stream wakes all subscribers.
        let _ = timeout(limit / 3, subscription.notified()).await;
        let before = proxy.bytes_from_server();
        let _unrelated = join_all((0..300).map(|_| take(new_name()))).await;
        guard.release().await.unwrap();
        timeout(limit, subscription.notified()).await.unwrap();
        let bytes = proxy.bytes_from_server() - before;
        assert!(bytes < 20_000, "{bytes}");
        subscriptions.push(subscription);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_of_atlas_and_a_required_api_version_are_permanent_and_named() {
    needs_server!();
    let server = MongodbServer::start();
    server.run("shop", doc! { "create": "fencelock" });
    let lock = locks(server.url() + "&appName=failing").await.lock("k");
    fail(&server, "update", doc! { "errorCode": 8000 });
    let error = lock.try_acquire().await.unwrap_err();
    assert!(
        !error.is_retryable() && error.to_string().contains("quota"),
        "{error}"
    );

    server.run(
        "admin",
        doc! { "setParameter": 1, "requireApiVersion": true },
    );
    let error = MongodbBackend::connect(server.url()).await.unwrap_err();
    assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
    assert!(error.to_string().contains("requireApiVersion"), "{error}");
}

#[tokio::test]
async fn a_batch_of_releases_reports_losses_after_other_holders_came_and_went() {
    needs_server!();
    let backend = MongodbBackend::connect(SET.url()).await.unwrap();
    let rival = MongodbBackend::connect(SET.url()).await.unwrap();
    let owner = Owner::fresh(None).unwrap();
    let keys = Vec::from_iter((0..17).map(|number| LockKey::new(("batch", number)).unwrap()));
    for key in &keys {
        let request = AcquireRequest::new(key, &owner, 300 * SECOND);
        backend.try_acquire(request).await.unwrap();
    }
    let mut expected = vec![Ownership::Held; keys.len()];
    for lost in [7, 8] {
        rival.force_release(&keys[lost]).await.unwrap().unwrap();
        for _ in 0..2 {
            let next = Owner::fresh(None).unwrap();
            let request = AcquireRequest::new(&keys[lost], &next, 300 * SECOND);
            rival.try_acquire(request).await.unwrap();
            rival.release(&keys[lost], &next).await.unwrap();
        }
        expected[lost] = Ownership::Absent;
    }
    let results = join_all(keys.iter().map(|key| backend.release(key, &owner))).await;
    assert_eq!(
        Vec::from_iter(results.into_iter().map(Result::unwrap)),
        expected
    );
}
