use std::future::pending;
use std::sync::atomic::AtomicU16;

use futures_util::stream::BoxStream;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

use super::*;
use crate::connect::endpoint::Endpoint;
use crate::connect::server_url::{Target, parse};
use crate::connect::settings::Settings;
use crate::driver::{ChannelKind, Connection, Event, Subscriber};
use crate::reply::Reply;

/// A sentinel in memory, and the port of the primary that it names. With 0 it is silent.
#[derive(Clone, Default)]
struct Sentinel(Arc<AtomicU16>);

impl Client for Sentinel {
    type Settings = Self;
    type Connection = Self;
    type Subscriber = Self;

    const FEATURE: &'static str = "";
    const HAS_TLS: bool = false;

    fn has_certificates(_: &Self) -> bool {
        false
    }

    async fn connect(server: &Endpoint<Self>) -> Result<Self, Failure> {
        Ok(server.library.clone())
    }

    async fn subscriber(
        _: &Endpoint<Self>,
        _: ChannelKind,
    ) -> Result<(Self, BoxStream<'static, Event>), Failure> {
        pending().await
    }
}

impl Connection for Sentinel {
    async fn send(&self, _: &[&str]) -> Result<Reply, Failure> {
        let address = match self.0.load(Ordering::Relaxed) {
            0 => pending().await,
            port => ["h".to_owned(), port.to_string()],
        };
        Ok(Reply::List(address.map(|it| Reply::Text(it.into())).into()))
    }

    async fn send_all(&self, _: &[Vec<&str>]) -> Result<Vec<Result<Reply, Failure>>, Failure> {
        pending().await
    }
}

impl Subscriber for Sentinel {
    async fn subscribe(&self, _: &[String]) -> Result<Vec<Result<(), Failure>>, Failure> {
        pending().await
    }

    async fn unsubscribe(&self, _: &[String]) -> Result<Vec<Result<(), Failure>>, Failure> {
        pending().await
    }

    async fn ping(&self) -> Result<Result<(), Failure>, Failure> {
        pending().await
    }
}

/// Three sentinels name the port 1, and after `delay` the `ports`. Returns the port to which the
/// client switches within a second.
async fn switch(delay: Duration, ports: [u16; 3]) -> Option<Vec<Address>> {
    let sentinels = [(); 3].map(|()| Sentinel(Arc::new(AtomicU16::new(1))));
    let endpoints = sentinels.iter().filter_map(|sentinel| {
        let settings = Settings {
            library: sentinel.clone(),
            ..Settings::default()
        };
        match parse("redis://127.0.0.1", &settings) {
            Ok(Target::Server(endpoint)) => Some(endpoint),
            _ => None,
        }
    });
    let question = Question::<Sentinel> {
        sentinels: endpoints.collect(),
        name: "main".to_owned(),
    };
    let (leaders, mut switch) = watch::channel(vec![server(1)]);
    let votes = Arc::new(Mutex::new(Votes::new(sentinels.len())));
    Handle::current().spawn(poll(Arc::new(question), votes, leaders));
    sleep(delay).await;
    for (sentinel, port) in sentinels.iter().zip(ports) {
        sentinel.0.store(port, Ordering::Relaxed);
    }
    let new = switch.wait_for(|leaders| *leaders != [server(1)]);
    let new = timeout(Duration::from_secs(1), new).await.ok()?.ok()?;
    Some(new.clone())
}

fn server(port: u16) -> Address {
    Address::Tcp("h".to_owned(), port)
}

#[tokio::test(start_paused = true)]
async fn a_switch_is_noticed_within_a_second_if_most_answers_agree() {
    for delay in (0..1000).step_by(70).map(Duration::from_millis) {
        for ports in [[2, 2, 2], [1, 2, 2], [0, 2, 2], [0, 0, 2]] {
            let new = switch(delay, ports).await;
            assert_eq!(new, Some(vec![server(2)]), "{delay:?} {ports:?}");
        }
        for ports in [[2, 1, 1], [0, 1, 1], [0, 0, 0]] {
            assert_eq!(switch(delay, ports).await, None, "{delay:?} {ports:?}");
        }
    }
}
