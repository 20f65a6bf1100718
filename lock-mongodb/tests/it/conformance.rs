//! The conformance suite, on a replica set and on a standalone server with a login and TLS. Cases
//! share their servers, except for those that stop them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::{ForceRelease, LockKey};
use lock_mongodb::MongodbBackend;
use lock_testkit::server::{MongodbReplicaSet, MongodbServer};
use lock_testkit::tcp_proxy::TcpProxy;
use lock_testkit::{Ability, Case, Fixture, Gap};
use mongodb::bson::{Document, doc};
use tokio::task::block_in_place;

use crate::support::{SECURE, SET, start_secure, start_set, url_through};

mod replica_set {
    lock_testkit::backend_tests!(fixture = super::Mongodb<true>);
}

mod standalone {
    lock_testkit::backend_tests!(fixture = super::Mongodb<false>);
}

struct Mongodb<const IS_SET: bool> {
    url: String,
    own: Option<Mutex<Own>>,
    proxy: Option<TcpProxy>,
}

enum Own {
    Set(Box<MongodbReplicaSet>),
    Standalone(Box<MongodbServer>),
}

impl Own {
    fn primary(&mut self) -> &mut MongodbServer {
        match self {
            Self::Set(set) => &mut set.members[0],
            Self::Standalone(server) => server,
        }
    }
}

impl<const IS_SET: bool> Mongodb<IS_SET> {
    fn new(is_stopped: bool, has_proxy: bool) -> Self {
        let own = is_stopped.then(|| match IS_SET {
            true => Own::Set(start_set().into()),
            false => Own::Standalone(start_secure().into()),
        });
        let url = match &own {
            Some(Own::Set(set)) => set.url(),
            Some(Own::Standalone(server)) => server.url(),
            None if IS_SET => SET.url(),
            None => SECURE.url(),
        };
        let mut fixture = Self {
            url,
            own: own.map(Mutex::new),
            proxy: None,
        };
        if has_proxy {
            let proxy = TcpProxy::start(fixture.on_primary(MongodbServer::port));
            fixture.url = fixture.on_primary(|server| url_through(server, proxy.port()));
            fixture.proxy = Some(proxy);
        }
        fixture
    }

    fn on_primary<T>(&self, call: impl FnOnce(&MongodbServer) -> T) -> T {
        match &self.own {
            Some(own) => call(own.lock().unwrap().primary()),
            None if IS_SET => call(&SET.members[0]),
            None => call(&SECURE),
        }
    }

    fn run(&self, command: Document) -> bool {
        block_in_place(|| self.on_primary(|server| server.run("shop", command)));
        true
    }

    fn disturb(&self, fault: impl FnOnce(&mut Own)) -> bool {
        block_in_place(|| fault(&mut self.own.as_ref().unwrap().lock().unwrap()));
        true
    }
}

impl<const IS_SET: bool> Fixture for Mongodb<IS_SET> {
    type Backend = MongodbBackend;
    const RECORD_STORE: bool = true;
    const ALSO: &[Ability] = Ability::ALL;
    const GAPS: &[Gap] = if IS_SET { &[] } else { &[Gap::Wakeups] };
    const SLOW: bool = true;

    fn is_here() -> bool {
        MongodbServer::is_here()
    }

    async fn start() -> Self {
        Self::new(true, true)
    }

    async fn start_for(case: &Case) -> Self {
        let needs = |gap| case.needs.contains(&gap);
        let is_stopped = needs(Gap::Restart) || needs(Gap::Stop) || needs(Gap::Stall);
        Self::new(is_stopped, needs(Gap::CutConnections))
    }

    async fn client(&self) -> MongodbBackend {
        let builder = MongodbBackend::builder(&self.url).with_margin(Duration::ZERO);
        builder.connect().await.unwrap()
    }

    async fn evict(&self, key: &LockKey) -> bool {
        let statement = doc! { "q": { "_id": key.as_str() }, "limit": 1 };
        self.run(doc! { "delete": "fencelock", "deletes": [statement] })
    }

    async fn obstruct(&self, key: &LockKey) -> bool {
        let statement = doc! { "q": { "_id": key.as_str() }, "u": { "data": 1 }, "upsert": true };
        self.run(doc! { "update": "fencelock", "updates": [statement] })
    }

    async fn restart(&self) -> bool {
        self.disturb(|own| {
            own.primary().restart();
            if let Own::Set(set) = own {
                set.make_primary(0);
            }
        })
    }

    async fn stop(&self) -> bool {
        self.disturb(|own| match own {
            Own::Set(set) => set.members.iter_mut().for_each(MongodbServer::stop),
            Own::Standalone(server) => server.stop(),
        })
    }

    async fn stall(&self, stalled: bool) -> bool {
        self.disturb(|own| own.primary().set_paused(stalled))
    }

    async fn cut_connections(&self) -> bool {
        self.proxy.as_ref().unwrap().cut();
        true
    }

    async fn operator(&self) -> Option<Arc<dyn ForceRelease>> {
        Some(Arc::new(self.client().await))
    }

    fn address(&self) -> Option<String> {
        Some(self.url.clone())
    }

    async fn join(url: String) -> Option<Self> {
        Some(Self {
            url,
            own: None,
            proxy: None,
        })
    }
}
