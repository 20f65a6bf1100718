//! Three processes share a lock on files, and its holder is killed.
//! `cargo run -p quickstart --example quickstart` needs no server.

use std::error::Error;
use std::io::{self, BufRead as _, BufReader};
use std::path::Path;
use std::process::{self, Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;
use std::{env, fs, thread};

use fencelock::{FileBackend, Locks};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The lock of a holder that died is free after this time.
const TTL: Duration = Duration::from_secs(2);

fn main() -> Result<()> {
    if let Some(directory) = env::var_os("QUICKSTART_LOCKS") {
        return work(Path::new(&directory));
    }
    let directory = env::temp_dir().join(format!("fencelock-quickstart-{}", process::id()));
    let result = direct(&directory);
    let _ = fs::remove_dir_all(directory);
    result
}

/// One of the three processes. It takes the lock, and works until its input is closed.
#[tokio::main(flavor = "current_thread")]
async fn work(directory: &Path) -> Result<()> {
    // For several machines: `let locks = fencelock::connect("redis://127.0.0.1:6379").await?;`
    let locks = Locks::new(FileBackend::open(directory).await?);

    let guard = locks.lock("order:7").with_ttl(TTL).acquire().await?;
    println!("{}", guard.fencing_token().map_or(0, u64::from));
    // The lock is renewed meanwhile. If it is lost, `run` stops waiting for the work.
    let job = tokio::task::spawn_blocking(|| io::stdin().lines().count());
    guard.run(job).await??;
    guard.release().await?;

    // Releases every lock that is still held. Otherwise it would stay busy until its ttl is over.
    locks.shutdown().await;
    Ok(())
}

/// Starts the processes, and ends each holder in turn.
fn direct(directory: &Path) -> Result<()> {
    println!("1. Three processes want the lock \"order:7\" on files. One gets it, and two wait.");
    let (sender, holders) = mpsc::channel();
    for _ in 0..3 {
        start(directory, sender.clone())?;
    }
    drop(sender);
    let (mut first, token) = next_holder(&holders, 0)?;

    println!("2. It works longer than the time to live (ttl) of {TTL:?}, and renews the lock.");
    thread::sleep(TTL.mul_f32(1.25));

    println!("3. It is killed. After the ttl, the next one takes over with a greater token.");
    first.kill()?;
    first.wait()?;
    let (mut second, token) = next_holder(&holders, token)?;

    println!("4. That one finishes and releases the lock. The last one is woken immediately.");
    // `wait` closes the input of the process.
    second.wait()?;
    let (mut third, _) = next_holder(&holders, token)?;
    third.wait()?;

    println!("Each holder had a greater token, so a database can reject an old one's late write.");
    Ok(())
}

/// Starts this program again. Sends the process and its fencing token when it has the lock.
fn start(directory: &Path, holders: Sender<(Child, String)>) -> Result<()> {
    let mut child = Command::new(env::current_exe()?)
        .env("QUICKSTART_LOCKS", directory)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let output = BufReader::new(child.stdout.take().ok_or("the process has no output")?);
    thread::spawn(move || {
        if let Some(Ok(token)) = output.lines().next() {
            let _ = holders.send((child, token));
        }
    });
    Ok(())
}

fn next_holder(holders: &Receiver<(Child, String)>, last_token: u64) -> Result<(Child, u64)> {
    let (child, token) = holders.recv().map_err(|_| "no process acquired the lock")?;
    let (pid, token) = (child.id(), token.parse()?);
    println!("   Process {pid} holds the lock, with fencing token {token}.");
    if token <= last_token {
        return Err("the fencing token has not grown".into());
    }
    Ok((child, token))
}
