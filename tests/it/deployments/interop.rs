//! Locks of other libraries exclude ours, and ours exclude theirs. `scripts/interop` fetches the
//! libraries, which run as child processes.

use std::assert_matches;
use std::path::Path;
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::support::*;

/// The folder of the peers' programs.
const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/interop");

/// Another library in a process of its own. `tests/interop/peer.py` documents the commands.
struct Peer {
    _child: Child,
    stdin: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Peer {
    /// `None`, with a message, if `scripts/interop` has not fetched the library. In CI that is an
    /// error.
    fn start(library: &str, server: &RedisServer) -> Option<Self> {
        let fetched = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().unwrap();
        let fetched = fetched.join("interop");
        let (program, script, variable, folder) = match library {
            "node-redlock" => ("node", "peer.js", "NODE_PATH", "node/node_modules"),
            _ => ("python3", "peer.py", "PYTHONPATH", "python"),
        };
        let folder = fetched.join(folder);
        if !folder.is_dir() {
            let advice = format!("{library} is not there: run scripts/interop");
            assert!(std::env::var_os("CI").is_none(), "{advice}");
            lock_testkit::skip(advice);
            return None;
        }
        let mut child = Command::new(program)
            .arg(Path::new(PROGRAMS).join(script))
            .args([library, &server.port().to_string()])
            .env(variable, folder)
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        Some(Self {
            stdin: child.stdin.take().unwrap(),
            answers: BufReader::new(child.stdout.take().unwrap()).lines(),
            _child: child,
        })
    }

    async fn ask(&mut self, line: &str) -> String {
        self.stdin.write_all(line.as_bytes()).await.unwrap();
        self.stdin.write_all(b"\n").await.unwrap();
        let answer = soon(line, self.answers.next_line()).await.unwrap();
        answer.unwrap_or_else(|| panic!("the peer ended at {line:?}"))
    }
}

/// The value at `key`, and its PTTL.
fn entry(server: &RedisServer, key: &str) -> (Reply, i64) {
    (server.cli(&["GET", key]), pttl(server, key))
}

/// Runs a test with a server, our locks on it, and another library; once with each of our clients.
async fn with_peer(library: &str, prefix: &str, test: impl AsyncFn(RedisServer, Locks, Peer)) {
    for client in [0, 1] {
        let server = RedisServer::start();
        let locks = of_both_clients(&server).await[client].clone();
        if let Some(peer) = Peer::start(&library.replace('_', "-"), &server) {
            test(server, locks.with_prefix(prefix), peer).await;
        }
    }
}

async fn their_lock_excludes_ours(server: RedisServer, locks: Locks, mut peer: Peer) {
    assert_eq!(peer.ask("acquire n 30000 0").await, "held");
    let lock = locks.lock("n");
    let (theirs, _) = entry(&server, lock.key().as_str());
    let error = lock.try_acquire().await.unwrap_err();
    let LockError::Busy { holder, .. } = &error else {
        panic!("{error}")
    };
    assert_eq!(holder.label, None, "their value is their secret");
    let remaining = holder.remaining.unwrap();
    assert!(SECOND < remaining, "{remaining:?}");
    assert!(remaining <= 30 * SECOND, "{remaining:?}");
    assert!(!error.to_string().contains(&theirs.text()));
    assert!(lock.status().await.unwrap().is_some());
    let (value, left) = entry(&server, lock.key().as_str());
    assert_eq!(value, theirs, "we wrote over it");
    assert!(left <= 30_000, "we prolonged it");

    let waiting = start_waiter(lock);
    assert_eq!(peer.ask("extend n 30000").await, "extended");
    assert!(!waiting.is_finished(), "both have the lock");
    assert_eq!(peer.ask("release n").await, "released");
    let guard = soon("the release is found", waiting).await.unwrap();
    assert_eq!(peer.ask("acquire n 30000 0").await, "busy");
    guard.unwrap().release().await.unwrap();
}

async fn our_lock_excludes_theirs(server: RedisServer, locks: Locks, mut peer: Peer) {
    // Renewed three times a second.
    let options = brief(4 * SECOND).with_renewal(RenewalPolicy::per_ttl(12));
    let options = options.with_op_timeout(3 * SECOND);
    let lock = locks.lock("n").with_options(options);
    let lock = lock.with_label("wéb 1:2");
    let guard = lock.acquire().await.unwrap();
    let (ours, _) = entry(&server, lock.key().as_str());
    assert_eq!(peer.ask("acquire n 30000 0").await, "busy");
    // It waits for longer than the ttl, while the lock is renewed.
    assert_eq!(peer.ask("acquire n 30000 4500").await, "busy");
    assert!(guard.is_held());
    let (value, left) = entry(&server, lock.key().as_str());
    assert_eq!(value, ours, "they wrote over it");
    assert!(0 < left && left <= 4000, "{left}");
    guard.release().await.unwrap();
    assert_eq!(peer.ask("acquire n 30000 5000").await, "held");
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    assert_eq!(peer.ask("release n").await, "released");
    works(&lock).await;
}

/// The earlier holder can neither extend nor release the lock.
async fn an_expired_lock_goes_to_the_waiter(server: RedisServer, locks: Locks, mut peer: Peer) {
    let [theirs, extended, ours] = ["theirs", "extended", "ours"].map(|name| locks.lock(name));
    for name in ["theirs", "extended"] {
        let acquired = peer.ask(&format!("acquire {name} 1000 0")).await;
        assert_eq!(acquired, "held");
    }
    let guard = theirs.acquire().await.unwrap();
    assert_eq!(peer.ask("release theirs").await, "lost");
    assert!(guard.is_held());
    guard.release().await.unwrap();
    let guard = extended.acquire().await.unwrap();
    assert_eq!(peer.ask("extend extended 90000").await, "lost");
    assert!(pttl(&server, guard.key().as_str()) > 90_000);
    guard.release().await.unwrap();

    let options = brief(SECOND).with_renewal(RenewalPolicy::never());
    let guard = ours.with_options(options).acquire().await.unwrap();
    let key = guard.key().as_str().to_owned();
    // Some libraries try again only at the end of their wait. On a busy machine, that may be before
    // the lock has ended.
    eventually("the waiter gets it", async || {
        peer.ask("acquire ours 30000 3000").await == "held"
    })
    .await;
    assert!(!guard.is_held());
    let (theirs, _) = entry(&server, &key);
    assert!(guard.release().await.unwrap_err().is_lost());
    // A release in the background would have come by then.
    sleep(300 * MS).await;
    assert_eq!(entry(&server, &key).0, theirs);
    assert_eq!(peer.ask("release ours").await, "released");
}

/// Some libraries set no expiry by default.
async fn a_lock_without_an_expiry_is_busy(server: RedisServer, locks: Locks, mut peer: Peer) {
    let lock = locks.lock("n");
    assert_eq!(peer.ask("acquire n 0 0").await, "held");
    assert_eq!(pttl(&server, lock.key().as_str()), -1);
    let waited = lock.clone().with_wait(300 * MS).acquire().await;
    let error = waited.unwrap_err();
    assert_matches!(error, LockError::TimedOut { .. });
    assert_eq!(error.holder().unwrap().remaining, None);
    let left = pttl(&server, lock.key().as_str());
    assert_eq!(left, -1, "it is not ours to end");
    assert_eq!(peer.ask("release n").await, "released");
    works(&lock).await;
}

/// The tests with one library, which may have one more than the others.
macro_rules! peer {
    ($library:ident, $prefix:expr $(, $more:ident)?) => {
        mod $library {
            use super::*;

            peer!(
                [stringify!($library), $prefix]
                their_lock_excludes_ours
                our_lock_excludes_theirs
                an_expired_lock_goes_to_the_waiter
                $($more)?
            );
        }
    };
    ([$library:expr, $prefix:expr] $($case:ident)+) => {
        $(
            #[tokio::test]
            async fn $case() {
                with_peer($library, $prefix, super::$case).await;
            }
        )+
    };
}

peer!(redis_py, "", a_lock_without_an_expiry_is_busy);
peer!(node_redlock, "");
peer!(pottery, prefix::POTTERY);
peer!(
    python_redis_lock,
    prefix::PYTHON_REDIS_LOCK,
    a_lock_without_an_expiry_is_busy
);
