//! A lock over several servers is taken and given back, over and over.

use std::env;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use super::pairs::TIME;
use crate::client::{Client, Target, Workload};
use crate::rotation::{Environment, Run, Sample, wait_for_new_servers};
use crate::server::RedisServer;

/// The wall time until the lock is granted.
pub(crate) const ACQUIRE: &str = "acquire, us";

pub(crate) const NODE_REDLOCK: &str = "node-redlock";

/// One task makes `count` rounds in one repetition.
pub(crate) struct Rounds<'a> {
    environment: &'a Environment,
    servers: Vec<RedisServer>,
    /// The servers of the contestants that are added next.
    urls: Vec<String>,
    count: usize,
    pub(crate) runs: Vec<Run<'a>>,
}

impl<'a> Rounds<'a> {
    pub(crate) fn new(environment: &'a Environment, servers: usize, count: usize) -> Self {
        let servers: Vec<_> = (0..servers).map(|_| RedisServer::start()).collect();
        wait_for_new_servers();
        Self {
            environment,
            urls: servers.iter().map(RedisServer::url).collect(),
            servers,
            count,
            runs: Vec::new(),
        }
    }

    /// The next contestants get a server that does not answer in place of the first one.
    pub(crate) fn silence_first_server(&mut self) {
        let silent = RedisServer::start();
        silent.pause();
        self.urls[0] = silent.url();
        self.servers.push(silent);
    }

    /// Adds node-redlock, which measures itself.
    pub(crate) fn add_node_redlock(&mut self) {
        if !self.environment.admits(NODE_REDLOCK) {
            return;
        }
        let Some(mut node) = Node::start(&self.urls) else {
            eprintln!("SKIPPED: {NODE_REDLOCK} is not there: run scripts/interop");
            return;
        };
        let count = self.count;
        let repetition = move || sample(count, || node.acquire(count));
        self.runs
            .push(Run::new(NODE_REDLOCK.to_owned(), repetition));
    }
}

impl Workload for Rounds<'_> {
    fn add<C: Client>(&mut self) {
        if !self.environment.admits(&C::name()) {
            return;
        }
        let (environment, count) = (self.environment, self.count);
        let target = Target::new(self.urls.join(" "));
        let client = environment.runtime.block_on(C::connect(&target));
        // Some contestants go on before all servers have released the key.
        let key = format!("compare:quorum:{}", C::name());
        let repetition = move || {
            // In a task, as the locks of applications.
            let acquiring = acquire(client.clone(), key.clone(), count);
            sample(count, || {
                let acquiring = environment.runtime.spawn(acquiring);
                environment
                    .runtime
                    .block_on(acquiring)
                    .expect("no task fails")
            })
        };
        self.runs.push(Run::new(C::name(), repetition));
    }
}

/// `rounds` returns the time of its acquisitions.
fn sample(count: usize, rounds: impl FnOnce() -> Duration) -> Sample {
    let start = Instant::now();
    let took = rounds();
    let mut sample = Sample::new();
    sample.set(ACQUIRE, took.as_secs_f64() * 1e6 / count as f64);
    sample.set(TIME, start.elapsed().as_secs_f64() * 1e6 / count as f64);
    sample
}

/// The time of all acquisitions, without the releases.
async fn acquire<C: Client>(client: C, key: String, count: usize) -> Duration {
    let mut took = Duration::ZERO;
    for _ in 0..count {
        let start = Instant::now();
        let held = client.take(&key).await;
        took += start.elapsed();
        client.give_back(held).await;
    }
    took
}

/// The process of `redlock.js`.
struct Node {
    process: Child,
    requests: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl Node {
    /// `None` if `scripts/interop` has not fetched the library.
    fn start(urls: &[String]) -> Option<Self> {
        let package = Path::new(env!("CARGO_MANIFEST_DIR"));
        let target = env::var_os("CARGO_TARGET_DIR").map(PathBuf::from);
        let target = target.unwrap_or_else(|| package.join("../../target"));
        let modules = target.join("interop/node/node_modules");
        if !modules.is_dir() {
            return None;
        }
        let mut process = Command::new("node")
            .arg(package.join("src/workloads/redlock.js"))
            .args(urls)
            .env("NODE_PATH", modules)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("node starts");
        Some(Self {
            requests: process.stdin.take().expect("a pipe"),
            answers: BufReader::new(process.stdout.take().expect("a pipe")),
            process,
        })
    }

    fn acquire(&mut self, count: usize) -> Duration {
        writeln!(self.requests, "{count}").expect("node is there");
        let mut micros = String::new();
        self.answers.read_line(&mut micros).expect("an answer");
        Duration::from_micros(micros.trim().parse().expect("a number"))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
