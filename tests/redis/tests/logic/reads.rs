//! Concurrent reads: they share a request, and each has its own response.

use std::assert_matches;

use futures_util::future::join_all;
use lock_core::{ForceRelease as _, Holder, Per, Period};

use crate::logic::batches::send_batches;
use crate::support::*;

/// A client that knows that `url` leads to one server, and has loaded the scripts of reads.
async fn used(url: &str) -> Backend {
    let backend = connected(url).await;
    let keys = ["1", "2", "3"].map(prefixed);
    send_batches(&backend, &keys).await;
    backend.inspect(&keys[0]).await.unwrap();
    backend.details(&keys[0]).await.unwrap();
    backend
}

fn label(holder: Result<Option<Holder>, BackendError>) -> Result<Option<String>, BackendErrorKind> {
    let holder = holder.map_err(|error| error.kind())?;
    Ok(holder.and_then(|holder| holder.label))
}

#[tokio::test]
async fn a_run_of_a_job_takes_at_most_16_requests_and_finding_it_done_takes_one() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let backend = used(&proxy.url()).await;
    let period = Period::now(Per::Day).unwrap();
    let requests_of = async |name: &str, runs: bool| {
        let locks = Locks::new(backend.clone()).with_options(lasting());
        let job = locks.lock(name).once_in(period.clone());
        let before = calls(&server, "evalsha");
        let guard = job.try_acquire().await.unwrap();
        assert_eq!(guard.is_some(), runs);
        if let Some(guard) = guard {
            guard.done().await.unwrap();
        }
        // The history is written in the background.
        locks.shutdown().await;
        calls(&server, "evalsha") - before
    };
    // The first run loads the scripts.
    requests_of("first", true).await;
    let run = requests_of("job", true).await;
    assert!(run <= 16, "{run} requests");
    assert_eq!(requests_of("job", false).await, 1);
}

#[tokio::test]
async fn each_read_of_a_batch_has_its_own_result() {
    let server = RedisServer::start();
    let backend = used(&server.url()).await;
    let keys: Vec<_> = (0..49).map(|number| key(&number.to_string())).collect();
    let mut expected = vec![Ok(None); keys.len()];
    for number in (0..keys.len()).step_by(3) {
        let holder = Owner::fresh(Some(&number.to_string())).unwrap();
        take(&backend, &keys[number], &holder).await;
        expected[number] = Ok(Some(number.to_string()));
    }
    server.cli(&["LPUSH", "7", "data"]);
    expected[7] = Err(BackendErrorKind::Conflict);

    let before = calls(&server, "evalsha");
    let holders = join_all(keys.iter().map(|key| backend.inspect(key))).await;
    let details = join_all(keys.iter().map(|key| backend.details(key))).await;
    // The first read of each kind goes alone, and the others in two batches.
    assert_eq!(calls(&server, "evalsha") - before, 6);
    let of_details = details.into_iter().map(|details| Ok(details?.holder()));
    assert_eq!(Vec::from_iter(of_details.map(label)), expected);
    assert_eq!(Vec::from_iter(holders.into_iter().map(label)), expected);
}

#[tokio::test]
async fn a_forbidden_key_fails_only_its_own_read() {
    let server = RedisServer::start();
    server.add_user("locks", "pw", LEAST_RIGHTS);
    let backend = used(&server.url_for("locks", "pw")).await;
    let keys = [
        prefixed("a"),
        prefixed("b"),
        key("forbidden"),
        prefixed("c"),
    ];
    take(&backend, &keys[1], &owner()).await;
    let holders = join_all(keys.iter().map(|key| backend.inspect(key))).await;
    let expected = [
        Ok(None),
        Ok(Some("tester".to_owned())),
        Err(BackendErrorKind::Permanent),
        Ok(None),
    ];
    assert_eq!(Vec::from_iter(holders.into_iter().map(label)), expected);
}

#[tokio::test]
async fn a_lost_reply_fails_each_read_of_its_batch() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let backend = used(&proxy.url()).await;
    let notes = ["done1", "done2"].map(|kind| key("job").__helper(kind).unwrap());
    let batches = Match::inspect()
        .key(notes[0].as_str())
        .key(notes[1].as_str());
    let cuts = proxy
        .on(batches)
        .always()
        .action(Action::cut_after_forwarding());
    let holders = join_all(notes.iter().map(|note| backend.inspect(note))).await;
    assert!(cuts.count() > 0);
    assert!(holders.iter().all(Result::is_err), "{holders:?}");
}

#[tokio::test]
async fn a_read_joins_no_batch_that_was_sent_before_it_began() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let backend = used(&proxy.url()).await;
    let notes = ["done1", "done2"].map(|kind| key("job").__helper(kind).unwrap());
    let read = || join_all(notes.iter().map(|note| backend.inspect(note)));
    let gate = Gate::new();
    let batches = proxy.on(Match::inspect()).always();
    let batches = batches.action(Action::hold_replies(&gate));
    let before = calls(&server, "evalsha");
    let later = async {
        let has_run = async || calls(&server, "evalsha") > before;
        eventually("the server has run the first batch", has_run).await;
        server.cli(&["SET", notes[1].as_str(), "note"]);
        let open = async {
            batches.reach(2).await;
            gate.open();
        };
        tokio::join!(read(), open).0
    };
    let (earlier, later) = tokio::join!(read(), later);
    assert_matches!(earlier[..], [Ok(None), Ok(None)], "{earlier:?}");
    assert_matches!(later[..], [Ok(None), Ok(Some(_))], "{later:?}");
}

#[tokio::test]
async fn on_a_cluster_only_the_reads_of_one_slot_share_a_request() {
    let cluster = RedisCluster::start();
    let backend = unpaused(Backend::cluster(cluster.urls())).connect().await;
    let backend = backend.unwrap();
    let keys = ["a", "b", "c", "{x}1", "{x}2", "{x}3", "{y}1", "{y}2"].map(key);
    for key in &keys {
        take(&backend, key, &owner()).await;
        // This loads the script.
        backend.inspect(key).await.unwrap();
    }
    let scripts = || -> u64 {
        cluster
            .nodes
            .iter()
            .map(|node| calls(node, "evalsha"))
            .sum()
    };
    let before = scripts();
    for holder in join_all(keys.iter().map(|key| backend.inspect(key))).await {
        assert!(holder.unwrap().is_some());
    }
    assert_eq!(scripts() - before, 5);
}
