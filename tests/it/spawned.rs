//! Work that must finish: `LockGuard::spawn`, `Locks::drain`, and the recipe for payments.

use std::assert_matches;
use std::future::pending;
use std::time::Duration;

use fencelock::{LockError, LockGuard, Locks, LossReason, Moment};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

async fn hold(locks: &Locks) -> LockGuard {
    locks.lock("k").try_acquire().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn work_goes_on_under_its_lock_when_its_caller_is_dropped() {
    let (locks, (finish, finished)) = (Locks::new(crate::store()), oneshot::channel());
    drop(hold(&locks).await.spawn(async move |guard| {
        sleep(100 * SECOND).await;
        finish.send(guard.is_held())
    }));
    assert!(!locks.drain(99 * SECOND).await);
    assert!(locks.lock("k").status().await.unwrap().is_some());
    assert!(locks.drain(Duration::MAX).await);
    assert_eq!(finished.await, Ok(true));
    assert_eq!(locks.lock("k").status().await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn a_loss_or_a_shutdown_cancels_the_work() {
    for reason in [LossReason::Absent, LossReason::ShutDown] {
        let store = crate::store();
        let locks = Locks::new(store.clone());
        let work = hold(&locks).await.spawn(async |_| pending::<()>().await);
        match reason {
            LossReason::Absent => assert!(store.evict("k")),
            _ => assert!(locks.shutdown().await),
        }
        let lost = timeout(30 * SECOND, work).await.unwrap();
        assert_matches!(lost, Err(LockError::Lost { reason: it, .. }) if it == reason);
        let start = Moment::now();
        assert!(locks.drain(SECOND).await && start.elapsed().is_zero());
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_ends_after_its_deadline_succeeds_only_if_the_store_confirms_its_lock() {
    for (fault, expected) in [
        ("none", None),
        ("evicted", Some(LossReason::Absent)),
        ("down", Some(LossReason::Unconfirmed)),
    ] {
        let store = crate::store();
        let locks = Locks::new(store.clone());
        let work = hold(&locks).await.spawn(async move |guard| {
            fencelock::suspend(guard.remaining());
            assert!(!guard.is_held());
            match fault {
                "evicted" => assert!(store.evict("k")),
                "down" => store.partition(),
                _ => {}
            }
        });
        let loss = work.await.err().map(|error| match error {
            LockError::Lost { reason, .. } => reason,
            other => panic!("{other}"),
        });
        assert_eq!(loss, expected, "{fault}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_reaches_the_caller_and_frees_the_lock() {
    let locks = Locks::new(crate::store());
    let work = hold(&locks)
        .await
        .spawn::<(), _>(async |_| panic!("on purpose"));
    assert!(Handle::current().spawn(work).await.unwrap_err().is_panic());
    assert!(locks.drain(Duration::ZERO).await);
    drop(locks.lock("k").acquire().await.unwrap());
}

#[cfg(unix)]
mod payment {
    use std::io::{BufRead as _, BufReader, Read as _, Write as _};
    use std::net::TcpStream;
    use std::process::{Command, Stdio};

    const IS_SERVER: &str = "FENCELOCK_PAYMENT_SERVER";

    /// Not a test. The test below starts it as a process of its own.
    #[tokio::test]
    async fn a_server() {
        if std::env::var_os(IS_SERVER).is_none() {
            return lock_testkit::not_applicable("it is only the child process of another test");
        }
        // Ends with the process that started it.
        std::thread::spawn(|| {
            let _ = std::io::stdin().read_to_end(&mut Vec::new());
            std::process::exit(1);
        });
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        println!("listening on {}", listener.local_addr().unwrap());
        crate::recipes::payment::serve(listener).await.unwrap();
    }

    #[test]
    fn a_charge_outlasts_the_end_of_its_client_and_sigterm() {
        for (disconnects, terminates) in [(true, false), (false, true), (true, true)] {
            let mut server = Command::new(std::env::current_exe().unwrap())
                .args(["--exact", "spawned::payment::a_server", "--nocapture"])
                .env(IS_SERVER, "1")
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap();
            let (_alive, pid) = (server.stdin.take(), server.id().to_string());
            let terminate = || {
                let kill = Command::new("sh").args(["-c", "kill $0", &pid]).status();
                assert!(kill.unwrap().success());
            };
            let mut lines = BufReader::new(server.stdout.take().unwrap()).lines();
            let mut after = |text: &str| {
                let found = lines.find_map(|line| Some(line.ok()?.split_once(text)?.1.to_owned()));
                found.unwrap_or_else(|| panic!("the server has ended before {text:?}"))
            };
            let mut client = TcpStream::connect(after("listening on ")).unwrap();
            let request = "POST /orders/7/payment HTTP/1.1\r\nHost: shop\r\n\r\n";
            client.write_all(request.as_bytes()).unwrap();
            after("charging order 7");
            let client = (!disconnects).then_some(client);
            if terminates {
                terminate();
            }
            after("order 7 is paid");
            if let Some(client) = client {
                let status = BufReader::new(client).lines().next().unwrap().unwrap();
                assert_eq!(status, "HTTP/1.1 200 OK");
            }
            if !terminates {
                terminate();
            }
            assert!(server.wait().unwrap().success());
        }
    }
}
