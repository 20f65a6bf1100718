//! The conformance suite. Cases share a server, except for those that stop it.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use lock_core::{ForceRelease, LockKey};
use lock_mysql::MysqlBackend;
use lock_testkit::server::MysqlServer;
use lock_testkit::tcp_proxy::TcpProxy;
use lock_testkit::{Ability, Case, Fixture, Gap};
use tokio::task::block_in_place;

use crate::support::{SHARED, start, url};

lock_testkit::conformance!(Mysql);
lock_testkit::extended_conformance!(Mysql);

struct Mysql {
    url: String,
    own: Option<Mutex<MysqlServer>>,
    proxy: Option<TcpProxy>,
}

impl Mysql {
    fn new(own: Option<MysqlServer>, has_proxy: bool) -> Self {
        let port = own
            .as_ref()
            .map_or_else(|| SHARED.port(), MysqlServer::port);
        let proxy = has_proxy.then(|| TcpProxy::start(port));
        Self {
            url: url(proxy.as_ref().map_or(port, TcpProxy::port)),
            own: own.map(Mutex::new),
            proxy,
        }
    }

    fn own(&self) -> MutexGuard<'_, MysqlServer> {
        self.own.as_ref().unwrap().lock().unwrap()
    }

    fn sql(&self, text: &str, key: &LockKey) -> bool {
        let text = text.replace('?', &format!("'{}'", key.as_str()));
        block_in_place(|| match self.own {
            Some(_) => self.own().sql(&text),
            None => SHARED.sql(&text),
        });
        true
    }
}

impl Fixture for Mysql {
    type Backend = MysqlBackend;
    const RECORD_STORE: bool = true;
    const ALSO: &[Ability] = &[
        Ability::Shared,
        Ability::Counted,
        Ability::Mending,
        Ability::EachHolder,
        Ability::PastLoss,
    ];
    const GAPS: &[Gap] = &[];

    async fn start() -> Self {
        Self::new(Some(start()), true)
    }

    async fn start_for(case: &Case) -> Self {
        let needs = |gap| case.needs.contains(&gap);
        let is_stopped = needs(Gap::Restart) || needs(Gap::Stop) || needs(Gap::Stall);
        Self::new(is_stopped.then(start), needs(Gap::CutConnections))
    }

    async fn client(&self) -> MysqlBackend {
        MysqlBackend::builder(&self.url)
            .with_margin(Duration::ZERO)
            .connect()
            .await
            .unwrap()
    }

    async fn evict(&self, key: &LockKey) -> bool {
        self.sql("DELETE FROM shop.fencelock WHERE name = ?", key)
    }

    async fn obstruct(&self, key: &LockKey) -> bool {
        self.sql("REPLACE shop.fencelock VALUES (?, 1, 0, 4e15, 'data')", key)
    }

    async fn restart(&self) -> bool {
        block_in_place(|| self.own().restart());
        true
    }

    async fn stop(&self) -> bool {
        self.own().stop();
        true
    }

    async fn stall(&self, stalled: bool) -> bool {
        self.own().set_paused(stalled);
        true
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
