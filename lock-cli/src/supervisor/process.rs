//! Reads processes from `/proc`.

use std::fs;
use std::iter::successors;

use nix::unistd::{self, getsid};
use procfs_core::FromRead as _;
use procfs_core::process::Stat;

/// Programs that run a child as another user in a new session, and wait for it. The new session
/// only protects the terminal, so the child is not a daemon.
const USER_SWITCHERS: [&str; 3] = ["su", "runuser", "sudo"];

/// The fields of a `/proc/PID/stat`.
#[derive(Clone, Copy)]
pub(super) struct Process {
    pub(super) id: i32,
    pub(super) parent: i32,
    pub(super) group: i32,
    pub(super) session: i32,
    pub(super) started: u64,
    /// Whether it is one of the [`USER_SWITCHERS`].
    pub(super) switches_user: bool,
    pub(super) is_zombie: bool,
}

impl Process {
    /// The processes for which `is_wanted(pid, session)` is true. Every other process costs only
    /// one cheap system call.
    pub(super) fn all_where(is_wanted: impl Fn(i32, i32) -> bool) -> impl Iterator<Item = Self> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let session = |id| getsid(Some(unistd::Pid::from_raw(id)));
        ids.filter(move |id| session(*id).is_ok_and(|it| is_wanted(*id, it.as_raw())))
            .filter_map(Self::read)
    }

    /// The descendants of `ancestor`, from the kernel's list of each thread's children. The cost
    /// does not depend on the other processes of the machine.
    ///
    /// A list can miss a child while another child exits. Returns `None` if a list cannot be read:
    /// the kernel may lack them, or `/proc` may hide the processes of other users.
    pub(super) fn descendants_of(ancestor: i32) -> Option<Vec<Self>> {
        let mut descendants = Vec::new();
        let mut parents = vec![ancestor];
        while let Some(parent) = parents.pop() {
            for thread in fs::read_dir(format!("/proc/{parent}/task")).ok()? {
                let list = fs::read_to_string(thread.ok()?.path().join("children")).ok()?;
                for child in list.split_whitespace() {
                    let child = Self::read(child.parse().ok()?)?;
                    parents.push(child.id);
                    descendants.push(child);
                }
            }
        }
        Some(descendants)
    }

    pub(super) fn read(id: i32) -> Option<Self> {
        let stat = Stat::from_file(format!("/proc/{id}/stat")).ok()?;
        Some(Self {
            id,
            parent: stat.ppid,
            group: stat.pgrp,
            session: stat.session,
            started: stat.starttime,
            switches_user: USER_SWITCHERS.contains(&stat.comm.as_str()),
            // The state is also Z if only the main thread has exited, so check the thread count.
            is_zombie: stat.state == 'Z' && stat.num_threads == 1,
        })
    }

    pub(super) fn descends_from(&self, ancestor: i32) -> bool {
        successors(Some(*self), |it| Self::read(it.parent)).any(|it| it.parent == ancestor)
    }

    /// Whether this is an enforcer. The enforcer of a nested `fencelock` must outlive the job too,
    /// so that it can release its locks.
    pub(super) fn is_enforcer(&self) -> bool {
        self.id == self.group && self.file("cmdline").starts_with(b"fencelock\0enforce\0")
    }

    pub(super) fn file(&self, name: &str) -> Vec<u8> {
        fs::read(format!("/proc/{}/{name}", self.id)).unwrap_or_default()
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::process::{Command, Stdio};

    use rustix::process::{Pid, WaitId, WaitIdOptions, getpid, waitid};

    use super::*;

    #[test]
    fn a_process_with_any_name_is_read_until_it_is_reaped() {
        // The name imitates the fields after it, and is not UTF-8.
        let script = r"printf 'su) Z 1 (\377\n)' >/proc/$$/comm && echo renamed; read line";
        let mut shell = Command::new("sh");
        shell.args(["-c", script]);
        shell.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = shell.spawn().unwrap();
        let pid = Pid::from_child(&child);
        let read = || Process::read(pid.as_raw_nonzero().get());
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        assert_eq!(lines.next().unwrap().unwrap(), "renamed");
        let running = read().unwrap();
        assert_eq!(running.parent, getpid().as_raw_nonzero().get());
        assert!(!running.is_zombie && !running.switches_user);

        drop(child.stdin.take());
        waitid(
            WaitId::Pid(pid),
            WaitIdOptions::EXITED | WaitIdOptions::NOWAIT,
        )
        .unwrap();
        let zombie = read().unwrap();
        assert!(zombie.is_zombie && zombie.started == running.started);
        child.wait().unwrap();
        assert!(read().is_none());
    }
}
