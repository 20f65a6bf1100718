//! How soon the next candidate leads after a release and after a kill, and how many requests a
//! leader and a standby send. `docs/benchmarks.md` has the command.
//!
//! Each candidate is a process with a lease of 15 s. A watch of the Lease tells when the holder
//! changes, and the server's audit log counts the requests.
#![allow(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a benchmark"
)]

use std::fs;
use std::process::Command;
use std::time::Duration;

use fixtures::cluster as server;
use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, WatchEvent, WatchParams};
use kube::config::Kubeconfig;
use kube_lease_manager::LeaseManagerBuilder;
use lock_core::{Locks, Moment};
use lock_kubernetes::KubernetesBackend;
use lock_testkit::server::{Directory, Process};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

use server::ApiServer;

const LIBRARIES: [&str; 3] = ["fencelock", "client-go", "kube-lease-manager"];
const TTL: Duration = Duration::from_secs(15);
const ROUNDS: u32 = 5;
const COUNTING: Duration = Duration::from_secs(60);

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let arguments: Vec<_> = std::env::args().collect();
    match &arguments[1..] {
        [library, file] if LIBRARIES.contains(&library.as_str()) => campaign(library, file).await,
        _ if server::is_here() => compare().await,
        _ => {}
    }
}

fn client(kubeconfig: &str) -> kube::Client {
    let mut config = kube::Config::try_from(Kubeconfig::read_from(kubeconfig).unwrap()).unwrap();
    config.proxy_url = None;
    lock_tls::ensure_default_provider().unwrap();
    config.try_into().unwrap()
}

/// A candidate, as the documentation of its library has it. It releases the Lease at SIGTERM.
async fn campaign(library: &str, kubeconfig: &str) {
    let mut terminate = signal(SignalKind::terminate()).unwrap();
    let client = client(kubeconfig);
    let namespace = client.default_namespace().to_owned();
    if library == "fencelock" {
        let leases = KubernetesBackend::new(namespace, client, |client, request| async move {
            client.send(request.map(Into::into)).await
        });
        let locks = Locks::new(leases.unwrap());
        let election = locks.election("leader").with_ttl(TTL);
        tokio::select! {
            result = election.run(async |_| std::future::pending::<()>().await) => result.unwrap(),
            _ = terminate.recv() => {}
        }
        locks.shutdown().await;
        return;
    }
    let builder = LeaseManagerBuilder::new(client, "leader")
        .with_namespace(namespace)
        .with_duration(TTL.as_secs());
    let (changes, task) = builder.build().await.unwrap().watch().await;
    terminate.recv().await;
    // The task releases the Lease when its channel is closed.
    drop(changes);
    task.await.unwrap().unwrap();
}

async fn compare() {
    let directory = Directory::new();
    let policy = directory.path().join("policy");
    let leases = json!({"group": "coordination.k8s.io"});
    let rule = json!({"level": "Metadata", "users": ["leader", "standby"], "resources": [leases]});
    let rules = json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [rule]});
    fs::write(&policy, rules.to_string()).unwrap();
    let policy = policy.display();
    let server = ApiServer::start(&format!(
        "--audit-policy-file {policy} --audit-log-path audit"
    ));
    let contests = LIBRARIES.map(|library| Contest {
        server: &server,
        library,
        namespace: server.new_namespace(),
    });
    let rows = join_all(contests.iter().map(Contest::row)).await;
    println!("| Library | After a release | After a kill | Leader | Standby |");
    println!("|---|---|---|---|---|\n{}", rows.join("\n"));
}

/// The candidates of one library.
struct Contest<'a> {
    server: &'a ApiServer,
    library: &'static str,
    namespace: String,
}

impl Contest<'_> {
    async fn row(&self) -> String {
        let Self {
            server, namespace, ..
        } = self;
        let client = client(&server.kubeconfig("admin", server.port(), namespace));
        let leases = Api::<Lease>::default_namespaced(client);
        let mut leader = self.start("leader");
        sleep(TTL).await;
        let mut standby = self.start("standby");
        sleep(TTL).await;
        let before = ["leader", "standby"].map(|user| self.requests(user));
        sleep(COUNTING).await;
        let after = ["leader", "standby"].map(|user| self.requests(user));

        let mut cells = vec![self.library.to_owned()];
        for signal in ["TERM", "KILL"] {
            let mut times = Vec::new();
            for round in 0..ROUNDS {
                let mut events = stream::empty().boxed();
                let old = next_holder(&leases, &mut events, "").await;
                // The rounds begin at different points between two renewals.
                sleep(TTL / 3 * round / ROUNDS).await;
                let start = Moment::now();
                server::signal(leader.0.id(), signal);
                next_holder(&leases, &mut events, &old).await;
                times.push(start.elapsed().as_secs_f64());
                leader = std::mem::replace(&mut standby, self.start("standby"));
                sleep(TTL * 2 / 3).await;
            }
            times.sort_by(f64::total_cmp);
            let (median, last) = (times[times.len() / 2], times[times.len() - 1]);
            cells.push(format!("{median:.2} s ({:.2} to {last:.2})", times[0]));
        }
        let per_hour = (3600 / COUNTING.as_secs()) as usize;
        for (before, after) in before.iter().zip(after) {
            let [reads, writes] = [0, 1].map(|kind| (after[kind] - before[kind]) * per_hour);
            cells.push(format!("{reads} others, {writes} writes"));
        }
        format!("| {} |", cells.join(" | "))
    }

    fn start(&self, user: &str) -> (Process, Directory) {
        let Self {
            server, namespace, ..
        } = self;
        let mut command = server.client_go(user, namespace, "leader");
        if self.library != "client-go" {
            command = Command::new(std::env::current_exe().unwrap());
            command.args([
                self.library,
                &server.kubeconfig(user, server.port(), namespace),
            ]);
        }
        let directory = Directory::new();
        let process = Process::start(&command, directory.path(), "KILL").unwrap();
        (process, directory)
    }

    /// The requests of `user` so far that write nothing to etcd, and those that do.
    fn requests(&self, user: &str) -> [usize; 2] {
        let mut counts = [0, 0];
        for line in fs::read_to_string(self.server.file("audit"))
            .unwrap()
            .lines()
        {
            let event: Value = serde_json::from_str(line).unwrap_or_default();
            let is_ours = event["user"]["username"] == user
                && event["objectRef"]["namespace"] == self.namespace;
            if is_ours && event["stage"] == "RequestReceived" {
                let is_read = ["get", "list", "watch"]
                    .iter()
                    .any(|it| event["verb"] == *it);
                let is_dry = event["requestURI"].to_string().contains("dryRun");
                counts[usize::from(!is_read && !is_dry)] += 1;
            }
        }
        counts
    }
}

/// Waits until the Lease has a holder other than `old`.
async fn next_holder(
    leases: &Api<Lease>,
    events: &mut BoxStream<'static, kube::Result<WatchEvent<Lease>>>,
    old: &str,
) -> String {
    loop {
        let Some(event) = timeout(4 * TTL, events.next()).await.unwrap() else {
            // The server may end a watch at any time. A new one begins with the current state.
            // With bookmarks, it would need a newer etcd.
            let settings = WatchParams::default().disable_bookmarks();
            *events = leases.watch(&settings, "").await.unwrap().boxed();
            continue;
        };
        assert!(!matches!(event, Ok(WatchEvent::Error(_))), "{event:?}");
        if let WatchEvent::Added(lease) | WatchEvent::Modified(lease) = event.unwrap() {
            let holder = lease.spec.unwrap().holder_identity.unwrap_or_default();
            if !holder.is_empty() && holder != old {
                return holder;
            }
        }
    }
}
