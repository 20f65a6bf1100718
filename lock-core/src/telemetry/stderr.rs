//! Writes to standard error, which blocks forever if it is a pipe that nobody reads.
//!
//! A thread does the writing. The caller waits for it, because the program may exit next. If that
//! wait times out, no caller waits again until the thread has written all queued lines.
//!
//! A thread that has left a line in the queue waits once more when it ends. That delays the end of
//! its runtime and, where the system runs such destructors, its exit from the program. A call of
//! `process::exit` on another thread loses the queued lines.

use std::collections::VecDeque;
use std::io::{self, Write as _};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;
#[cfg(unix)]
use std::{fs::File, os::fd::AsFd as _};
use std::{process, thread};

use crate::runtime::mutex::lock;
use crate::runtime::spawner::END_LIMIT;

/// How long a caller waits for its line. A busy machine must be able to run the thread by then.
const TIMEOUT: Duration = Duration::from_millis(250);

/// The capacity of the queue. Beyond it, the oldest line is dropped.
const MAX_QUEUED: usize = 256;

/// Exists while the thread runs.
static QUEUE: Mutex<Option<Queue>> = Mutex::new(None);

/// Notified when the thread has written all lines.
static DRAINED: Condvar = Condvar::new();

thread_local! {
    static AT_EXIT: FlushOnDrop = const { FlushOnDrop };
}

struct Queue {
    lines: VecDeque<String>,
    /// The process of the thread. A forked child does not have the threads of its parent.
    process: u32,
    /// Whether a caller's wait has timed out.
    is_blocked: bool,
    /// Whether the wait at the end of a thread has timed out. No further thread waits then.
    is_abandoned: bool,
}

/// Blocks the thread that drops it until all lines are written, at most for [`END_LIMIT`].
struct FlushOnDrop;

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        let is_pending = |queue: &Queue| queue.process == process::id() && !queue.is_abandoned;
        let waited = DRAINED.wait_timeout_while(lock(&QUEUE), END_LIMIT, |slot| {
            slot.as_ref().is_some_and(is_pending)
        });
        let (mut slot, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if let Some(queue) = slot.as_mut() {
            queue.is_abandoned = true;
        }
    }
}

/// Prints `line`, which must end with a newline.
pub(crate) fn print(line: String) {
    let process = process::id();
    let mut slot = lock(&QUEUE);
    slot.take_if(|queue| queue.process != process);
    let writer = thread::Builder::new().name("fencelock-log".to_owned());
    if slot.is_none() && writer.spawn(drain).is_err() {
        // The system has no thread left, which may be the very failure that the line reports.
        drop(slot);
        return write(&line);
    }
    let queue = slot.get_or_insert_with(|| Queue {
        lines: VecDeque::new(),
        process,
        is_blocked: false,
        is_abandoned: false,
    });
    if queue.lines.len() == MAX_QUEUED {
        queue.lines.pop_front();
    }
    queue.lines.push_back(line);
    if !queue.is_blocked {
        let waited = DRAINED.wait_timeout_while(slot, TIMEOUT, |slot| slot.is_some());
        (slot, _) = waited.unwrap_or_else(PoisonError::into_inner);
    }
    if let Some(queue) = slot.as_mut() {
        queue.is_blocked = true;
        // The first access registers the destructor.
        let _ = AT_EXIT.try_with(|_| ());
    }
}

fn drain() {
    loop {
        let mut slot = lock(&QUEUE);
        let Some(line) = slot.as_mut().and_then(|queue| queue.lines.pop_front()) else {
            *slot = None;
            return DRAINED.notify_all();
        };
        drop(slot);
        write(&line);
    }
}

fn write(line: &str) {
    // Bypass the lock of `io::stderr`. The waiting caller may hold it, and in a forked child it may
    // belong to a thread that does not exist.
    #[cfg(unix)]
    if let Ok(descriptor) = io::stderr().as_fd().try_clone_to_owned() {
        let _ = File::from(descriptor).write_all(line.as_bytes());
        return;
    }
    // `eprint!` would panic if standard error is closed.
    let _ = io::stderr().write_all(line.as_bytes());
}
