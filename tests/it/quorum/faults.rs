//! Servers that fail while a lock is taken or held. Of five servers, two are a minority.

use super::*;

/// A server, and the proxy through which its clients reach it.
struct Member {
    server: RedisServer,
    proxy: Proxy,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Refuses,
    Hangs,
    /// Attempts are applied, and not answered.
    LosesReplies,
    LosesData,
}

impl Member {
    async fn suffer(&self, fault: Fault) {
        match fault {
            Fault::Refuses => {
                self.proxy.refuse_new().await;
                self.proxy.reset_all();
            }
            Fault::Hangs => {
                self.proxy.ignore_new().await;
                self.proxy.blackhole();
            }
            Fault::LosesReplies => {
                let attempts = self.proxy.on(Match::acquire()).always();
                attempts.action(Action::stall_replies());
            }
            Fault::LosesData => {
                self.server.cli(&["FLUSHALL"]);
            }
        }
    }

    async fn recover(&self) {
        self.proxy.clear();
        self.proxy.serve_new().await;
        self.proxy.reset_all();
    }
}

async fn start() -> Vec<Member> {
    let mut members = Vec::new();
    for _ in 0..5 {
        let server = RedisServer::start();
        let proxy = Proxy::start(server.port()).await;
        members.push(Member { server, proxy });
    }
    members
}

/// Locks on clients of their own, as another process has them.
fn locks_on(members: &[Member]) -> Locks {
    let urls = members.iter().map(|member| member.proxy.url());
    renewed_often(Locks::new(quorum(urls)))
}

async fn have_it(members: &[Member], expected: bool) {
    eventually(&format!("the entries exist: {expected}"), async || {
        let mut members = members.iter();
        members.all(|member| exists(&member.server, "k") == expected)
    })
    .await;
}

#[tokio::test]
async fn a_lock_stays_held_while_a_minority_fails() {
    for fault in [Fault::Refuses, Fault::Hangs, Fault::LosesData] {
        let members = start().await;
        let guard = locks_on(&members).lock("k").acquire().await.unwrap();
        have_it(&members, true).await;
        for member in &members[..2] {
            member.suffer(fault).await;
        }
        is_renewed(&guard).await;
        let other = locks_on(&members).lock("k").try_acquire().await;
        assert!(other.unwrap_err().is_busy(), "{fault:?}");
        for member in &members[..2] {
            member.recover().await;
        }
        have_it(&members, true).await;
        guard.release().await.unwrap();
        have_it(&members, false).await;
    }
}

#[tokio::test]
async fn a_lock_stays_held_if_all_connections_are_cut() {
    let members = start().await;
    let guard = locks_on(&members).lock("k").acquire().await.unwrap();
    for _ in 0..2 {
        is_renewed(&guard).await;
        for member in &members {
            member.proxy.reset_all();
        }
    }
    is_renewed(&guard).await;
    let other = locks_on(&members).lock("k").try_acquire().await;
    assert!(other.unwrap_err().is_busy());
}

#[tokio::test]
async fn without_a_majority_nothing_is_left_behind() {
    for fault in [Fault::Refuses, Fault::Hangs, Fault::LosesReplies] {
        let members = start().await;
        let lock = locks_on(&members).lock("k");
        works(&lock).await;
        for member in &members[2..] {
            member.suffer(fault).await;
        }
        let once = lock.clone().with_op_timeout(SECOND);
        let error = once.try_acquire().await.unwrap_err();
        assert!(!error.is_busy() && error.is_retryable(), "{error}");
        for member in &members[2..] {
            member.recover().await;
        }
        have_it(&members, false).await;
        works(&lock).await;
    }
}

#[tokio::test]
async fn a_slow_server_does_not_slow_down_an_acquisition() {
    /// Much longer than the other servers need on a busy machine.
    const LATENCY: Duration = Duration::from_secs(15);
    let members = start().await;
    // New servers end their wait for reports at different times. While only two of the others have
    // done so, the slow one would decide.
    let waits = members.iter().map(|member| async {
        works(&locks(&member.server).await.lock("first")).await;
    });
    futures_util::future::join_all(waits).await;
    members[0].proxy.set_latency(LATENCY);
    let lock = locks_on(&members).lock("k");
    for _ in 0..3 {
        let start = Moment::now();
        works(&lock).await;
        assert!(start.elapsed() < LATENCY);
    }
}
