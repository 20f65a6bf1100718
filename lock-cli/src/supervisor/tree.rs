//! The processes of a job. Only this module finds, signals and reaps them.
//!
//! On all systems, the command's process group belongs to the job. On Linux, so does each other
//! descendant that is still in the session, such as a step under timeout(1). Daemons stay free.
//!
//! | A descendant | Is known by |
//! |---|---|
//! | with a living parent | that parent |
//! | that is an orphan | its new parent: `fencelock run` is a subreaper |
//! | after `run` was killed | a variable in its environment, or an earlier search |
//! | under `su -c` and the like | its session, which [`Tree::follow_sessions`] has found |

use std::collections::HashSet;
use std::fs;

use nix::unistd::{self, getpgid, getsid};
use rustix::io::Errno;
use rustix::process::{self, Pid, Signal, WaitOptions, WaitStatus};

/// The programs that run a step of another user in a new session, and wait for it. They do that to
/// protect the terminal, so the step is no daemon.
const USER_SWITCHERS: [&str; 3] = ["su", "runuser", "sudo"];

/// The processes of one command.
pub(crate) struct Tree {
    /// The command, and its group.
    pub(crate) root: Pid,
    /// When the command started, in clock ticks since the boot. `None` without a usable `/proc`.
    pub(crate) started: Option<u64>,
    /// The process of `fencelock run`. `None` once it is gone.
    pub(crate) reaper: Option<Pid>,
    /// The sessions that one of the [`USER_SWITCHERS`] has started for the job. A session is
    /// forgotten after two searches in a row have found it empty: the system can reuse its ID.
    pub(crate) sessions: HashSet<i32>,
    /// The sessions without a member at the last search. One search can miss the child of a process
    /// that forks and ends meanwhile.
    seemed_empty: HashSet<i32>,
    /// The members at the last search. Their start times tell them from a reused pid.
    known: HashSet<(i32, u64)>,
}

/// The fields of a `/proc/PID/stat`.
struct Process {
    id: i32,
    parent: i32,
    group: i32,
    session: i32,
    started: u64,
    switches_user: bool,
    is_zombie: bool,
}

/// Makes this process the parent of the job's orphans. In a container without an init, no other
/// process would reap them.
pub(crate) fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    let _ = process::set_child_subreaper(Some(process::getpid()));
}

/// The next child that has ended or stopped: one of `own`, or on Linux an orphan. The children of
/// libraries are left alone, because these wait for them, as kube does for a login plugin.
pub(crate) fn reap_next(own: &[Pid]) -> Option<(Pid, WaitStatus)> {
    let options = WaitOptions::NOHANG | WaitOptions::UNTRACED;
    if cfg!(target_os = "linux") {
        // `__WNOTHREAD`. The main thread starts our children and gets the orphans, and the clients
        // of the stores run on other threads.
        let of_this_thread = WaitOptions::from_bits_retain(0x2000_0000);
        return process::wait(options | of_this_thread).ok()?;
    }
    own.iter()
        .find_map(|child| process::waitpid(Some(*child), options).ok()?)
}

impl Tree {
    /// The tree of a command that is not reaped yet. This process is its reaper.
    pub(crate) fn of(root: Pid) -> Self {
        // After `unshare --pid`, `/proc` can be that of another namespace.
        let own = std::process::id().to_string();
        let is_usable = fs::read_link("/proc/self").is_ok_and(|it| it.as_os_str() == own.as_str());
        let command = Process::read(root.as_raw_nonzero().get()).filter(|_| is_usable);
        Self::new(root, command.map(|it| it.started), Some(process::getpid()))
    }

    pub(crate) fn new(root: Pid, started: Option<u64>, reaper: Option<Pid>) -> Self {
        Self {
            root,
            started,
            reaper,
            sessions: HashSet::new(),
            seemed_empty: HashSet::new(),
            known: HashSet::new(),
        }
    }

    /// The variable that marks the command's descendants, and its value. A `fencelock` inside the
    /// command adds another one.
    pub(crate) fn marker(&self) -> Option<(String, String)> {
        Some((
            format!("FENCELOCK_JOB_{}", self.root.as_raw_nonzero()),
            self.started?.to_string(),
        ))
    }

    /// Signals the command's group, as a terminal does. Returns false if there is no such group.
    pub(crate) fn signal_group(&self, signal: Signal) -> bool {
        process::kill_process_group(self.root, signal).is_ok()
    }

    /// Signals the command alone. It must not be reaped yet.
    pub(crate) fn signal_root(&self, signal: Signal) {
        let _ = process::kill_process(self.root, signal);
    }

    /// Signals each process once, or twice with SIGKILL.
    pub(crate) fn signal_all(&mut self, signal: Signal) {
        if signal == Signal::KILL {
            // A search takes time, which the last signal before the deadline does not have.
            self.signal_known(signal);
            self.remember_members();
        } else {
            self.follow_sessions();
        }
        self.signal_known(signal);
    }

    /// Signals the command's group, and the other members of the last search.
    pub(crate) fn signal_known(&self, signal: Signal) {
        self.signal_group(signal);
        let others = self.known.iter().filter_map(|(id, started)| {
            Process::read(*id).filter(|it| it.started == *started && !self.has_in_group(it))
        });
        for member in others.filter_map(|it| Pid::from_raw(it.id)) {
            let _ = process::kill_process(member, signal);
        }
    }

    /// Whether no process of the job runs any more. Zombies do not count.
    pub(crate) fn has_ended(&mut self) -> bool {
        // One search can miss the child of a process that forks and ends meanwhile.
        (0..2).all(|_| {
            let members = self.members();
            // `/proc` may be missing, or hide the processes of other users.
            let is_group_known = members.iter().any(|it| self.has_in_group(it))
                || process::test_kill_process_group(self.root) == Err(Errno::SRCH);
            is_group_known && members.iter().all(|it| it.is_zombie)
        })
    }

    /// A warning if the job has a process that this user may not signal, as under sudo.
    pub(crate) fn unkillable_warning(&mut self) -> Option<String> {
        let members = self.members().into_iter().filter(|it| !it.is_zombie);
        let mut members = members.filter_map(|it| Pid::from_raw(it.id));
        let what = match members.rfind(|it| process::test_kill_process(*it) == Err(Errno::PERM)) {
            Some(member) => format!("process {}", member.as_raw_nonzero()),
            // `/proc` may be missing, or hide the processes of other users.
            None if process::test_kill_process_group(self.root) == Err(Errno::PERM) => {
                format!("process group {}", self.root.as_raw_nonzero())
            }
            None => return None,
        };
        Some(format!(
            "cannot signal {what} of another user, so the job may run on without the lock: \
             run fencelock as that user or as root"
        ))
    }

    /// Searches now, for a later SIGKILL and for the case that `run` is killed.
    pub(crate) fn remember_members(&mut self) {
        self.members();
    }

    /// Adds the sessions that the [`USER_SWITCHERS`] among the members have started. Call it before
    /// these get a signal: once they have ended, nothing tells their steps from daemons.
    pub(crate) fn follow_sessions(&mut self) {
        // A session that was added can have another `su` in it.
        loop {
            let members = self.members().into_iter();
            let switchers: Vec<_> = members
                .filter(|it| it.switches_user)
                .map(|it| it.id)
                .collect();
            if switchers.is_empty() {
                return;
            }
            let count = self.sessions.len();
            let leaders = Process::all_where(|id, session| id == session);
            let steps = leaders.filter(|it| switchers.contains(&it.parent));
            self.sessions.extend(steps.map(|it| it.session));
            if self.sessions.len() == count {
                return;
            }
        }
    }

    fn has_in_group(&self, process: &Process) -> bool {
        process.group == self.root.as_raw_nonzero().get()
    }

    fn members(&mut self) -> Vec<Process> {
        let Some(started) = self.started else {
            return Vec::new();
        };
        let own = getsid(None).map(unistd::Pid::as_raw);
        let later = Process::all_where(|_, it| own == Ok(it) || self.sessions.contains(&it))
            .filter(|it| it.started >= started && !it.is_enforcer());
        let (mut members, mut others): (Vec<_>, Vec<_>) = later.partition(|it| self.includes(it));
        let mut parents = 0..;
        while let Some(parent) = parents
            .next()
            .and_then(|at| members.get(at))
            .map(|it| it.id)
        {
            members.extend(others.extract_if(.., |it| it.parent == parent));
        }
        self.forget_empty_sessions(&members);
        self.known = members.iter().map(|it| (it.id, it.started)).collect();
        members
    }

    fn forget_empty_sessions(&mut self, members: &[Process]) {
        let is_empty = |session: &i32| members.iter().all(|it| it.session != *session);
        self.sessions
            .retain(|session| !is_empty(session) || !self.seemed_empty.contains(session));
        self.seemed_empty = self.sessions.iter().copied().filter(is_empty).collect();
    }

    /// Whether `process` belongs to the job even if its parent does not.
    fn includes(&self, process: &Process) -> bool {
        let identity = (process.id, process.started);
        let root = self
            .started
            .map(|started| (self.root.as_raw_nonzero().get(), started));
        if self.has_in_group(process)
            || self.sessions.contains(&process.session)
            || root == Some(identity)
            || self.known.contains(&identity)
        {
            return true;
        }
        match self.reaper.map(|it| it.as_raw_nonzero().get()) {
            // The children of libraries are in the reaper's own group.
            Some(reaper) => {
                process.parent == reaper
                    && getpgid(Some(unistd::Pid::from_raw(reaper)))
                        != Ok(unistd::Pid::from_raw(process.group))
            }
            None => self.marker().is_some_and(|(name, value)| {
                let marker = format!("{name}={value}");
                process
                    .file("environ")
                    .split(|byte| *byte == 0)
                    .any(|it| it == marker.as_bytes())
            }),
        }
    }
}

impl Process {
    /// The processes with a wanted ID and session. Each other one costs one quick system call.
    fn all_where(is_wanted: impl Fn(i32, i32) -> bool) -> impl Iterator<Item = Self> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let session = |id| getsid(Some(unistd::Pid::from_raw(id)));
        ids.filter(move |id| session(*id).is_ok_and(|it| is_wanted(*id, it.as_raw())))
            .filter_map(Self::read)
    }

    fn read(id: i32) -> Option<Self> {
        let stat = fs::read(format!("/proc/{id}/stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
        let fields: Vec<_> = fields.split_whitespace().collect();
        Some(Self {
            id,
            parent: fields.get(1)?.parse().ok()?,
            group: fields.get(2)?.parse().ok()?,
            session: fields.get(3)?.parse().ok()?,
            started: fields.get(19)?.parse().ok()?,
            switches_user: USER_SWITCHERS.contains(&name),
            // The first thread is a zombie too while other threads still run.
            is_zombie: *fields.first()? == "Z" && *fields.get(17)? == "1",
        })
    }

    /// That of a `fencelock` inside the job must outlive it too, to release its locks.
    fn is_enforcer(&self) -> bool {
        self.id == self.group && self.file("cmdline").starts_with(b"fencelock\0enforce\0")
    }

    fn file(&self, name: &str) -> Vec<u8> {
        fs::read(format!("/proc/{}/{name}", self.id)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[test]
    fn sigkill_reaches_known_members_without_a_search_but_no_reused_pid() {
        use std::os::unix::process::ExitStatusExt as _;
        use std::process::Command;

        let start = || Command::new("sleep").arg("100").spawn().unwrap();
        let mut children = [start(), start(), start()];
        let [root, member, stranger] = children.each_ref().map(Pid::from_child);
        let identity = |pid: Pid| {
            let process = Process::read(pid.as_raw_nonzero().get()).unwrap();
            (process.id, process.started)
        };
        // With this start time, a search finds nothing, and forgets the known members.
        let mut tree = Tree::new(root, Some(u64::MAX), None);
        tree.known = HashSet::from([identity(member), (identity(stranger).0, 0)]);
        tree.signal_all(Signal::KILL);
        let signals = children.each_mut().map(|child| {
            process::kill_process(Pid::from_child(child), Signal::TERM).unwrap();
            child.wait().unwrap().signal().unwrap()
        });
        let expected = [Signal::TERM, Signal::KILL, Signal::TERM];
        assert_eq!(signals, expected.map(Signal::as_raw));
    }

    #[test]
    fn a_session_outlasts_one_search_that_misses_its_members() {
        let mut tree = Tree::new(process::getpid(), None, None);
        tree.sessions.insert(7);
        let child = [Process {
            id: 8,
            parent: 1,
            group: 7,
            session: 7,
            started: 0,
            switches_user: false,
            is_zombie: false,
        }];
        let none = &[][..];
        for (found, is_kept) in [(none, true), (&child, true), (none, true), (none, false)] {
            tree.forget_empty_sessions(found);
            assert_eq!(tree.sessions.contains(&7), is_kept);
        }
    }
}
