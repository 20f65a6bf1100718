//! The processes of a job. Only this module selects, signals and reaps them.
//!
//! On all systems, the command's process group belongs to the job. On Linux, so does each other
//! descendant that is still in the session, such as a child of timeout(1). Daemons do not belong to
//! the job.
//!
//! | A descendant | Is known by |
//! |---|---|
//! | with a living parent | that parent |
//! | that is an orphan | its new parent: `fencelock run` is a subreaper |
//! | after `run` was killed | a variable in its environment, or an earlier search |
//! | under `su -c` and the like | the same, once [`Tree::follow_sessions`] has found its session. After `run` was killed, by that session alone |
//!
//! While the job runs, a [`Search::Quick`] keeps the known members up to date. Each decision about
//! the end of the job uses a [`Search::Full`].
//!
//! The system reuses an ID as soon as no process, group or session has it. So a remembered process
//! has a start time, and a group or a session is forgotten once it is empty.

use std::collections::HashSet;
use std::fs;

use nix::unistd::{self, getpgid, getsid};
use rustix::io::Errno;
use rustix::process::{self, Pid, Signal, WaitOptions, WaitStatus};

use super::process::Process;

/// How many processes a message names.
const MAX_NAMES: usize = 3;

/// Where a search looks for the members of a job.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Search {
    /// Among the descendants of `fencelock run`. This can miss a process, so it forgets neither a
    /// living member nor a session. It becomes a full search if the descendants cannot be read,
    /// or if one of the job's sessions seems to have ended.
    Quick,
    /// Among all processes of the machine.
    Full,
}

/// The processes of one command.
pub(crate) struct Tree {
    /// The command, and its group.
    pub(crate) root: Pid,
    /// Whether the command and its group are gone, so that `root` may name an unrelated process.
    is_root_stale: bool,
    /// When the command started, in clock ticks since boot. `None` without a usable `/proc`.
    pub(crate) started: Option<u64>,
    /// The PID of `fencelock run`. `None` once it is gone.
    pub(crate) reaper: Option<Pid>,
    /// The sessions that `su` or a similar program has started for the job. A session is
    /// forgotten after two full searches in a row have found it empty: its ID can be reused.
    pub(crate) sessions: HashSet<i32>,
    /// The sessions without a member at the last search. One search can miss the child of a process
    /// that forks and exits during the search.
    seemed_empty: HashSet<i32>,
    /// The members at the last search. The start time guards against PID reuse.
    known: HashSet<(i32, u64)>,
}

/// Makes this process the parent of the job's orphans. In a container without an init, no other
/// process would reap them.
pub(crate) fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    let _ = process::set_child_subreaper(Some(process::getpid()));
}

/// Reaps the next child that has exited or stopped: one of `own`, or on Linux an orphan. Children
/// that libraries have spawned are skipped, because the libraries wait for them, as kube does for a
/// login plugin.
pub(crate) fn reap_next(own: &[Pid]) -> Option<(Pid, WaitStatus)> {
    let options = WaitOptions::NOHANG | WaitOptions::UNTRACED;
    if cfg!(target_os = "linux") {
        // `__WNOTHREAD`. The main thread starts our children and inherits the orphans, and the
        // clients of the stores run on other threads.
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
            is_root_stale: false,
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

    /// Checks whether `root` still names the command or its group. Once false, it stays false. The
    /// rest of the job can outlive both by the grace period, or by hours if it cannot be killed.
    pub(crate) fn check_root(&mut self) -> bool {
        let is_reused = |started| {
            Process::read(self.root.as_raw_nonzero().get())
                .is_some_and(|process| process.started != started)
        };
        let is_unused = process::test_kill_process(self.root) == Err(Errno::SRCH)
            && process::test_kill_process_group(self.root) == Err(Errno::SRCH);
        self.is_root_stale |= is_unused || self.started.is_some_and(is_reused);
        !self.is_root_stale
    }

    /// Tests whether the command's group exists and may be signaled. Call it after a search.
    fn test_group(&self) -> Result<(), Errno> {
        if self.is_root_stale {
            return Err(Errno::SRCH);
        }
        process::test_kill_process_group(self.root)
    }

    /// Signals the command's group, as a terminal does. Returns false if there is no such group.
    pub(crate) fn signal_group(&mut self, signal: Signal) -> bool {
        self.check_root() && process::kill_process_group(self.root, signal).is_ok()
    }

    /// Signals the command alone. It must not be reaped yet.
    pub(crate) fn signal_root(&self, signal: Signal) {
        let _ = process::kill_process(self.root, signal);
    }

    /// Signals each process once, or twice with SIGKILL.
    pub(crate) fn signal_all(&mut self, signal: Signal) {
        if signal == Signal::KILL {
            // Kill the known processes first, because a search could delay SIGKILL past the
            // deadline.
            self.signal_known(signal);
            self.remember_members(Search::Full);
        } else {
            self.follow_sessions(Search::Full);
        }
        self.signal_known(signal);
    }

    /// Signals the command's group, and the other members of the last search.
    pub(crate) fn signal_known(&mut self, signal: Signal) {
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
        // One search can miss the child of a process that forks and exits during the search.
        (0..2).all(|_| {
            let members = self.members();
            // `/proc` may be missing, or hide the processes of other users.
            let is_group_known = members.iter().any(|it| self.has_in_group(it))
                || self.test_group() == Err(Errno::SRCH);
            is_group_known && members.iter().all(|it| it.is_zombie)
        })
    }

    /// Names the oldest members of the last search. Their arguments may contain secrets, so only
    /// the names of the programs appear. Returns `None` if they have exited, or cannot be read.
    pub(crate) fn process_names(&self) -> Option<String> {
        let known = self.known.iter().filter_map(|(id, _)| Process::read(*id));
        let mut members: Vec<_> = known.filter(|member| !member.is_zombie).collect();
        if members.is_empty() {
            return None;
        }
        members.sort_by_key(|member| (member.started, member.id));
        let name = |member: &Process| {
            let program = member.file("comm");
            let program = String::from_utf8_lossy(&program);
            format!("process {} ({})", member.id, program.trim_end())
        };
        let names: Vec<_> = members.iter().take(MAX_NAMES).map(name).collect();
        match members.len().saturating_sub(MAX_NAMES) {
            0 => Some(names.join(", ")),
            others => Some(format!("{} and {others} more", names.join(", "))),
        }
    }

    /// A warning if the job has a process that this user may not signal, as under sudo.
    pub(crate) fn unkillable_warning(&mut self) -> Option<String> {
        let members = self.members().into_iter().filter(|it| !it.is_zombie);
        let mut members = members.filter_map(|it| Pid::from_raw(it.id));
        let what = match members.rfind(|it| process::test_kill_process(*it) == Err(Errno::PERM)) {
            Some(member) => format!("process {}", member.as_raw_nonzero()),
            // `/proc` may be missing, or hide the processes of other users.
            None if self.test_group() == Err(Errno::PERM) => {
                format!("process group {}", self.root.as_raw_nonzero())
            }
            None => return None,
        };
        Some(format!(
            "cannot signal {what} of another user, so the job may keep running without the lock: \
             run fencelock as that user or as root"
        ))
    }

    /// Refreshes the known members, for a later SIGKILL and in case `run` is killed.
    pub(crate) fn remember_members(&mut self, search: Search) {
        match self.descendants(search) {
            Some(descendants) => self.add_members(&descendants),
            None => self.members(),
        };
    }

    /// Adds the sessions that `su` and similar programs of the job have started. Call this before
    /// signaling those programs: once they have exited, their children are indistinguishable from
    /// daemons.
    pub(crate) fn follow_sessions(&mut self, search: Search) {
        let descendants = self.descendants(search);
        // A session that was added can have another `su` in it.
        loop {
            let members = match &descendants {
                Some(descendants) => self.add_members(descendants),
                None => self.members(),
            };
            let switchers: Vec<_> = members
                .into_iter()
                .filter(|it| it.switches_user)
                .map(|it| it.id)
                .collect();
            if switchers.is_empty() {
                return;
            }
            let count = self.sessions.len();
            let all_leaders = || Process::all_where(|id, session| id == session).collect();
            let candidates = descendants.clone().unwrap_or_else(all_leaders).into_iter();
            let steps =
                candidates.filter(|it| it.id == it.session && switchers.contains(&it.parent));
            self.sessions.extend(steps.map(|it| it.session));
            if self.sessions.len() == count {
                return;
            }
        }
    }

    fn has_in_group(&self, process: &Process) -> bool {
        !self.is_root_stale && process.group == self.root.as_raw_nonzero().get()
    }

    /// The descendants of `fencelock run` for a quick search, or `None` if a full one is needed.
    fn descendants(&self, search: Search) -> Option<Vec<Process>> {
        self.started.filter(|_| search == Search::Quick)?;
        let descendants = Process::descendants_of(self.reaper?.as_raw_nonzero().get())?;
        let is_in_use = |session: &i32| {
            descendants
                .iter()
                .any(|process| process.session == *session)
        };
        self.sessions.iter().all(is_in_use).then_some(descendants)
    }

    /// The quick search: returns the members among `descendants`, and adds them to the known ones.
    fn add_members(&mut self, descendants: &[Process]) -> Vec<Process> {
        self.check_root();
        self.seemed_empty.clear();
        let is_watched = self.watched_sessions();
        let candidates = descendants.iter().filter(|it| is_watched(it.session));
        let members = self.members_among(candidates.copied());
        let mut known: HashSet<_> = members.iter().map(|it| (it.id, it.started)).collect();
        let unseen = self.known.difference(&known).copied();
        let is_alive = |(id, started): &(i32, u64)| {
            Process::read(*id).is_some_and(|process| process.started == *started)
        };
        let alive: Vec<_> = unseen.filter(is_alive).collect();
        known.extend(alive);
        self.known = known;
        members
    }

    /// The full search: returns all members, and forgets the other processes and sessions.
    fn members(&mut self) -> Vec<Process> {
        self.check_root();
        if self.started.is_none() {
            return Vec::new();
        }
        let is_watched = self.watched_sessions();
        let members = self.members_among(Process::all_where(|_, session| is_watched(session)));
        self.forget_empty_sessions(&members);
        self.known = members.iter().map(|it| (it.id, it.started)).collect();
        members
    }

    /// Returns a predicate for whether a session can have members. A process in any other session
    /// is a daemon.
    fn watched_sessions(&self) -> impl Fn(i32) -> bool + use<> {
        let mut sessions = self.sessions.clone();
        sessions.extend(getsid(None).map(unistd::Pid::as_raw));
        move |session| sessions.contains(&session)
    }

    fn members_among(&self, candidates: impl Iterator<Item = Process>) -> Vec<Process> {
        let started = self.started.unwrap_or(u64::MAX);
        let later = candidates.filter(|it| it.started >= started && !it.is_enforcer());
        let (mut members, mut others): (Vec<_>, Vec<_>) = later.partition(|it| self.includes(it));
        let mut parents = 0..;
        while let Some(parent) = parents
            .next()
            .and_then(|at| members.get(at))
            .map(|it| it.id)
        {
            members.extend(others.extract_if(.., |it| it.parent == parent));
        }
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
        if self.has_in_group(process) || root == Some(identity) || self.known.contains(&identity) {
            return true;
        }
        match self.reaper.map(|it| it.as_raw_nonzero().get()) {
            // Its parent may have become a daemon.
            Some(reaper) if self.sessions.contains(&process.session) => {
                process.descends_from(reaper)
            }
            // The children of libraries are in the reaper's own group.
            Some(reaper) => {
                process.parent == reaper
                    && getpgid(Some(unistd::Pid::from_raw(reaper)))
                        != Ok(unistd::Pid::from_raw(process.group))
            }
            // The session's ID may have been reused since the last search. So it only counts when
            // no reaper is left whose descendants could be told from other processes.
            None if self.sessions.contains(&process.session) => true,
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

    #[cfg(target_os = "linux")]
    #[test]
    fn a_quick_search_adds_descendants_and_forgets_only_what_is_gone() {
        use std::io::{BufRead as _, BufReader};
        use std::os::unix::process::CommandExt as _;
        use std::process::{Command, Stdio};

        // The shell plays the role of `run`. Its grandchild has a group of its own, and prints its
        // pid.
        let mut run = Command::new("sh");
        run.args(["-c", "timeout 100 sh -c 'echo $$; exec sleep 100'; :"]);
        let mut run = run.process_group(0).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(run.stdout.take().unwrap()).lines();
        let step = Process::read(lines.next().unwrap().unwrap().parse().unwrap()).unwrap();
        let root = Process::read(step.parent).unwrap();
        let outsider = Process::read(process::getpid().as_raw_nonzero().get()).unwrap();
        let root_id = Pid::from_raw(root.id).unwrap();
        let mut tree = Tree::new(root_id, Some(root.started), Some(Pid::from_child(&run)));
        let has_lists = tree.descendants(Search::Quick).is_some();
        tree.known = HashSet::from([(outsider.id, outsider.started), (step.id, 0)]);
        // A session that is in use needs no full search.
        tree.sessions.insert(step.session);
        tree.follow_sessions(Search::Quick);
        let known = tree.known.clone();
        tree.sessions.insert(i32::MAX);
        for _ in 0..2 {
            tree.remember_members(Search::Quick);
        }
        tree.signal_group(Signal::KILL);
        run.wait().unwrap();
        let mut expected = HashSet::from([root, step].map(|it| (it.id, it.started)));
        // A kernel without the lists of children gets full searches, which forget the outsider.
        expected.extend(has_lists.then_some((outsider.id, outsider.started)));
        assert!(known.is_superset(&expected) && !known.contains(&(step.id, 0)));
        assert_eq!(tree.sessions, HashSet::from([step.session]));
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
