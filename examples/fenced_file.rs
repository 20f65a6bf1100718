//! A file that rejects late writes with the help of fencing tokens:
//! `cargo run --example fenced_file` needs no server.
//!
//! The first process takes the lock and is paused for longer than its ttl. The second process takes
//! the lock and writes. Then the first one continues and writes too, because it does not know that
//! its lock has expired. The file rejects this write: its fencing token is smaller than the stored
//! one.
//!
//! The first line of the file is the token of the last writer. The token is compared and the file
//! is written under one lock of the operating system, so no other write can come between.

use std::error::Error;
use std::fs::{self, File, OpenOptions};
use std::io::{Read as _, Seek as _, Write as _};
use std::path::Path;
use std::time::Duration;

use fencelock::{FencingToken, Locks, MemoryBackend, RenewalPolicy};

type Result<T, E = Box<dyn Error>> = std::result::Result<T, E>;

/// Replaces the text unless the file has a greater token. Returns whether it did.
fn write_fenced(path: &Path, token: FencingToken, text: &str) -> Result<bool> {
    let mut file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .read(true)
        .write(true)
        .open(path)?;
    // Released when the file is closed.
    file.lock()?;
    let mut old = String::new();
    file.read_to_string(&mut old)?;
    let newest = old.lines().next().map_or(Ok(0), str::parse)?;
    if newest > token.get() {
        return Ok(false);
    }
    replace(&mut file, &format!("{token}\n{text}\n"))?;
    Ok(true)
}

fn replace(file: &mut File, text: &str) -> Result<()> {
    file.rewind()?;
    file.write_all(text.as_bytes())?;
    file.set_len(text.len().try_into()?)?;
    file.sync_data()?;
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let path = std::env::temp_dir().join(format!("fencelock-fenced-file-{}", std::process::id()));
    let result = run(&path).await;
    let _ = fs::remove_file(&path);
    result
}

async fn run(path: &Path) -> Result<()> {
    let locks = Locks::new(MemoryBackend::new());
    let ttl = Duration::from_millis(200);
    // Without renewal, as in a process that is paused.
    let lock = locks
        .lock("report")
        .with_ttl(ttl)
        .with_renewal(RenewalPolicy::never());
    let guard = lock.acquire().await?;
    let token = guard
        .fencing_token()
        .ok_or("this store has no fencing tokens")?;
    println!("The first process has the lock with token {token}, and is paused.");
    tokio::time::sleep(ttl.saturating_mul(2)).await;

    let second = locks.lock("report").acquire().await?;
    let newer = second
        .fencing_token()
        .ok_or("this store has no fencing tokens")?;
    let written = write_fenced(path, newer, "second")?;
    println!(
        "The second one has it with token {newer} and writes: {}",
        verdict(written)
    );
    assert!(written && newer > token);

    // It does not check its guard first: the pause could also come between the check and the write.
    let written = write_fenced(path, token, "first")?;
    println!(
        "The first one continues and writes with token {token}: {}",
        verdict(written)
    );
    assert!(!written && !guard.is_held());
    assert!(fs::read_to_string(path)?.ends_with("second\n"));

    let written = write_fenced(path, newer, "second, again")?;
    println!("The second one writes again: {}", verdict(written));
    assert!(written);
    second.release().await?;
    Ok(())
}

fn verdict(written: bool) -> &'static str {
    if written { "written" } else { "refused" }
}
