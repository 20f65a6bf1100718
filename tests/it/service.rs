//! Two processes of the example `service`, on files. The tests follow the steps of its tutorial in
//! the guide. Two more run it on a failing store in memory, in virtual time.
#![allow(clippy::disallowed_methods, reason = "real time")]

#[allow(dead_code, unreachable_pub, reason = "the tests call its functions")]
#[path = "../../examples/service.rs"]
mod example;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use fencelock::{BackendError, Holder, Locks};
use lock_testkit::eventually_blocking;
use tempfile::{NamedTempFile, TempDir};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

use crate::child::has_run_in_a_child;

/// Tells a child process its ttl in seconds.
const TTL: &str = "FENCELOCK_SERVICE_TTL";

/// Longer than any wait of a test. A lock with this ttl is free only after a release.
const LONG_TTL: u64 = 600;

/// The duration of the example's `charge`.
const CHARGE: Duration = Duration::from_secs(2);

/// Not a test. The tests below start it as a process of its own.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica() {
    let Ok(ttl) = std::env::var(TTL) else {
        return lock_testkit::not_applicable("it is only the child process of another test");
    };
    // Ends with the process that started it.
    std::thread::spawn(|| {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        std::process::exit(1);
    });
    let metrics = example::record_metrics().unwrap();
    let locks = example::connect().await.unwrap();
    let ttl = Duration::from_secs(ttl.parse().unwrap());
    example::run(locks.with_ttl(ttl), metrics).await.unwrap();
}

#[test]
fn one_replica_leads_until_ctrl_c_and_the_report_is_sent_once() {
    let shop = Shop::new(LONG_TTL);
    let [mut leader, mut standby] = shop.start_two();
    eventually_blocking("a report is sent", || {
        !leader.reports().is_empty() || !standby.reports().is_empty()
    });
    let steps = leader.tokens().len();
    eventually_blocking("the leader goes on", || leader.tokens().len() > steps + 1);
    assert!(standby.tokens().is_empty());
    for (replica, leads) in [(&leader, 1), (&standby, 0)] {
        let line = format!("fencelock_election_leader{{name=\"outbox\"}} {leads}\n");
        eventually_blocking("it reports its role", || replica.metrics().contains(&line));
    }

    leader.stop("INT");
    eventually_blocking("the standby leads", || !standby.tokens().is_empty());
    assert!(standby.tokens().first() > leader.tokens().last());

    standby.stop("TERM");
    let mut restarted = shop.start();
    eventually_blocking("the new replica leads", || restarted.tokens().len() > 1);
    restarted.stop("TERM");
    assert!(shop.holder("outbox").is_none());
    // A test that runs over midnight has two days.
    let days = [leader, standby, restarted].map(|replica| replica.reports());
    let days = days.concat();
    assert_eq!(days.len(), BTreeSet::from_iter(&days).len(), "{days:?}");
}

#[test]
fn a_second_payment_gets_409_from_the_other_replica() {
    let shop = Shop::new(LONG_TTL);
    let [one, other] = shop.start_two();
    let mut orders = 1..;
    eventually_blocking("a second request arrives during a payment", || {
        let (order, start) = (orders.next().unwrap(), Instant::now());
        let first = one.begin_payment(order);
        let second = status(other.request_payment(order));
        // On a slow machine, the second payment can begin after the first one has ended.
        assert!(second == 409 || (second == 200 && start.elapsed() >= 2 * CHARGE));
        assert_eq!(status(first), 200);
        second == 409
    });
}

#[test]
fn a_stop_finishes_a_payment_whose_client_has_disconnected() {
    let shop = Shop::new(LONG_TTL);
    let mut replica = shop.start();
    drop(replica.begin_payment(7));
    replica.stop("INT");
    assert_eq!(replica.lines_after("charged order "), ["7"]);
    assert!(shop.holder("order:7").is_none());
}

#[test]
fn a_stalled_client_does_not_block_the_stop() {
    let shop = Shop::new(LONG_TTL);
    let mut replica = shop.start();
    let mut stalled = TcpStream::connect(replica.address().unwrap()).unwrap();
    stalled.write_all(b"POST /orders/1/pay").unwrap();
    // The server reads that half of a request meanwhile.
    assert_eq!(status(replica.request_payment(2)), 200);
    replica.stop("TERM");
    assert!(shop.holder("outbox").is_none());
}

#[test]
fn the_standby_leads_when_the_ttl_of_a_killed_leader_ends() {
    let shop = Shop::new(6);
    let [mut leader, standby] = shop.start_two();
    leader.child.kill().unwrap();
    leader.child.wait().unwrap();

    // After a stall of the machine, the entry has expired already.
    let (start, label) = (Instant::now(), format!(":{}", leader.child.id()));
    let entry = shop.holder("outbox");
    let entry = entry.filter(|entry| entry.label.as_ref().unwrap().ends_with(&label));
    let remaining = entry.map_or(Duration::ZERO, |entry| entry.remaining.unwrap());
    assert!(remaining <= Duration::from_secs(shop.ttl));
    eventually_blocking("the standby leads with a greater token", || {
        standby.tokens().last() > leader.tokens().last()
    });
    assert!(start.elapsed() >= remaining);
}

#[tokio::test(start_paused = true)]
async fn the_service_outlasts_an_outage_and_exits_if_the_store_keeps_refusing_it() {
    if has_run_in_a_child() {
        return;
    }
    let (store, hour) = (crate::store(), Duration::from_secs(3600));
    let mut service = Box::pin(example::run(
        Locks::new(store.clone()),
        example::record_metrics().unwrap(),
    ));
    assert!(timeout(hour, &mut service).await.is_err());
    store.partition();
    assert!(timeout(hour, &mut service).await.is_err());
    store.heal();
    store.fail_until_healed(BackendError::permanent("the password is wrong"));
    let error = timeout(hour, service).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("password is wrong"), "{error}");
}

/// `stop` waits 20 s for the record of the job's success, and 5 s for the releases.
#[tokio::test(start_paused = true)]
async fn a_store_that_falls_silent_during_the_report_delays_the_stop_by_25_s() {
    if has_run_in_a_child() {
        return;
    }
    let (store, mut term) = (crate::store(), signal(SignalKind::terminate()).unwrap());
    let service = Box::pin(example::run(
        Locks::new(store.clone()),
        example::record_metrics().unwrap(),
    ));
    let (result, signalled) = tokio::join!(service, async {
        // The report takes 100 ms.
        sleep(Duration::from_millis(50)).await;
        store.partition();
        // Virtual time stands still while a blocking task runs, and so until the signal arrives.
        let (_until_signal, end) = std::sync::mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || end.recv());
        send_signal("TERM", std::process::id());
        term.recv().await;
        tokio::time::Instant::now()
    });
    result.unwrap();
    assert_eq!(signalled.elapsed().as_secs(), 25);
}

#[test]
fn an_error_of_the_service_is_printed_as_a_sentence() {
    if std::env::var_os(TTL).is_some() {
        return assert_eq!(example::main(), std::process::ExitCode::FAILURE);
    }
    let name = "service::an_error_of_the_service_is_printed_as_a_sentence";
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "--nocapture", name])
        .envs([(TTL, "1"), ("LOCK_URL", "unknown://")])
        .output()
        .unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{text}");
    assert!(text.starts_with("error: ") && !text.contains('{'), "{text}");
}

#[tokio::test]
async fn the_service_does_not_start_without_a_url() {
    if std::env::var_os(TTL).is_some() {
        let error = example::connect().await.unwrap_err();
        return assert!(error.to_string().contains("LOCK_URL"), "{error}");
    }
    let name = "service::the_service_does_not_start_without_a_url";
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", name])
        .env(TTL, "1")
        .env_remove("LOCK_URL")
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn send_signal(signal: &str, process: u32) {
    let kill = format!("kill -s {signal} {process}");
    let kill = Command::new("sh").args(["-c", &kill]).status();
    assert!(kill.unwrap().success());
}

/// The temporary directory and the ttl that the replicas of one test share.
struct Shop {
    directory: TempDir,
    ttl: u64,
}

impl Shop {
    fn new(ttl: u64) -> Self {
        let directory = TempDir::with_prefix("fencelock-test-service-").unwrap();
        Self { directory, ttl }
    }

    fn url(&self) -> String {
        format!("file://{}/shop-locks", self.directory.path().display())
    }

    /// Starts a leader, and then a standby.
    fn start_two(&self) -> [Replica; 2] {
        let leader = self.start();
        eventually_blocking("the first replica leads", || !leader.tokens().is_empty());
        [leader, self.start()]
    }

    fn start(&self) -> Replica {
        let output = NamedTempFile::new_in(&self.directory).unwrap();
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["--exact", "service::a_replica", "--nocapture"])
            .env(TTL, self.ttl.to_string())
            .env("LOCK_URL", self.url())
            .env("ADDRESS", "127.0.0.1:0")
            .stdin(Stdio::piped())
            .stdout(File::create(&output).unwrap());
        let child = command.spawn().unwrap();
        let replica = Replica { child, output };
        eventually_blocking("the replica listens", || replica.address().is_some());
        replica
    }

    fn holder(&self, name: &str) -> Option<Holder> {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let locks = fencelock::connect(self.url()).await.unwrap();
            let lock = locks.with_prefix("shop:").lock(name);
            lock.status().await.unwrap()
        })
    }
}

struct Replica {
    child: Child,
    output: NamedTempFile,
}

impl Replica {
    /// The rest of each complete line of the output that contains `text`.
    fn lines_after(&self, text: &str) -> Vec<String> {
        let output = fs::read_to_string(&self.output).unwrap();
        let lines = output.split_inclusive('\n');
        let rest = lines.filter_map(|line| line.split_once(text)?.1.strip_suffix('\n'));
        rest.map(str::to_owned).collect()
    }

    fn address(&self) -> Option<String> {
        self.lines_after("listening on ").pop()
    }

    /// The fencing token of each step that the replica has taken as the leader.
    fn tokens(&self) -> Vec<u64> {
        let tokens = self.lines_after("sending the outbox with the token ");
        tokens.iter().map(|token| token.parse().unwrap()).collect()
    }

    fn reports(&self) -> Vec<String> {
        self.lines_after("sending the report for ")
    }

    fn metrics(&self) -> String {
        let mut client = TcpStream::connect(self.address().unwrap()).unwrap();
        client.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        std::io::read_to_string(client).unwrap()
    }

    fn request_payment(&self, order: u64) -> TcpStream {
        let mut client = TcpStream::connect(self.address().unwrap()).unwrap();
        let request = format!("POST /orders/{order}/payment HTTP/1.0\r\n\r\n");
        client.write_all(request.as_bytes()).unwrap();
        client
    }

    /// Returns when the replica has the lock of the order.
    fn begin_payment(&self, order: u64) -> TcpStream {
        let client = self.request_payment(order);
        let line = format!("charging order {order} ");
        eventually_blocking("the payment begins", || !self.lines_after(&line).is_empty());
        client
    }

    /// Sends `signal`, and waits for a successful exit.
    fn stop(&mut self, signal: &str) {
        send_signal(signal, self.child.id());
        eventually_blocking("the replica exits", || {
            self.child.try_wait().unwrap().is_some()
        });
        assert!(self.child.wait().unwrap().success());
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The status code of the response.
fn status(mut client: TcpStream) -> u16 {
    let (mut response, limit) = (String::new(), Duration::from_secs(60));
    client.set_read_timeout(Some(limit)).unwrap();
    client.read_to_string(&mut response).unwrap();
    response.split(' ').nth(1).unwrap().parse().unwrap()
}
