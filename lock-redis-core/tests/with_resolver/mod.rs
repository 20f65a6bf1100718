//! Host names with a resolver of the test. Each client's crate includes this in its unit tests,
//! which can reach the settings behind its builder.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lock_core::{LockBackend as _, LockKey};
use lock_redis_core::Resolver;
use lock_testkit::proxy::{Action, Match, Proxy};
use lock_testkit::server::RedisServer;

use crate::{Backend, Builder};

/// Long enough for a busy machine.
const PATIENCE: Duration = Duration::from_secs(10);

fn builder(url: &str, addresses: Vec<SocketAddr>) -> Builder {
    let builder = Backend::builder(url).with_response_timeout(PATIENCE);
    let mut builder = builder.with_connect_timeout(PATIENCE);
    builder.0.settings.resolver = Resolver::new(move |_, _| Ok(addresses.clone()));
    builder
}

/// A resolver that knows one address, and how often it was asked.
fn counting(address: SocketAddr) -> (Resolver, Arc<AtomicUsize>) {
    let lookups = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&lookups);
    let resolver = Resolver::new(move |_, _| {
        count.fetch_add(1, Ordering::SeqCst);
        Ok(vec![address])
    });
    (resolver, lookups)
}

#[tokio::test]
async fn an_address_that_swallows_everything_does_not_delay_the_next() {
    let server = RedisServer::start();
    let silent = Proxy::start(server.port()).await;
    silent.ignore_new().await;
    let key = LockKey::new("k").unwrap();
    let works = async |protocol: &str| {
        let url = format!("redis://name.invalid?protocol={protocol}");
        let addresses = vec![silent.address(), ([127, 0, 0, 1], server.port()).into()];
        let backend = builder(&url, addresses).connect().await.unwrap();
        assert_eq!(backend.inspect(&key).await.unwrap(), None);
        let wakeups = backend.wakeups().unwrap();
        wakeups.subscribe(&key, None).await.unwrap();
    };
    tokio::join!(works("resp2"), works("resp3"));
}

/// A lookup can take longer than an attempt to connect. If an attempt needed two, none would work.
#[tokio::test]
async fn trying_resp2_needs_no_second_lookup() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let greetings = proxy.on(Match::command(["HELLO"])).always();
    let greetings = greetings.action(Action::cut_before_forwarding());
    let (resolver, lookups) = counting(proxy.address());
    let mut builder = builder("redis://name.invalid", Vec::new());
    builder.0.settings.resolver = resolver;
    builder.connect().await.unwrap();
    assert!(greetings.count() > 0);
    assert_eq!(lookups.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn subscribing_behind_sentinels_needs_one_lookup_of_the_primary() {
    let server = RedisServer::start();
    // Responds like a sentinel.
    let sentinel = Proxy::start(server.port()).await;
    let questions = sentinel.on(Match::command(["SENTINEL"])).always();
    let primary = "*2\r\n$12\r\nname.invalid\r\n$4\r\n6379\r\n";
    let _ = questions.action(Action::inject(primary));
    let (resolver, lookups) = counting(([127, 0, 0, 1], server.port()).into());
    // Parts of it are for each step.
    let builder = Backend::sentinel([sentinel.url()], "main").with_connect_timeout(6 * PATIENCE);
    let mut builder = builder.with_response_timeout(PATIENCE);
    builder.0.settings.resolver = resolver;
    let backend = builder.connect().await.unwrap();
    assert_eq!(lookups.load(Ordering::SeqCst), 1);
    let (wakeups, key) = (backend.wakeups().unwrap(), LockKey::new("k").unwrap());
    wakeups.subscribe(&key, None).await.unwrap();
    // The subscriber may not have waited for its lookup.
    assert!(lookups.load(Ordering::SeqCst) <= 2);
}
