//! Tells the enforcer that a process group has ended although it still exists.
//!
//! After `fencelock run` was killed, the first process of the system must reap the command. That
//! can take seconds, and in a container without an init process it never happens.

use std::fs;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rustix::process::Pid;

const PAUSE: Duration = Duration::from_millis(50);

/// Starts a thread that ends when the group has only zombies left. Reading all processes takes too
/// long for the thread that sends the signals.
pub(crate) fn wait_for(group: Pid) -> Option<JoinHandle<()>> {
    let wait = move || {
        while !are_all_of(group) {
            thread::sleep(PAUSE);
        }
    };
    thread::Builder::new().spawn(wait).ok()
}

/// Whether the group has only zombies left. `false` on systems without the `/proc` of Linux.
fn are_all_of(group: Pid) -> bool {
    // One pass can miss the child of a process that forks and ends meanwhile.
    (0..2).all(|_| {
        let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
        let stats = processes.flat_map(|process| fs::read(process.path().join("stat")));
        let members = stats.filter_map(|stat| is_zombie(&String::from_utf8_lossy(&stat), group));
        members.reduce(|all, next| all && next) == Some(true)
    })
}

/// `None` if the process of this `/proc/PID/stat` is not in `group`.
fn is_zombie(stat: &str, group: Pid) -> Option<bool> {
    let fields: Vec<_> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let (state, its_group, threads) = (fields.first()?, fields.get(2)?, fields.get(17)?);
    // The first thread is a zombie too while other threads still run.
    (its_group.parse() == Ok(group.as_raw_nonzero())).then_some(*state == "Z" && *threads == "1")
}
