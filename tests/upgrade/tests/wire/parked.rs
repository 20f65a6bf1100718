//! Wire format 3, which adds the parked waiter. A release calls the second waiter of the queue,
//! that waiter parks an attempt at the server, and the next release grants it the lock. Each
//! version must be able to take each of these steps for the other.

use std::time::Duration;

use fencelock::{AcquireRequest, Attempt, LockKey, Owner};
use lock_testkit::server::Reply;
use tokio::time::{sleep, timeout};

use crate::released::{Released, Subscription, word};
use crate::{SOON, Stage, TTL};

// The text that fe7698c sends: the parts of each script, without their comments.
const ACQUIRE: &str = include_str!("format3/acquire.lua");
const RELEASE: &str = include_str!("format3/release.lua");

const TODAY: &str = "fedcba9876543210fedcba9876543210:today-1";

/// A stand-in for a process of format 3. Its waiters have numbers, and are all exclusive.
struct Parking<'a> {
    process: Released<'a>,
    queue: String,
    wakeups: Subscription,
}

impl<'a> Parking<'a> {
    /// A process that holds the lock, and listens to the wake-ups of its waiters.
    fn holding(process: Released<'a>) -> Self {
        let old = Self {
            queue: format!("{{{}}}:fencelock:queue", process.key),
            wakeups: process.subscribe_to(&format!("{}:old", process.wake)),
            process,
        };
        assert!(old.is_granted(0));
        old
    }

    fn owner(number: u8) -> String {
        format!("{number:032x}:old-1")
    }

    /// An attempt of a waiter for two fencing tokens. With a `nonce`, the server may park it.
    fn attempt(&self, number: u8, nonce: Option<u64>) -> Reply {
        let old = &self.process;
        let (owner, member) = (Self::owner(number), format!("1:old.{number}"));
        // A waiter that is in the queue repeats its arrival.
        let arrival = match old.server.cli(&["ZSCORE", &self.queue, &member]) {
            score @ Reply::Bulk(_) => format!("{:.0}", score.text().parse::<f64>().unwrap()),
            _ => String::new(),
        };
        let times = nonce.map_or("600000".to_owned(), |it| format!("600000 600000 {it}"));
        let lock = [&owner, "600000", "900000", old.publish(), "2", "", "1"];
        let args = [&lock[..], &[&member, &arrival, &times]].concat();
        old.run(ACQUIRE, &[&old.key, &old.fence, &self.queue], &args)
    }

    fn is_granted(&self, number: u8) -> bool {
        match self.attempt(number, None) {
            Reply::Bulk(text) => text.starts_with(b"granted "),
            reply => word(&reply) == "granted",
        }
    }

    fn release(&self, number: u8) {
        let old = &self.process;
        let args = [&Self::owner(number), &old.wake, old.publish()];
        old.run(RELEASE, &[&old.key, &self.queue, &old.fence], &args);
    }

    /// Now and then a release leaves the lock to the clients of format 1, and grants nothing. This
    /// puts the next such release after the end of the test.
    fn postpone_window(&self) {
        let command = ["ZADD", &self.queue, "9000000000000", "window"];
        self.process.server.cli(&command);
    }

    /// The members of the queue with a score from `min` to `max`.
    fn members(&self, min: &str, max: &str) -> Vec<String> {
        let command = ["ZRANGEBYSCORE", &self.queue, min, max];
        let members = self.process.server.cli(&command);
        members.array().iter().map(Reply::text).collect()
    }

    /// The member of the queue for the waiter that was called or is parked.
    fn slot(&self) -> String {
        self.members("-1", "-1").concat()
    }

    fn last_token(&self) -> u64 {
        let counter = self.process.server.cli(&["GET", &self.process.fence]);
        counter.text().parse().unwrap()
    }

    fn assert_lock_lasts_for_its_ttl(&self) {
        let left = self.process.server.cli(&["PTTL", &self.process.key]);
        assert!((450_000..=600_000).contains(&left.integer()), "{left:?}");
    }

    /// The next message for the waiters of this process, except for pings.
    fn message(&mut self) -> String {
        loop {
            let [_, _, message] = self.wakeups.next();
            if !message.ends_with(" ping") {
                return message;
            }
        }
    }
}

pub(crate) async fn todays_release_grants_the_lock_to_a_parked_waiter_of_format_3(stage: &Stage) {
    let (lock, old) = stage.lock("old-parked");
    let mut old = Parking::holding(old);
    // Only a client that has waited grants locks, so today's client gets the lock from the queue.
    let queue_up_and_release = async {
        while old.members("1e15", "+inf").is_empty() {
            sleep(Duration::from_millis(10)).await;
        }
        assert!(!old.is_granted(7) && !old.is_granted(8));
        old.postpone_window();
        old.release(0);
    };
    let both = async { tokio::join!(lock.acquire(), queue_up_and_release) };
    let guard = timeout(SOON, both).await.unwrap().0.unwrap();
    assert_eq!(old.message(), "7 next");
    assert_eq!(word(&old.attempt(7, Some(42))), "parked");

    let before = old.last_token();
    guard.release().await.unwrap();
    let first = old.last_token() - 1;
    assert!(first > before, "the release has granted nothing");
    assert_eq!(old.message(), format!("7 granted 42 {first}"));
    let holder = old.process.server.cli(&["GET", &old.process.key]);
    assert_eq!(holder.text(), Parking::owner(7));
    old.assert_lock_lasts_for_its_ttl();
    assert!(lock.try_acquire().await.unwrap_err().is_busy());

    // The same release has called the next waiter.
    assert_eq!(old.message(), "8 next");
    assert_eq!(old.members("1e15", "+inf"), ["1:old.8"]);
    assert_eq!(word(&old.attempt(8, Some(43))), "parked");
}

/// Calls the backend directly: the library parks an attempt only for a moment, and then polls. Here
/// only the message of the release can end the attempt in time.
pub(crate) async fn a_release_of_format_3_grants_the_lock_to_todays_parked_waiter(stage: &Stage) {
    let mut old = Parking::holding(stage.lock("new-parked").1);
    assert!(!old.is_granted(7));
    let (key, owner) = (
        LockKey::new("new-parked").unwrap(),
        Owner::from_exposed(TODAY),
    );
    let mut request = AcquireRequest::new(&key, &owner, TTL).with_tokens(3);
    request.max_silence = TTL;
    let Attempt::Busy(busy) = stage.today.try_acquire(request).await.unwrap() else {
        panic!("the lock has two holders");
    };
    let mut request = request.with_place(busy.place.as_ref());
    let wakeups = stage.today.wakeups().unwrap();
    let mut wakeup = wakeups.subscribe(&key, request.place).await.unwrap();
    let queued = stage.today.try_acquire(request).await.unwrap();
    assert!(matches!(queued, Attempt::Busy(_)));
    // A new subscription can wake its waiter once. That must not pass for the call.
    let _ = timeout(Duration::from_millis(100), wakeup.notified()).await;

    old.postpone_window();
    old.release(0);
    timeout(SOON, wakeup.notified()).await.expect("a call");
    assert_eq!(old.message(), "7 0");
    assert!(old.is_granted(7));
    let before = old.last_token();

    request.park_for = Some(TTL);
    let release = async {
        while !old.slot().ends_with(TODAY) {
            sleep(Duration::from_millis(10)).await;
        }
        old.release(7);
        assert!(!old.is_granted(8));
    };
    let both = async { tokio::join!(stage.today.try_acquire(request), release) };
    let Attempt::Granted(grant) = timeout(SOON, both).await.expect("a grant").0.unwrap() else {
        panic!("the release has granted nothing");
    };
    let tokens = grant.fencing.unwrap();
    let (first, last) = (tokens.first().get(), tokens.last().get());
    assert!(first > before);
    assert_eq!((last, old.last_token()), (first + 2, first + 2));
    old.assert_lock_lasts_for_its_ttl();

    stage.today.release(&key, &owner).await.unwrap();
    assert_eq!(old.message(), "8 0");
    assert!(old.is_granted(8));
}
