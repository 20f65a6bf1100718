//! Checks that the responses to concurrent calls are linearizable: that a lock which processes one
//! call at a time could have given them. The entries of these histories do not expire.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use lock_core::Ownership;

/// The maximum number of calls in one history.
pub(crate) const MAX_CALLS: usize = 64;

/// What a client asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Acquire,
    Renew,
    Release,
    Inspect,
}

/// A holder that the store did not name. If a store looks up the holder in a second step, the key
/// may be free by then.
pub(crate) const UNNAMED: usize = usize::MAX;

/// The response to a client. Clients are numbers. `Some` other number is a holder that is none of
/// the clients, except for [`UNNAMED`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Answer {
    Granted,
    Busy(Option<usize>),
    Found(Ownership),
    Held(Option<usize>),
}

impl Answer {
    /// Whether this equals `truth`, or only leaves out the name of the holder.
    fn agrees_with(self, truth: Self) -> bool {
        match (self, truth) {
            (Self::Busy(Some(UNNAMED)), Self::Busy(Some(_)))
            | (Self::Held(Some(UNNAMED)), Self::Held(Some(_))) => true,
            _ => self == truth,
        }
    }
}

/// Applies `operation` to a lock that processes one call at a time.
pub(crate) fn apply(owner: &mut Option<usize>, client: usize, operation: Operation) -> Answer {
    let found = match *owner {
        None => Ownership::Absent,
        Some(other) if other != client => Ownership::Taken,
        Some(_) => Ownership::Held,
    };
    match operation {
        Operation::Acquire if found == Ownership::Taken => Answer::Busy(*owner),
        Operation::Acquire => {
            *owner = Some(client);
            Answer::Granted
        }
        Operation::Renew => Answer::Found(found),
        Operation::Release => {
            if found == Ownership::Held {
                *owner = None;
            }
            Answer::Found(found)
        }
        Operation::Inspect => Answer::Held(*owner),
    }
}

/// One call. `from` and `to` are its start and its end, in ticks of one counter.
#[derive(Debug, Clone, Copy)]
struct Call {
    client: usize,
    operation: Operation,
    answer: Answer,
    from: u64,
    to: u64,
}

/// A short history of calls for one key.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    clock: AtomicU64,
    calls: Mutex<Vec<Call>>,
}

impl Calls {
    /// Runs `call` and records its response.
    pub(crate) async fn record(
        &self,
        client: usize,
        operation: Operation,
        call: impl Future<Output = Answer>,
    ) {
        let from = self.tick();
        let answer = call.await;
        let call = Call {
            client,
            operation,
            answer,
            from,
            to: self.tick(),
        };
        self.calls
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(call);
    }

    fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::SeqCst)
    }

    /// Whether some order of the calls explains all responses. Each call takes effect at one
    /// instant between its start and its end, and the lock is free at first.
    ///
    /// This is the algorithm of Wing and Gong, with Lowe's improvement of remembering the states
    /// that were already reached.
    pub(crate) fn are_linearizable(&self) -> bool {
        let calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
        assert!(calls.len() <= MAX_CALLS, "too many calls for one history");
        let all = calls.len();
        // For each reached state: the calls that are in order so far, as bits, and the owner after
        // them.
        let mut reached = vec![(0_u64, None)];
        let mut seen = HashSet::new();
        while let Some((done, owner)) = reached.pop() {
            if done.count_ones() as usize == all {
                return true;
            }
            let left = || (0..all).filter(|index| done & (1 << index) == 0);
            // The next call must have started before any of the remaining calls ended.
            let first_end = left().map(|index| calls[index].to).min().unwrap_or(0);
            for index in left().filter(|index| calls[*index].from < first_end) {
                let (call, mut owner) = (&calls[index], owner);
                let next = done | (1 << index);
                let truth = apply(&mut owner, call.client, call.operation);
                if call.answer.agrees_with(truth) && seen.insert((next, owner)) {
                    reached.push((next, owner));
                }
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

    use super::*;

    /// The same lock for stateright's tester, which serves as a second opinion.
    #[derive(Debug, Clone, Default)]
    struct Spec(Option<usize>);

    impl SequentialSpec for Spec {
        type Op = (usize, Operation);
        type Ret = Answer;

        fn invoke(&mut self, (client, operation): &(usize, Operation)) -> Answer {
            apply(&mut self.0, *client, *operation)
        }
    }

    fn stateright_accepts(calls: &[Call]) -> bool {
        let mut tester = LinearizabilityTester::new(Spec::default());
        let mut events: Vec<_> = calls
            .iter()
            .flat_map(|call| [(call.from, call, true), (call.to, call, false)])
            .collect();
        events.sort_by_key(|(at, ..)| *at);
        for (_, call, is_start) in events {
            if is_start {
                let op = (call.client, call.operation);
                tester.on_invoke(call.client, op).unwrap();
            } else {
                tester.on_return(call.client, call.answer).unwrap();
            }
        }
        tester.is_consistent()
    }

    fn history(calls: Vec<Call>) -> Calls {
        Calls {
            clock: AtomicU64::new(0),
            calls: Mutex::new(calls),
        }
    }

    /// One step of a history: a client starts its next call, or its current call is applied or
    /// answered.
    type Step = (usize, u8, u8);

    /// Plays `steps` with `clients` clients. With `lies`, some answers are wrong.
    fn play(clients: usize, steps: &[Step], lies: bool) -> Vec<Call> {
        enum Progress {
            Sent,
            Applied(Answer),
        }
        let mut under_way: Vec<Option<(Operation, u64, Progress)>> =
            (0..clients).map(|_| None).collect();
        let (mut owner, mut calls, mut now) = (None, Vec::new(), 0);
        let last = (0..2 * clients).map(|client| (client, 0, 0));
        for (client, asks, lie) in steps.iter().copied().chain(last) {
            let client = client % clients;
            now += 1;
            under_way[client] = match under_way[client].take() {
                None => {
                    let operation = match asks % 4 {
                        0 => Operation::Acquire,
                        1 => Operation::Renew,
                        2 => Operation::Release,
                        _ => Operation::Inspect,
                    };
                    Some((operation, now, Progress::Sent))
                }
                Some((operation, from, Progress::Sent)) => {
                    let mut answer = apply(&mut owner, client, operation);
                    if lies && lie == 0 {
                        answer = match answer {
                            Answer::Granted => Answer::Busy(Some((client + 1) % clients)),
                            Answer::Busy(_) => Answer::Granted,
                            Answer::Found(Ownership::Held) => Answer::Found(Ownership::Absent),
                            Answer::Found(_) => Answer::Found(Ownership::Held),
                            Answer::Held(None) => Answer::Held(Some(client)),
                            Answer::Held(_) => Answer::Held(None),
                        };
                    }
                    Some((operation, from, Progress::Applied(answer)))
                }
                Some((operation, from, Progress::Applied(answer))) => {
                    calls.push(Call {
                        client,
                        operation,
                        answer,
                        from,
                        to: now,
                    });
                    None
                }
            };
        }
        calls
    }

    fn steps(most: usize) -> impl Strategy<Value = Vec<Step>> {
        prop::collection::vec((0..5_usize, 0..4_u8, 0..8_u8), 0..most)
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: prop::test_runner::RngSeed::Fixed(crate::seed::seed()),
            ..ProptestConfig::with_cases(2000)
        })]

        #[test]
        fn a_holder_may_be_unnamed_but_not_invented(clients in 2..4_usize, steps in steps(30)) {
            let mut calls = play(clients, &steps, false);
            for call in &mut calls {
                match &mut call.answer {
                    Answer::Busy(holder) => *holder = Some(UNNAMED),
                    Answer::Held(Some(holder)) => *holder = UNNAMED,
                    _ => {}
                }
            }
            prop_assert!(history(calls.clone()).are_linearizable());
            if let Some(call) = calls.iter_mut().find(|call| call.answer == Answer::Held(None)) {
                call.answer = Answer::Held(Some(UNNAMED - 1));
                prop_assert!(!history(calls).are_linearizable());
            }
        }

        #[test]
        fn it_agrees_with_stateright(clients in 1..4_usize, steps in steps(30)) {
            let calls = play(clients, &steps, true);
            let expected = stateright_accepts(&calls);
            prop_assert_eq!(history(calls.clone()).are_linearizable(), expected, "{:?}", calls);
        }

        #[test]
        fn answers_of_a_correct_lock_are_accepted(clients in 1..6_usize, steps in steps(150)) {
            let calls = play(clients, &steps, false);
            prop_assert!(calls.len() <= MAX_CALLS);
            prop_assert!(history(calls).are_linearizable());
        }
    }

    #[test]
    fn two_grants_without_a_release_between_them_are_refused() {
        let call = |client, operation, answer, from, to| Call {
            client,
            operation,
            answer,
            from,
            to,
        };
        let first = call(0, Operation::Acquire, Answer::Granted, 0, 1);
        let second = call(1, Operation::Acquire, Answer::Granted, 2, 4);
        assert!(!history(vec![first, second]).are_linearizable());
        // A release that overlaps the second attempt explains both grants.
        let released = Answer::Found(Ownership::Held);
        let release = call(0, Operation::Release, released, 3, 5);
        assert!(history(vec![first, second, release]).are_linearizable());
        // A release that starts after the second grant was answered does not.
        let release = call(0, Operation::Release, released, 5, 6);
        assert!(!history(vec![first, second, release]).are_linearizable());
    }
}
