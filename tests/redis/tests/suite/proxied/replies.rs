//! Replies that no script of ours gives, and what a server says instead of serving.

use futures_util::future::join_all;

use super::*;

/// Replies that no script of ours gives.
fn odd_replies() -> Vec<(&'static str, Action)> {
    let odd = |reply: &'static str| (reply, Action::inject(reply));
    let cut = |reply: &'static str| (reply, Action::inject(reply).and_cut());
    vec![
        odd("+OK\r\n"),
        odd(":1\r\n"),
        odd("_\r\n"),
        odd("*0\r\n"),
        odd("*1\r\n:1\r\n"),
        odd("*3\r\n$7\r\ngranted\r\n$1\r\n1\r\n$1\r\n1\r\n"),
        odd("*3\r\n+granted\r\n:-5\r\n:-5\r\n"),
        odd("*1\r\n$7\r\ngranted\r\n"),
        odd("%1\r\n+granted\r\n:1\r\n"),
        odd("~1\r\n+held\r\n"),
        odd("-ERR next year's error\r\n"),
        odd("!9\r\nERR what?\r\n"),
        odd("$7\r\ngranted\r\n"),
        odd("#t\r\n"),
        odd("what is this\r\n"),
        cut("*3\r\n$7\r\ngranted\r\n:1\r\n"),
        cut("$10485760\r\nabc"),
        cut("*2147483647\r\n"),
        cut("*3\r\n$7\r\ngra"),
        cut(">1\r\n+odd\r\n"),
    ]
}

/// Replies that are never complete. (Some clients know no such nulls in RESP3.)
fn endless_replies() -> [(&'static str, Action); 3] {
    let null = |reply: &'static str| (reply, Action::inject(reply));
    let begun = "$10485760\r\nabc";
    let stalled = Action::inject(begun).and_stall();
    [(begun, stalled), null("$-1\r\n"), null("*-1\r\n")]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unexpected_replies_have_an_unknown_outcome() {
    let server = RedisServer::start();
    teach(&server).await;
    let odd = odd_replies().into_iter().map(|odd| (odd, lasting()));
    let endless = endless_replies().into_iter().map(|odd| (odd, unanswered()));
    // Each on connections of its own, because most of them cost one.
    let each = odd.chain(endless).enumerate();
    join_all(each.map(|(n, (odd, options))| is_of_unknown_outcome(&server, n, odd, options))).await;
}

async fn is_of_unknown_outcome(
    server: &RedisServer,
    number: usize,
    (reply, action): (&str, Action),
    options: LockOptions,
) {
    let proxy = Proxy::start(server.port()).await;
    let key = format!("k{number}");
    let lock = through(&proxy).await.lock(&key).with_options(options);
    let odd = |kind: Match| drop(proxy.on(kind).action(action.clone()));
    odd(Match::acquire().key(&key));
    let error = lock.try_acquire().await.unwrap_err();
    assert!(is_unknown(&error), "{reply:?}: {error}");
    proxy.clear();
    let guard = soon("a grant", lock.acquire()).await.unwrap();
    odd(Match::inspect().key(&key));
    let error = lock.status().await.unwrap_err();
    assert!(is_unknown(&error), "{reply:?}: {error}");
    odd(Match::renew().key(&key));
    if let Err(error) = guard.extend(SECOND).await {
        assert!(is_unknown(&error), "{reply:?}: {error}");
    }
    assert!(guard.is_held(), "{reply:?}: {:?}", guard.check());
    odd(release_of_holder(server, &key));
    // If the client library has ended the connection, the release is sent again, and succeeds.
    if let Err(error) = guard.release().await {
        assert!(is_unknown(&error), "{reply:?}: {error}");
    }
    // Otherwise, the release is done again in the background.
    wait_until_released(server, &key).await;
}

#[tokio::test]
async fn what_a_server_says_instead_of_serving_is_classified_the_same_for_all_calls() {
    use BackendErrorKind::{Permanent, Transient, Unknown};
    let (server, proxy, locks) = set_up().await;
    let lock = locks.lock("k");
    let backend = connected(proxy.url()).await;
    let (other, mine) = (key("other"), owner());
    let [moved, ask] = ["MOVED", "ASK"].map(|word| format!("{word} 7 {}", closed()));
    for (text, kind) in [
        ("LOADING Redis is loading the dataset in memory", Transient),
        ("BUSY Redis is busy running a script.", Transient),
        ("MASTERDOWN Link with MASTER is down", Transient),
        ("CLUSTERDOWN The cluster is down", Transient),
        ("TRYAGAIN Multiple keys request during rehashing", Transient),
        ("READONLY You can't write against a replica.", Transient),
        ("MISCONF Redis is configured to save snapshots", Transient),
        ("OOM command not allowed when out of memory", Transient),
        ("NOREPLICAS Not enough good replicas to write.", Transient),
        ("WRONGPASS invalid username-password pair", Permanent),
        ("NOPERM no permissions to run 'evalsha'", Permanent),
        ("CROSSSLOT Keys don't hash to the same slot", Permanent),
        // Of a node of a cluster that is taken for the only server.
        (&*moved, Permanent),
        (&*ask, Permanent),
        ("ERR Error running script", Unknown),
        ("NEWCODE of next year", Unknown),
    ] {
        let action = Action::inject(format!("-{text}\r\n"));
        let says = |kind: Match| drop(proxy.on(kind).action(action.clone()));
        // A request that was rejected in a batch is sent again alone.
        let always_says = |kind: Match| drop(proxy.on(kind).always().action(action.clone()));
        always_says(Match::acquire().key("k"));
        let error = lock.try_acquire().await.unwrap_err();
        proxy.clear();
        assert_eq!(error.is_retryable(), kind != Permanent, "{text}: {error}");
        assert_eq!(is_unknown(&error), kind == Unknown, "{text}: {error}");
        assert!(!error.is_busy() && !exists(&server, "k"), "{text}");
        // A waiter tries again. It gets a permanent error at the end of its wait.
        let wait = if kind == Permanent {
            always_says(Match::acquire().key("k"));
            100 * MS
        } else {
            says(Match::acquire().key("k"));
            LASTING
        };
        match lock.clone().with_wait(wait).acquire().await {
            Ok(guard) => {
                assert_ne!(kind, Permanent, "{text}");
                always_says(release_of_holder(&server, "k"));
                let error = guard.release().await.unwrap_err();
                proxy.clear();
                assert_eq!(is_unknown(&error), kind == Unknown, "{text}: {error}");
            }
            Err(error) => assert_eq!(kind, Permanent, "{text}: {error}"),
        }
        says(Match::renew().key("other"));
        match renew(&backend, &other, &mine, SECOND, Renew::AtLeast).await {
            // The server may have the lock on one node, and its counter on another.
            Ok(found) => {
                assert!(text.starts_with("TRYAGAIN"), "{text}");
                assert_eq!(found, Ownership::Absent);
            }
            Err(error) => assert_eq!(error.kind(), kind, "{text}: {error}"),
        }
        says(Match::release().key("other"));
        let error = backend.release(&other, &mine).await.unwrap_err();
        assert_eq!(error.kind(), kind, "{text}: {error}");
        says(Match::inspect().key("other"));
        let error = backend.inspect(&other).await.unwrap_err();
        assert_eq!(error.kind(), kind, "{text}: {error}");
        proxy.clear();
        wait_until_released(&server, "k").await;
    }
    assert!(!exists(&server, "other"));
}

#[tokio::test]
async fn a_connection_is_replaced_after_an_unexpected_reply() {
    let (_server, proxy, locks) = set_up().await;
    let lock = locks.lock("k");
    let says = |reply: &str| {
        let inspections = proxy.on(Match::inspect().key("k"));
        drop(inspections.action(Action::inject(reply)));
    };
    for reply in [":1\r\n", "*1\r\n:1\r\n", "_\r\n", "+OK\r\n"] {
        let before = proxy.connections();
        says(reply);
        let error = lock.status().await.unwrap_err();
        assert!(is_unknown(&error), "{reply:?}: {error}");
        assert_eq!(lock.status().await.unwrap(), None);
        assert_eq!(proxy.connections(), before + 1, "{reply:?}");
        proxy.clear();
    }
    // A known error is a response like any other. After an unknown one, it depends on the age of
    // the connection whether it stays.
    let before = proxy.connections();
    says("-BUSY Redis is busy running a script.\r\n");
    let error = lock.status().await.unwrap_err();
    assert!(error.is_retryable() && !is_unknown(&error), "{error}");
    assert_eq!(lock.status().await.unwrap(), None);
    assert_eq!(proxy.connections(), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn huge_replies_are_errors_and_their_memory_is_freed() {
    if passed_in_own_process(concat!(
        module_path!(),
        "::huge_replies_are_errors_and_their_memory_is_freed"
    )) {
        return;
    }
    let (server, proxy, locks) = set_up().await;
    let lock = locks.lock("k");
    let is_no_answer = async |reply: String| {
        let start: String = reply.chars().take(20).collect();
        let attempts = proxy.on(Match::acquire().key("k"));
        let _ = attempts.action(Action::inject(reply));
        let error = lock.try_acquire().await.unwrap_err();
        assert!(is_unknown(&error), "{start:?}: {error}");
        assert!(format!("{error:?} {error}").len() < 2000, "{start:?}");
        proxy.clear();
    };
    let bulk = |mebibytes: usize| {
        let bytes = (mebibytes << 20).max(1025);
        format!("${bytes}\r\n{}\r\n", "x".repeat(bytes))
    };
    let busy = |label: String| format!("*4\r\n$4\r\nbusy\r\n{label}:1\r\n:1\r\n");
    let text = "x".repeat(10 << 20);
    is_no_answer(busy(bulk(0))).await;
    is_no_answer(busy(bulk(10))).await;
    is_no_answer(bulk(10)).await;
    is_no_answer(format!("*3\r\n$6\r\nfailed\r\n$3\r\nSET\r\n{}", bulk(10))).await;
    is_no_answer(format!("+{text}\r\n")).await;
    is_no_answer(format!("-ERR {text}\r\n")).await;
    is_no_answer(format!("*100000\r\n{}", ":1\r\n".repeat(100_000))).await;
    let before = resident();
    for _ in 0..24 {
        is_no_answer(busy(bulk(4))).await;
    }
    let grown = resident().saturating_sub(before);
    assert!(grown < 64 << 20, "{} of 96 MiB are kept", grown >> 20);
    wait_until_released(&server, "k").await;
    works(&lock).await;
}
