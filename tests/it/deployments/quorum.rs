//! The conformance suite on a quorum of three servers.

use std::sync::Arc;

use fencelock::Quorum;
use futures_util::future::join_all;
use lock_testkit::{Case, Fixture, Gap};

use crate::support::fixture::{Deployed, Deployment};
use crate::support::*;

struct Member;

impl Deployment for Member {
    type Backend = Backend;
    type Servers = RedisServer;

    async fn client(urls: Vec<String>) -> Backend {
        lazy(&urls[0])
    }
}

/// With `ONE_DOWN`, the first member refuses connections, and the others are here.
struct Three<const ONE_DOWN: bool>(Vec<Deployed<Member>>);

impl<const ONE_DOWN: bool> Fixture for Three<ONE_DOWN> {
    type Backend = Quorum;
    // A quorum has no fencing tokens, no queue, no hand-over and no operators. A cut interrupts one
    // server after the other, so with all members up a majority answers almost all calls.
    const GAPS: &'static [Gap] = {
        let all = &[
            Gap::CutConnections,
            Gap::Fencing,
            Gap::Order,
            Gap::HandOver,
            Gap::ForceRelease,
            Gap::SurvivesRestart,
        ];
        if ONE_DOWN { all.split_at(1).1 } else { all }
    };

    async fn start() -> Self {
        let mut servers = Vec::new();
        for _ in usize::from(ONE_DOWN)..3 {
            servers.push(Deployed::start().await);
        }
        Self(servers)
    }

    async fn start_for(case: &Case) -> Self {
        if case.needs.contains(&Gap::Restart) {
            let members = (usize::from(ONE_DOWN)..3).map(|_| Deployed::start_for(case));
            return Self(join_all(members).await);
        }
        let fixture = Self::start().await;
        let names = [String::new()];
        join_all(
            fixture
                .0
                .iter()
                .map(|member| member.wait_for_grants(&names)),
        )
        .await;
        fixture
    }

    async fn client(&self) -> Quorum {
        let mut members: Vec<Arc<dyn LockBackend>> = Vec::new();
        if ONE_DOWN {
            members.push(Arc::new(lazy(&format!("redis://{}", closed()))));
        }
        for url in self.0.iter().filter_map(Fixture::address) {
            let member = lazy(&url);
            // It connects now. Each connection has a task, and the cases look for tasks that a lock
            // has left behind.
            drop(member.inspect(&LockKey::new("k").unwrap()).await);
            members.push(Arc::new(member));
        }
        Quorum::new(members).unwrap()
    }

    async fn evict(&self, key: &LockKey) -> bool {
        // A renewal between two deletions can set an entry again.
        let delete = ["DEL", key.as_str()];
        while self.0.iter().filter(|it| it.cli(key, &delete)).count() > 1 {}
        true
    }

    async fn expire(&self, key: &LockKey) -> bool {
        for server in &self.0 {
            server.expire(key).await;
        }
        true
    }

    async fn obstruct(&self, key: &LockKey) -> bool {
        for server in &self.0 {
            server.obstruct(key).await;
        }
        true
    }

    async fn restart(&self) -> bool {
        for server in &self.0 {
            server.restart().await;
        }
        true
    }

    async fn cut_connections(&self) -> bool {
        for server in &self.0 {
            server.cut_connections().await;
        }
        ONE_DOWN
    }

    async fn stop(&self) -> bool {
        for server in &self.0 {
            server.stop().await;
        }
        true
    }

    async fn stall(&self, stalled: bool) -> bool {
        for server in &self.0 {
            server.stall(stalled).await;
        }
        true
    }

    /// The URLs, with spaces between them.
    fn address(&self) -> Option<String> {
        let urls: Vec<_> = self.0.iter().filter_map(Fixture::address).collect();
        Some(urls.join(" "))
    }

    async fn join(address: String) -> Option<Self> {
        let mut servers = Vec::new();
        for url in address.split(' ') {
            servers.push(Deployed::join(url.to_owned()).await?);
        }
        Some(Self(servers))
    }
}

mod all_up {
    lock_testkit::backend_tests!(fixture = super::Three<false>);
}

mod one_down {
    lock_testkit::backend_tests!(fixture = super::Three<true>);
}
