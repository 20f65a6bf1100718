//! Runs `in_flight.rs` under loom, which explores every interleaving of the threads with up to
//! three preemptions. The model has two flags: whether a shutdown can find the lease
//! (`is_scheduled`), and whether the store has the entry (`has_entry`).

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use loom::future::block_on;
use loom::sync::Mutex;
use loom::sync::atomic::AtomicUsize;
use loom::thread;

#[path = "in_flight.rs"]
#[allow(clippy::duplicate_mod, reason = "the same code, on the types of loom")]
mod in_flight;

use in_flight::{Call, InFlight};

/// A replacement for the part of tokio's `Notify` that `in_flight.rs` uses. A future from
/// `notified` completes if `notify_waiters` is called after the future was created.
#[derive(Debug, Default)]
struct Notify(Mutex<(u32, Vec<Waker>)>);

impl Notify {
    fn notified(&self) -> impl Future<Output = ()> {
        let created = self.0.lock().unwrap().0;
        poll_fn(move |context| {
            let (notifications, wakers) = &mut *self.0.lock().unwrap();
            if *notifications > created {
                return Poll::Ready(());
            }
            wakers.push(context.waker().clone());
            Poll::Pending
        })
    }

    fn notify_waiters(&self) {
        let (notifications, wakers) = &mut *self.0.lock().unwrap();
        *notifications += 1;
        wakers.drain(..).for_each(Waker::wake);
    }
}

/// The model of a process that has one lock and can shut down.
struct Process {
    in_flight: InFlight,
    is_scheduled: Mutex<bool>,
    has_entry: Mutex<bool>,
}

impl AsRef<InFlight> for Process {
    fn as_ref(&self) -> &InFlight {
        &self.in_flight
    }
}

/// Sets a flag, and returns its old value.
fn set(flag: &Mutex<bool>, value: bool) -> bool {
    std::mem::replace(&mut *flag.lock().unwrap(), value)
}

impl Process {
    fn acquire(&self) {
        if let Some(call) = Call::begin(self) {
            set(&self.has_entry, true);
            call.reschedule(|| set(&self.is_scheduled, true), || self.release());
        }
    }

    fn release(&self) {
        let (call, was_held) = Call::unschedule(self, || set(&self.is_scheduled, false));
        if was_held {
            set(&call.get().has_entry, false);
        }
    }

    fn hand_off(&self) {
        let (call, was_held) = Call::unschedule(self, || set(&self.is_scheduled, false));
        if was_held {
            call.reschedule(|| set(&self.is_scheduled, true), || self.release());
        }
    }

    fn shut_down(&self) {
        block_on(self.in_flight.shut_down(|| {
            if *self.is_scheduled.lock().unwrap() {
                self.release();
            }
        }));
        assert!(
            !*self.has_entry.lock().unwrap(),
            "the shutdown returned without releasing the entry"
        );
    }
}

/// Uses loom to run the function `other` concurrently with a shutdown. Fails if they deadlock, or
/// if an entry remains after the shutdown. `is_held` says whether the process holds a lock at the
/// start.
fn check(is_held: bool, other: fn(&Process)) {
    let mut model = loom::model::Builder::new();
    model.preemption_bound = Some(3);
    model.check(move || {
        let process = Arc::new(Process {
            in_flight: InFlight::default(),
            is_scheduled: Mutex::new(is_held),
            has_entry: Mutex::new(is_held),
        });
        let shared = Arc::clone(&process);
        let other = thread::spawn(move || other(&shared));
        process.shut_down();
        other.join().unwrap();
        assert!(
            !*process.has_entry.lock().unwrap(),
            "an entry was created after the shutdown had returned"
        );
        assert_eq!(process.in_flight.calls(), 0);
    });
}

#[test]
fn a_shutdown_beside_an_attempt_leaves_no_entry() {
    check(false, Process::acquire);
}

#[test]
fn a_shutdown_beside_a_release_leaves_no_entry() {
    check(true, Process::release);
}

#[test]
fn a_shutdown_beside_a_handoff_leaves_no_entry() {
    check(true, Process::hand_off);
}

#[test]
fn a_shutdown_wakes_a_task_that_waits_for_it() {
    check(false, |process| block_on(process.in_flight.closed()));
}

#[test]
fn no_call_is_in_flight_after_closing_when_idle() {
    loom::model(|| {
        let process = Arc::new(Process {
            in_flight: InFlight::default(),
            is_scheduled: Mutex::new(false),
            has_entry: Mutex::new(false),
        });
        let shared = Arc::clone(&process);
        let call = thread::spawn(move || {
            if let Some(_call) = Call::begin(&*shared) {
                assert!(!shared.in_flight.is_closed());
            }
        });
        block_on(process.in_flight.close_when_idle());
        call.join().unwrap();
    });
}
