//! Starts processes of the shop, and sends HTTP requests to them.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::PATIENCE;

/// The directory that the processes of one shop share.
pub(super) struct Shop {
    pub(super) directory: TempDir,
}

impl Shop {
    pub(super) fn new() -> Self {
        let directory = TempDir::with_prefix("fencelock-test-shop-").unwrap();
        Self { directory }
    }

    /// Starts a process. Each piece of its work takes `work` milliseconds.
    pub(super) fn start(&self, url: &str, work: u64, locks: &str) -> Server {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["--exact", "shop::a_server", "--nocapture"])
            .env("LOCK_SHOP_SERVER", locks)
            .env("LOCK_SHOP_DIR", self.directory.path())
            .env("LOCK_SHOP_WORK", work.to_string())
            .env("PORT", "0")
            .env("LOCK_URL", url)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let mut lines = output.lines().map_while(Result::ok);
        let address = lines.find_map(|line| {
            let (_, address) = line.split_once("listening on ")?;
            Some(address.to_owned())
        });
        // Reads the rest of the output, so that the server never blocks on it.
        std::thread::spawn(move || lines.for_each(drop));
        Server {
            pid: child.id(),
            address: address.unwrap(),
            child,
        }
    }

    pub(super) fn lines(&self, log: &str) -> Vec<String> {
        let text = fs::read_to_string(self.directory.path().join(log)).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    pub(super) fn stock(&self, product: &str) -> u64 {
        let text = fs::read_to_string(self.directory.path().join(format!("stock-{product}")));
        text.unwrap().trim().parse().unwrap()
    }

    pub(super) fn sold(&self, product: &str) -> u64 {
        let sales = self.lines("sales");
        let of_product = sales.iter().filter_map(|sale| sale.strip_prefix(product));
        of_product
            .map(|quantity| quantity.trim().parse::<u64>().unwrap())
            .sum()
    }

    #[track_caller]
    pub(super) fn assert_payments(&self, orders: &[&str]) {
        let (mut paid, mut orders) = (self.lines("payments"), orders.to_vec());
        paid.sort();
        orders.sort_unstable();
        assert_eq!(paid, orders);
    }
}

pub(super) struct Server {
    pub(super) child: Child,
    pub(super) pid: u32,
    pub(super) address: String,
}

impl Server {
    pub(super) async fn post(&self, route: &str) -> Reply {
        self.ask("POST", route).await
    }

    pub(super) async fn get(&self, route: &str) -> Reply {
        self.ask("GET", route).await
    }

    /// Repeats the request while the store does not answer in time: a fifth of the ttl can be too
    /// short on a busy machine.
    async fn ask(&self, method: &str, route: &str) -> Reply {
        let start = Instant::now();
        loop {
            let (sent, reply) = (Instant::now(), send(&self.address, method, route).await);
            let is_late = reply.body["error"] == "the locks are not available"
                && sent.elapsed() >= Duration::from_secs(1);
            if !is_late || start.elapsed() > PATIENCE {
                return reply;
            }
        }
    }

    pub(super) async fn wait_until_held(&self, key: &str) -> Value {
        let start = Instant::now();
        loop {
            let status = self.get(&format!("locks/{key}")).await;
            if status.body["held"] == true {
                return status.body;
            }
            assert!(
                start.elapsed() < PATIENCE,
                "{key} is never held: {status:?}"
            );
            sleep(Duration::from_millis(10)).await;
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[derive(Debug)]
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) head: String,
    pub(super) body: Value,
}

impl Reply {
    pub(super) fn retry_after(&self) -> u64 {
        let lines = self.head.lines().filter_map(|line| line.split_once(": "));
        let mut header = lines.filter(|(name, _)| name.eq_ignore_ascii_case("retry-after"));
        header
            .next()
            .map_or(0, |(_, seconds)| seconds.parse().unwrap())
    }
}

pub(super) async fn send(address: &str, method: &str, route: &str) -> Reply {
    let reply = timeout(PATIENCE, try_send(address, method, route)).await;
    reply.unwrap().unwrap()
}

/// A minimal HTTP/1.1 client: one request for each connection.
pub(super) async fn try_send(address: &str, method: &str, route: &str) -> std::io::Result<Reply> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("{method} /{route} HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await?;
    let no_reply = || std::io::Error::other(format!("no reply: {reply:?}"));
    let (head, body) = reply.split_once("\r\n\r\n").ok_or_else(no_reply)?;
    let status = head
        .split(' ')
        .nth(1)
        .and_then(|status| status.parse().ok());
    Ok(Reply {
        status: status.ok_or_else(no_reply)?,
        head: head.to_owned(),
        body: serde_json::from_str(body).unwrap_or_default(),
    })
}
