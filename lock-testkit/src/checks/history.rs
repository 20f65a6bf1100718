//! Records which client held which lock when, and checks that this was possible. The record
//! contains what the clients believed, not what the store says.

use std::fmt;
use std::io::{self, BufRead, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::{FencingToken, LockGuard, Moment};

mod check;
mod json;

pub use check::Violation;

/// A record of holds by many tasks, clients and processes, which can be [checked](Self::check)
/// afterwards.
///
/// Clones share one history. Recording takes a short mutex lock and, with a [log](Self::with_log),
/// one write.
///
/// Timestamps are nanoseconds of `CLOCK_BOOTTIME` (clock_gettime(2)). All processes of a machine
/// share this clock, and it continues while the machine is suspended. On systems other than Linux,
/// and with [`in_paused_time`](Self::in_paused_time), timestamps count from the start of the
/// history. No two timestamps of one history are equal, so the order is kept even if time stands
/// still.
///
/// A hold counts from the moment its grant was received until just before its release was sent. So
/// if two holds overlap in the history, they really overlapped.
///
/// Holds are exclusive unless [`Attempted::at_most`] says otherwise.
///
/// ```
/// use lock_core::{LockError, Locks};
/// use lock_testkit::{History, Scripted};
///
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), LockError> {
/// let (locks, history) = (Locks::new(Scripted::honest()), History::in_paused_time());
/// for worker in ["one", "two"] {
///     let attempt = history.attempt("order:7", worker);
///     let guard = locks.lock("order:7").acquire().await?;
///     let hold = attempt.granted(&guard);
///     // Work.
///     hold.renewed(&guard);
///     hold.released();
///     guard.release().await?;
/// }
/// assert_eq!(history.holds().len(), 2);
/// history.assert_sound();
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct History {
    inner: Arc<Inner>,
}

struct Inner {
    /// When the timestamps start, if they do not count from the system's start.
    start: Option<Moment>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    newest: u64,
    holds: Vec<LimitedHold>,
    log: Option<Box<dyn Write + Send>>,
}

/// One hold of a lock. Times are nanoseconds; see [`History`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hold {
    /// The key of the lock.
    pub key: String,
    /// The holder. Each task, client and process needs a name of its own.
    pub who: String,
    /// Just before the attempt was sent.
    pub called: u64,
    /// When the grant was received.
    pub granted: u64,
    /// When the hold expires, as far as its holder last knew.
    pub valid_until: u64,
    /// When the holder released the lock or learned that it was lost. `None` if neither was
    /// recorded.
    pub ended: Option<u64>,
    /// How the hold ended.
    pub end: End,
    /// The fencing token, if the store has them.
    pub token: Option<u64>,
}

/// A hold and its limit, which is not a field of [`Hold`] because users construct that.
#[derive(Debug, Clone)]
pub(crate) struct LimitedHold {
    pub(crate) hold: Hold,
    /// How many holders it tolerates at the same time, itself included.
    pub(crate) at_most: u32,
}

/// How a hold ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// No end was recorded. The hold ends when its validity expires.
    Open,
    /// The holder released the lock.
    Released,
    /// The holder learned that the lock was lost.
    Lost,
}

impl Hold {
    /// When the holder stopped relying on the lock: at its recorded end or at the end of its
    /// validity, whichever came first.
    #[must_use]
    pub fn until(&self) -> u64 {
        self.ended
            .map_or(self.valid_until, |ended| ended.min(self.valid_until))
    }

    /// Whether the lock was held for any time at all. After a grant that arrived too late, it was
    /// not.
    #[must_use]
    pub fn is_real(&self) -> bool {
        self.granted < self.until()
    }
}

impl LimitedHold {
    /// Whether both have the same fencing token and may have it, as holders of a lock that was
    /// shared without a break.
    pub(crate) fn shares_token_with(&self, other: &Self) -> bool {
        self.hold.token == other.hold.token && self.at_most != 1 && other.at_most != 1
    }

    /// What identifies the hold in the logs.
    fn id(&self) -> (&str, u64) {
        (&self.hold.who, self.hold.called)
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} held {:?}", self.who, self.key)?;
        if let Some(token) = self.token {
            write!(f, " with token {token}")?;
        }
        write!(f, " from {} to {} ns", self.granted, self.until())?;
        match self.end {
            End::Open => f.write_str(" (the end of its validity)"),
            End::Released => f.write_str(" (released)"),
            End::Lost => f.write_str(" (lost)"),
        }
    }
}

impl History {
    /// Creates an empty history on the clock that all processes of this machine share.
    #[must_use]
    #[allow(
        clippy::new_without_default,
        reason = "neither clock is an obvious default"
    )]
    pub fn new() -> Self {
        let start = (!cfg!(target_os = "linux")).then(Moment::now);
        Self::starting_at(start)
    }

    /// Creates an empty history in tokio's time, for a paused test. Timestamps count from now.
    #[must_use]
    pub fn in_paused_time() -> Self {
        Self::starting_at(Some(Moment::now()))
    }

    fn starting_at(start: Option<Moment>) -> Self {
        let state = Mutex::default();
        Self {
            inner: Arc::new(Inner { start, state }),
        }
    }

    /// Also writes each change to `log`, as one line of JSON in one `write_all`.
    ///
    /// Other processes can [`read`](Self::read) the log. A process that is killed leaves behind
    /// what it recorded. Pass an unbuffered file that was opened for appending.
    ///
    /// Recording panics if a write fails.
    #[must_use]
    pub fn with_log(self, log: impl Write + Send + 'static) -> Self {
        self.state().log = Some(Box::new(log));
        self
    }

    /// Adds the holds that another history of this machine has logged.
    ///
    /// The last line of each hold counts. An incomplete last line, from a process that was killed,
    /// is ignored.
    ///
    /// # Errors
    ///
    /// I/O errors, and `InvalidData` for a line that no history wrote.
    pub fn read(&self, mut log: impl BufRead) -> io::Result<()> {
        let (mut line, mut read) = (String::new(), Vec::<LimitedHold>::new());
        while log.read_line(&mut line)? > 0 && line.ends_with('\n') {
            let hold = json::parse(&line).ok_or_else(|| {
                io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("not a line of a history: {line}"),
                )
            })?;
            line.clear();
            read.push(hold);
        }
        // The sort is stable: the lines of one hold stay in order.
        read.sort_by(|a, b| a.id().cmp(&b.id()));
        let mut state = self.state();
        for hold in read {
            match state.holds.last_mut() {
                Some(last) if last.id() == hold.id() => *last = hold,
                _ => state.holds.push(hold),
            }
        }
        Ok(())
    }

    /// Records that `holder` is about to ask for `key`. An attempt that is not granted leaves no
    /// trace.
    #[must_use = "it is recorded when it is granted"]
    pub fn attempt(&self, key: impl Into<String>, holder: impl Into<String>) -> Attempted {
        Attempted {
            key: key.into(),
            holder: holder.into(),
            called: self.timestamp(),
            at_most: 1,
            history: self.clone(),
        }
    }

    /// Adds an exclusive hold that the caller has constructed.
    pub fn add(&self, hold: Hold) {
        self.add_with_limit(hold, 1);
    }

    /// Adds a hold that the caller has constructed, with the limit of [`Attempted::at_most`].
    pub fn add_with_limit(&self, hold: Hold, at_most: u32) {
        self.state().record(LimitedHold { hold, at_most });
    }

    /// All holds, in the order in which their grants were recorded.
    #[must_use]
    pub fn holds(&self) -> Vec<Hold> {
        let state = self.state();
        state.holds.iter().map(|held| held.hold.clone()).collect()
    }

    /// The limits of all holds, in the order of [`holds`](Self::holds): see [`Attempted::at_most`].
    #[must_use]
    pub fn limits(&self) -> Vec<u32> {
        self.state().holds.iter().map(|held| held.at_most).collect()
    }

    pub(crate) fn limited_holds(&self) -> Vec<LimitedHold> {
        self.state().holds.clone()
    }

    /// Finds moments at which a key had too many holders, and fencing tokens that do not increase.
    /// Takes O(n log n) time if few holds overlap.
    ///
    /// Holds that are not exclusive may have the same token, because a lock has one for as long as
    /// it is shared without a break.
    #[must_use]
    pub fn check(&self) -> Vec<Violation> {
        check::check(self.limited_holds())
    }

    /// Asserts that [`check`](Self::check) finds nothing.
    ///
    /// # Panics
    ///
    /// If it finds something. The message contains the first five violations.
    pub fn assert_sound(&self) {
        let found = self.check();
        let first: Vec<_> = found.iter().take(5).map(ToString::to_string).collect();
        assert!(
            found.is_empty(),
            "{} violations, first:\n{}",
            found.len(),
            first.join("\n")
        );
    }

    /// The current time, or just after the last timestamp if that is later.
    fn timestamp(&self) -> u64 {
        let mut state = self.state();
        let now = match &self.inner.start {
            Some(start) => start.elapsed(),
            None => since_boot(),
        };
        state.newest = nanoseconds(now).max(state.newest.saturating_add(1));
        state.newest
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.inner
            .state
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("History")
            .field("holds", &self.state().holds.len())
            .finish_non_exhaustive()
    }
}

impl State {
    fn record(&mut self, hold: LimitedHold) {
        self.write(&hold);
        self.holds.push(hold);
    }

    fn write(&mut self, hold: &LimitedHold) {
        if let Some(log) = &mut self.log {
            log.write_all(json::line(hold).as_bytes())
                .expect("the history log can be written");
        }
    }
}

/// An attempt that was recorded: see [`History::attempt`].
#[derive(Debug)]
pub struct Attempted {
    history: History,
    key: String,
    holder: String,
    called: u64,
    at_most: u32,
}

impl Attempted {
    /// Sets how many holders the lock may have at the same time, this one included: the number that
    /// was passed to [`DistributedLock::permits`](lock_core::DistributedLock::permits), or
    /// [`UNLIMITED`](lock_core::backend::UNLIMITED) for a reader. The smallest limit of all current
    /// holders applies.
    #[must_use = "it is recorded when it is granted"]
    pub fn at_most(mut self, holders: u32) -> Self {
        self.at_most = holders;
        self
    }

    /// Records that the attempt was granted just now, as `guard`.
    #[must_use = "record the end of the hold too"]
    pub fn granted(self, guard: &LockGuard) -> Held {
        // The timestamp comes first. Otherwise the time between these two lines would count as
        // validity.
        let granted = self.history.timestamp();
        let valid_until = granted.saturating_add(nanoseconds(guard.remaining()));
        self.record(granted, valid_until, guard.fencing_token())
    }

    /// Records that a backend granted the attempt just now. The validity of `ttl` counts from when
    /// the attempt was sent.
    #[must_use = "record the end of the hold too"]
    pub fn granted_for(self, ttl: Duration, token: Option<FencingToken>) -> Held {
        let granted = self.history.timestamp();
        let valid_until = self.called.saturating_add(nanoseconds(ttl));
        self.record(granted, valid_until, token)
    }

    fn record(self, granted: u64, valid_until: u64, token: Option<FencingToken>) -> Held {
        let hold = Hold {
            key: self.key,
            who: self.holder,
            called: self.called,
            granted,
            valid_until,
            ended: None,
            end: End::Open,
            token: token.map(FencingToken::get),
        };
        let mut state = self.history.state();
        state.record(LimitedHold {
            hold,
            at_most: self.at_most,
        });
        let index = state.holds.len() - 1;
        drop(state);
        Held {
            history: self.history,
            index,
        }
    }
}

/// A hold that was recorded. If this is dropped, the hold ends when its validity expires, as if the
/// holder had been killed.
#[derive(Debug)]
pub struct Held {
    history: History,
    index: usize,
}

impl Held {
    /// Records how long `guard` is valid now. Otherwise only the validity of the grant counts.
    pub fn renewed(&self, guard: &LockGuard) {
        let now = self.history.timestamp();
        let remaining = guard.remaining();
        if !remaining.is_zero() {
            let until = now.saturating_add(nanoseconds(remaining));
            self.change(|hold| hold.valid_until = until);
        }
    }

    /// Records that the holder is about to set the remaining time to `ttl`, which may be less than
    /// before.
    ///
    /// Call this before the request is sent, because the store may know the new time before the
    /// holder does.
    pub fn shortening(&self, ttl: Duration) {
        let until = self.history.timestamp().saturating_add(nanoseconds(ttl));
        self.change(|hold| hold.valid_until = hold.valid_until.min(until));
    }

    /// Records that the holder is about to release the lock. Call this before the release is sent.
    pub fn released(self) {
        self.end(End::Released);
    }

    /// Records that the holder has learned that the lock is lost.
    pub fn lost(self) {
        self.end(End::Lost);
    }

    fn end(self, end: End) {
        let now = self.history.timestamp();
        self.change(|hold| (hold.ended, hold.end) = (Some(now), end));
    }

    fn change(&self, change: impl FnOnce(&mut Hold)) {
        let mut state = self.history.state();
        change(&mut state.holds[self.index].hold);
        let hold = state.holds[self.index].clone();
        state.write(&hold);
    }
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// The current time, in the nanoseconds of [`History::new`].
#[cfg(target_os = "linux")]
pub(crate) fn now() -> u64 {
    nanoseconds(since_boot())
}

#[cfg(target_os = "linux")]
fn since_boot() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    Duration::new(
        u64::try_from(time.tv_sec).unwrap_or_default(),
        u32::try_from(time.tv_nsec).unwrap_or_default(),
    )
}

#[cfg(not(target_os = "linux"))]
fn since_boot() -> Duration {
    Duration::ZERO
}

#[cfg(test)]
mod tests;
