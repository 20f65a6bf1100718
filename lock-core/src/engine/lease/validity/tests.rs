//! Tests [`Validity`] against a model of the store's entry, on a network that loses, delays,
//! reorders and duplicates requests and responses. Unlike a lease, the model's client does not wait
//! for one request before it sends the next.

use fastrand::Rng;
use tokio::time::advance;

use super::*;
use crate::types::error::BackendError;

const TTL: Duration = Duration::from_secs(30);
const SEEDS: u64 = 10_000;
const STEPS: usize = 60;

/// A mistake in the use of a [`Sent`], which the property must find.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Mistake {
    /// A response extends the deadline although a later request has shortened the entry.
    OldAnswerCounts,
    /// A response extends the deadline of a lease whose entry has another guard by now.
    EndIsForgotten,
    /// The ttl counts from the response.
    SentIsTakenLate,
}

/// A request on the network.
struct Request {
    at: Moment,
    ttl: Duration,
    how: Renew,
    /// `None` after the client has its outcome.
    sent: Option<Sent>,
    /// The store's response to the first copy.
    response: Option<Ownership>,
    /// Whether a copy can still reach the store.
    may_arrive: bool,
}

struct World {
    rng: Rng,
    resends: bool,
    mistake: Option<Mistake>,
    validity: Validity,
    entry_end: Deadline,
    requests: Vec<Request>,
}

impl World {
    fn send(&mut self, now: Moment) {
        let ttl = Duration::from_millis(self.rng.u64(10..60_000));
        let how = self
            .rng
            .choice([Renew::AtLeast, Renew::AtLeast, Renew::Exactly])
            .unwrap();
        let sent = if self.rng.u8(..4) == 0 {
            self.validity.checking(now)
        } else {
            self.validity.sending(now, ttl, how)
        };
        self.requests.push(Request {
            at: now,
            ttl: sent.ttl,
            how: sent.how,
            sent: Some(sent),
            response: None,
            may_arrive: true,
        });
    }

    fn arrive(&mut self, index: usize, now: Moment) {
        let Some(request) = self
            .requests
            .get_mut(index)
            .filter(|request| request.may_arrive)
        else {
            return;
        };
        // The contract lets each backend resend a request that cannot shorten an entry.
        request.may_arrive = self.resends || request.how == Renew::AtLeast;
        if self.entry_end.left(&now).is_zero() {
            request.response.get_or_insert(Ownership::Absent);
            return;
        }
        request.response.get_or_insert(Ownership::Held);
        // A store may count the ttl from any time between the sending and the arrival.
        let end = self
            .rng
            .choice([request.at, now])
            .unwrap()
            .after(request.ttl);
        self.entry_end = match request.how {
            Renew::AtLeast => self.entry_end.later(end),
            Renew::Exactly => end,
        };
    }

    fn finish(&mut self, index: usize, now: Moment) {
        let Some(request) = self.requests.get_mut(index) else {
            return;
        };
        let Some(mut sent) = request.sent.take() else {
            return;
        };
        let outcome = match (request.response, self.rng.u8(..8)) {
            // The future of the request is dropped.
            (_, 0) => return,
            (_, 1) => Outcome::Unknown(BackendError::unknown("timed out")),
            (Some(response), _) => Outcome::Answered(response),
            (None, _) => {
                request.may_arrive = false;
                Outcome::NotApplied(BackendError::transient("refused"))
            }
        };
        match self.mistake {
            Some(Mistake::OldAnswerCounts) => sent.number = self.validity.requests,
            Some(Mistake::EndIsForgotten) => self.validity.has_ended = false,
            Some(Mistake::SentIsTakenLate) => (sent.at, sent.since) = (now, now),
            None => {}
        }
        self.validity.answered(sent, &outcome, now, self.resends);
    }

    /// The lease ends, as for a hand-off or a ticket. The entry's next guard may shorten it to any
    /// time, so the old lease must not rely on it any more.
    fn give_away(&mut self, now: Moment) {
        let end = now.after(Duration::from_millis(self.rng.u64(..10_000)));
        self.validity.end();
        self.validity.lower_deadline(end);
        self.entry_end = end.earlier(self.entry_end);
    }
}

/// Whether the deadline never exceeds the entry's expiry in the history of this seed. Also returns
/// how often the deadline has risen.
async fn holds(seed: u64, mistake: Option<Mistake>) -> (bool, usize) {
    let mut rng = Rng::with_seed(seed);
    let start = Moment::now();
    let mut world = World {
        resends: rng.u8(..4) == 0,
        rng,
        mistake,
        validity: Validity::new(start, TTL),
        entry_end: start.after(TTL),
        requests: Vec::new(),
    };
    let mut rises = 0;
    for _ in 0..STEPS {
        let now = Moment::now();
        let before = world.validity.remaining(now);
        // Prefer a recent request, so that a history has many steps before the entry expires.
        let recent = if world.rng.bool() { 2 } else { STEPS };
        let index = world
            .requests
            .len()
            .saturating_sub(world.rng.usize(1..=recent));
        match world.rng.u8(..100) {
            0..15 => world.send(now),
            15..50 => world.arrive(index, now),
            50..75 => world.finish(index, now),
            75 => world.give_away(now),
            _ => advance(Duration::from_millis(world.rng.u64(..5_000))).await,
        }
        let now = Moment::now();
        let remaining = world.validity.remaining(now);
        if remaining > world.entry_end.left(&now) || before.is_zero() && !remaining.is_zero() {
            return (false, rises);
        }
        rises += usize::from(remaining > before);
    }
    (true, rises)
}

#[tokio::test(start_paused = true)]
async fn the_deadline_is_never_after_the_end_of_the_entry() {
    let mut all_rises = 0;
    for seed in 0..SEEDS {
        let (holds, rises) = holds(seed, None).await;
        assert!(holds, "seed {seed}");
        all_rises += rises;
    }
    // A deadline that never rises would have the property too.
    assert!(all_rises > 1_000, "{all_rises}");
}

#[tokio::test(start_paused = true)]
async fn the_property_fails_if_an_old_answer_counts_or_the_ttl_counts_from_the_answer() {
    use Mistake::*;
    'mistakes: for mistake in [OldAnswerCounts, EndIsForgotten, SentIsTakenLate] {
        for seed in 0..SEEDS {
            if !holds(seed, Some(mistake)).await.0 {
                continue 'mistakes;
            }
        }
        panic!("no history shows {mistake:?}");
    }
}
