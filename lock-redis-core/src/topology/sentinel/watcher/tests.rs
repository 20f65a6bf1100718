use std::future::pending;
use std::sync::Mutex;

use async_trait::async_trait;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

use super::*;
use crate::connect::server_url::{Target, parse};
use crate::connect::settings::{DEFAULT_CONNECT_TIMEOUT, Settings};
use crate::driver::{ChannelKind, Client, Connection, Subscription};
use crate::reply::{Replies, Reply};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Special ports that make the sentinel hang, or refuse connections.
const SILENT: u16 = 0;
const DOWN: u16 = 9;

/// An in-memory sentinel: the port of the primary that it reports, and its round-trip time.
#[derive(Clone, Default)]
struct Sentinel(Arc<Mutex<(u16, Duration)>>);

impl Sentinel {
    async fn round_trip(&self) -> Result<u16, Failure> {
        let (port, time) = *self.0.lock().unwrap();
        sleep(time).await;
        match port {
            SILENT => pending().await,
            DOWN => Err(Failure::new(FailureKind::NotSent, "refused")),
            port => Ok(port),
        }
    }
}

#[async_trait]
impl Client for Sentinel {
    fn feature(&self) -> &'static str {
        ""
    }

    fn has_tls(&self) -> bool {
        false
    }

    async fn connect(&self, _: &Endpoint) -> Result<Box<dyn Connection>, Failure> {
        // TCP, TLS 1.2, and the three commands of fred.
        for _ in 0..6 {
            self.round_trip().await?;
        }
        Ok(Box::new(self.clone()))
    }

    async fn subscriber(&self, _: &Endpoint, _: ChannelKind) -> Result<Subscription, Failure> {
        pending().await
    }
}

#[async_trait]
impl Connection for Sentinel {
    fn is_closed(&self) -> bool {
        false
    }

    async fn send(&self, _: &[&str]) -> Result<Reply, Failure> {
        let address = ["h".to_owned(), self.round_trip().await?.to_string()];
        Ok(Reply::List(address.map(|it| Reply::Text(it.into())).into()))
    }

    async fn send_all(&self, _: &[Vec<&str>]) -> Result<Replies, Failure> {
        pending().await
    }
}

/// Three sentinels, and a client of them with the default timeouts.
struct Stage {
    sentinels: [Sentinel; 3],
    watcher: Watcher,
}

impl Stage {
    fn start(ports: [u16; 3], distance: Duration) -> Self {
        let sentinels = <[Sentinel; 3]>::default();
        let endpoints = sentinels.iter().filter_map(|sentinel| {
            let settings = Settings::new(Arc::new(sentinel.clone()));
            match parse("redis://127.0.0.1", &settings) {
                Ok(Target::Server(endpoint)) => Some(endpoint),
                _ => None,
            }
        });
        let watcher = Watcher::new(SentinelQuery {
            sentinels: endpoints.collect(),
            name: "main".to_owned(),
        });
        // On this runtime, which has the virtual clock.
        let state = Arc::clone(&watcher.state);
        Handle::current().spawn(async move { state.poll_all().await });
        let stage = Self { sentinels, watcher };
        stage.set(ports, distance);
        stage
    }

    /// Sets the responses. The first sentinel has no latency, and the others have this round-trip
    /// time.
    fn set(&self, ports: [u16; 3], distance: Duration) {
        let answers = ports.into_iter().zip([Duration::ZERO, distance, distance]);
        for (sentinel, answer) in self.sentinels.iter().zip(answers) {
            *sentinel.0.lock().unwrap() = answer;
        }
    }

    /// What a new connection gets.
    async fn leaders(&self) -> Result<(Vec<Address>, Switch), Failure> {
        let state = &self.watcher.state;
        state.leaders(DEFAULT_CONNECT_TIMEOUT.mul_f64(0.5)).await
    }
}

fn server(port: u16) -> Address {
    Address::Tcp("h".to_owned(), port)
}

/// Three sentinels name the port 1, and after `delay` the `ports`. Returns the servers to which the
/// client switches within `limit`.
async fn switch(delay: Duration, ports: [u16; 3], limit: Duration) -> Option<Vec<Address>> {
    let stage = Stage::start([1; 3], Duration::ZERO);
    let (_, switch) = stage.leaders().await.unwrap();
    sleep(delay).await;
    stage.set(ports, Duration::ZERO);
    timeout(limit, switch.happened()).await.ok()?;
    // The first sentinel that names another server can make a tie.
    sleep(Duration::from_millis(5)).await;
    Some(stage.leaders().await.unwrap().0)
}

#[tokio::test(start_paused = true)]
async fn a_switch_is_noticed_within_a_second_if_most_sentinels_agree() {
    for delay in (0..1000).step_by(70).map(Duration::from_millis) {
        for ports in [[2, 2, 2], [1, 2, 2], [SILENT, 2, 2], [DOWN, DOWN, 2]] {
            let new = switch(delay, ports, SECOND).await;
            assert_eq!(new, Some(vec![server(2)]), "{delay:?} {ports:?}");
        }
        for ports in [[2, 1, 1], [SILENT, 1, 1], [SILENT; 3], [DOWN; 3]] {
            let new = switch(delay, ports, 30 * SECOND).await;
            assert_eq!(new, None, "{delay:?} {ports:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn one_sentinel_decides_after_the_others_were_silent_for_seven_seconds() {
    let ports = [2, SILENT, SILENT];
    assert_eq!(switch(SECOND, ports, 6 * SECOND).await, None);
    let new = switch(SECOND, ports, 7500 * MS).await;
    assert_eq!(new, Some(vec![server(2)]));
}

#[tokio::test(start_paused = true)]
async fn a_new_client_waits_for_a_distant_majority() {
    for distance in [0, 50, 400, 700] {
        let stage = Stage::start([1, 2, 2], distance * MS);
        assert_eq!(stage.leaders().await.unwrap().0, [server(2)], "{distance}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_first_connection_waits_for_silent_sentinels() {
    let stage = Stage::start([1, SILENT, SILENT], Duration::ZERO);
    assert_eq!(stage.leaders().await.unwrap().0, [server(1)]);
    timeout(MS, stage.leaders()).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_majority_keeps_its_votes_at_any_distance_at_which_a_request_succeeds() {
    let stage = Stage::start([1, 2, 2], Duration::ZERO);
    let (_, switch) = stage.leaders().await.unwrap();
    stage.set([1, 2, 2], 1800 * MS);
    sleep(60 * SECOND).await;
    assert!(!switch.has_happened());
}

/// The sentinel without latency is the first to respond again.
#[tokio::test(start_paused = true)]
async fn a_minority_does_not_decide_after_an_outage_of_the_network() {
    for outage in [DOWN, SILENT] {
        for time in (0..20_000).step_by(330) {
            let stage = Stage::start([1, 2, 2], 400 * MS);
            let (_, switch) = stage.leaders().await.unwrap();
            stage.set([outage; 3], 400 * MS);
            sleep(time * MS).await;
            stage.set([1, 2, 2], 400 * MS);
            sleep(20 * SECOND).await;
            assert!(!switch.has_happened(), "{outage} for {time} ms");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_outdated_sentinel_does_not_decide_because_others_have_failed() {
    for ports in [[1, 2, DOWN], [1, DOWN, DOWN], [1, SILENT, SILENT]] {
        let stage = Stage::start([1, 2, 2], 400 * MS);
        let (_, switch) = stage.leaders().await.unwrap();
        sleep(SECOND).await;
        stage.set(ports, 400 * MS);
        sleep(60 * SECOND).await;
        assert!(!switch.has_happened(), "{ports:?}");
        // Now it knows more than the others did.
        stage.set([3, DOWN, DOWN], 400 * MS);
        sleep(20 * SECOND).await;
        assert_eq!(stage.leaders().await.unwrap().0, [server(3)], "{ports:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_outdated_sentinel_that_starts_late_does_not_decide() {
    let stage = Stage::start([DOWN, 2, 2], Duration::ZERO);
    let (_, switch) = stage.leaders().await.unwrap();
    stage.set([1, DOWN, DOWN], Duration::ZERO);
    sleep(60 * SECOND).await;
    assert!(!switch.has_happened());
}

#[tokio::test(start_paused = true)]
async fn there_is_no_new_connection_while_all_sentinels_fail() {
    let stage = Stage::start([1; 3], Duration::ZERO);
    stage.leaders().await.unwrap();
    stage.set([DOWN; 3], Duration::ZERO);
    sleep(SECOND).await;
    let failure = stage.leaders().await.err().unwrap();
    assert!(failure.text().contains("refused"), "{failure:?}");
}
