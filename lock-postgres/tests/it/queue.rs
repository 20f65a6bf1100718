//! The queue of waiters, and clients that cannot use it.

use std::assert_matches;

use futures_util::FutureExt as _;
use lock_core::backend::UNLIMITED;
use lock_core::{AcquireRequest, Attempt, LockBackend as _, LockKey, Moment, Place, Wakeup};
use lock_postgres::PostgresBackend;
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::time::timeout;

use crate::support::*;

/// Enters the queue of `key` as lock-core does, and stays alive in it.
pub(crate) async fn enter(
    backend: &PostgresBackend,
    key: &LockKey,
    at_most: u32,
) -> (Place, Box<dyn Wakeup>) {
    let me = owner();
    let mut request = AcquireRequest::new(key, &me, TTL).with_at_most(at_most);
    request.max_silence = TTL;
    let place = busy(backend, request).await.place.unwrap();
    let wakeups = backend.wakeups().unwrap();
    let mut wakeup = wakeups.subscribe(key, Some(&place)).await.unwrap();
    busy(backend, request.with_place(Some(&place))).await;
    // The listener wakes all subscribers when it has connected.
    let _ = wakeup.notified().now_or_never();
    (place, wakeup)
}

#[tokio::test]
async fn a_release_wakes_the_leading_waiters_that_fit_and_no_other() {
    let (_server, backend) = server_and_client().await;
    let (k, me, wakeups) = (key("k"), owner(), backend.wakeups().unwrap());
    take(&backend, &k, &me).await;
    let mut waiters = Vec::new();
    for at_most in [UNLIMITED, UNLIMITED, 1, UNLIMITED] {
        waiters.push(enter(&backend, &k, at_most).await);
    }
    // Its message is the last one of each release.
    let mut watcher = wakeups.subscribe(&k, None).await.unwrap();
    let mut woken = async |waiters: &mut [(Place, Box<dyn Wakeup>)]| {
        timeout(TTL, watcher.notified()).await.unwrap();
        let all = waiters
            .iter_mut()
            .map(|(_, it)| it.notified().now_or_never().is_some());
        all.collect::<Vec<_>>()
    };
    backend.release(&k, &me).await.unwrap();
    assert_eq!(woken(&mut waiters).await, [true, true, false, false]);
    wakeups.leave(&k, &waiters[2].0).await.unwrap();
    assert!(woken(&mut waiters).await[3]);
}

#[tokio::test]
async fn the_turns_of_a_long_queue_rarely_send_a_message_to_all() {
    let (server, backend) = server_and_client().await;
    let (k, mut holder, wakeups) = (key("k"), owner(), backend.wakeups().unwrap());
    let start = Moment::now();
    take(&backend, &k, &holder).await;
    let processes = [backend.clone(), client_of(&server.url()).await];
    let mut queue = Vec::new();
    for process in processes.iter().cycle().take(45) {
        queue.push((process, enter(process, &k, 1).await));
    }
    let mut watcher = wakeups.subscribe(&k, None).await.unwrap();
    let mut heard_by_all = 0;
    for (process, (place, mut wakeup)) in queue.drain(..40) {
        backend.release(&k, &holder).await.unwrap();
        timeout(60 * SECOND, wakeup.notified()).await.unwrap();
        holder = owner();
        let request = AcquireRequest::new(&k, &holder, TTL).with_place(Some(&place));
        let answer = process.try_acquire(request).await.unwrap();
        assert_matches!(answer, Attempt::Granted(_));
        heard_by_all += u128::from(watcher.notified().now_or_never().is_some());
    }
    let quarters = start.elapsed().as_millis() / 250 + 1;
    assert!(heard_by_all <= quarters, "{heard_by_all} in {quarters}");
    for (_, (_, mut wakeup)) in queue {
        assert!(wakeup.notified().now_or_never().is_none());
    }
}

#[tokio::test]
async fn a_client_without_wakeups_gets_no_place_and_does_not_wait_for_the_queue() {
    let (_server, backend) = server_and_client().await;
    let deaf = backend.clone().without_wakeups();
    let (k, me, other) = (key("k"), owner(), owner());
    take(&backend, &k, &me).await;
    let _waiter = enter(&backend, &k, 1).await;
    let request = AcquireRequest::new(&k, &other, TTL);
    assert_eq!(busy(&deaf, request).await.place, None);
    backend.release(&k, &me).await.unwrap();
    busy(&backend, request).await;
    let granted = deaf.try_acquire(request).await.unwrap();
    assert_matches!(granted, Attempt::Granted(_));
}

#[tokio::test]
async fn an_attempt_behind_a_blocked_waiter_names_the_transaction() {
    let (server, backend) = server_and_client().await;
    let (guard, mut client) = (
        lock(&backend).acquire().await.unwrap(),
        connect(&server.url()).await,
    );
    let _transaction = backend.begin_checked(&mut client, &guard).await.unwrap();
    let _waiter = enter(&backend, guard.key(), 1).await;
    server.sql("UPDATE fencelock SET owner = NULL, ends = now() - interval '1 s'");
    let refused = busy(&backend, AcquireRequest::new(guard.key(), &owner(), TTL)).await;
    assert_says(&refused.holder, "a transaction");
}

#[tokio::test]
async fn a_waiter_polls_in_the_queue_if_its_listener_is_in_another_database() {
    let (server, backend) = server_and_client().await;
    let (k, elsewhere) = (key("k"), server.url_for("postgres", "template1"));
    let backend = backend.with_listener(elsewhere).unwrap();
    take(&backend, &k, &owner()).await;
    let refused = backend.wakeups().unwrap().subscribe(&k, None).await;
    assert_says(
        &refused.unwrap_err(),
        "not the database that stores the locks",
    );
    let busy = busy(&backend, AcquireRequest::new(&k, &owner(), TTL)).await;
    assert!(busy.place.is_some() && busy.recheck < Some(SECOND));
}

#[tokio::test]
async fn a_waiter_keeps_its_place_while_the_listener_cannot_connect() {
    let (server, backend) = server_and_client().await;
    let (proxy, k) = (TcpProxy::start(server.port()), key("k"));
    let url = format!(
        "postgres://postgres@{}/postgres?connect_timeout=5",
        proxy.address()
    );
    let backend = backend.with_listener(url).unwrap();
    take(&backend, &k, &owner()).await;
    let (place, _wakeup) = enter(&backend, &k, 1).await;
    // A server that is silent fails the next connection.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    proxy.redirect(silent.local_addr().unwrap());
    proxy.cut();
    while backend.wakeups().unwrap().subscribe(&k, None).await.is_ok() {
        tokio::time::sleep(10 * MS).await;
    }
    let me = owner();
    let request = AcquireRequest::new(&k, &me, TTL).with_place(Some(&place));
    assert_eq!(busy(&backend, request).await.place, Some(place.clone()));
}
