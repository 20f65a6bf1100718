//! Connecting to the first of several addresses that responds.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use crate::runtime::timer;

/// The next address is tried after this fraction of the connect timeout, or sooner if there are
/// many.
const PATIENCE: f64 = 0.2;

/// The last address is tried after this fraction of the connect timeout at the latest.
const LATEST_START: f64 = 0.5;

/// Calls `connect` for the addresses in their order, and returns the first connection.
///
/// The next address is tried immediately after a failure. It is also tried after a fifth of
/// `connect_timeout` without a response, or sooner if there are many; the earlier attempts
/// continue. While one of them is pending, addresses that have failed are retried at the same
/// interval, because a standby may become the primary meanwhile.
///
/// The caller limits the time of each attempt, or of the whole call.
///
/// # Errors
///
/// The first error for which `is_final` is true, such as a wrong password. Otherwise the last
/// error, once every address has failed. `None` if there are no addresses.
///
/// # Cancel safety
///
/// All attempts are dropped.
pub async fn first_to_answer<A, T, E, F>(
    addresses: &[A],
    connect_timeout: Duration,
    connect: impl Fn(A) -> F,
    is_final: impl Fn(&E) -> bool,
) -> Result<T, Option<E>>
where
    A: Clone,
    F: Future<Output = Result<T, E>>,
{
    let interval = connect_timeout.mul_f64(interval(addresses.len()));
    let mut due: VecDeque<_> = addresses.iter().map(|it| (it, Round::First)).collect();
    let mut without_failure = addresses.len();
    let mut attempts = Vec::new();
    let mut last_error = None;
    let mut has_paused = false;
    while without_failure > 0 {
        let may_start = due
            .front()
            .is_some_and(|(_, round)| has_paused || *round == Round::First);
        if may_start && let Some((address, round)) = due.pop_front() {
            attempts.push(((address, round), Box::pin(connect(address.clone()))));
        }
        let ended = timer::timeout(interval, pin!(next_to_end(&mut attempts))).await;
        has_paused = ended.is_none();
        match ended {
            None => {}
            Some((_, Ok(connection))) => return Ok(connection),
            Some((_, Err(error))) if is_final(&error) => return Err(Some(error)),
            Some(((address, round), Err(error))) => {
                if round == Round::First {
                    without_failure = without_failure.saturating_sub(1);
                }
                due.push_back((address, Round::Again));
                last_error = Some(error);
            }
        }
    }
    Err(last_error)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Round {
    First,
    Again,
}

/// Waits until one of `attempts` ends, and removes it.
async fn next_to_end<K, F: Future>(attempts: &mut Vec<(K, Pin<Box<F>>)>) -> (K, F::Output) {
    let (index, output) = poll_fn(|context| {
        for (index, (_, attempt)) in attempts.iter_mut().enumerate() {
            if let Poll::Ready(output) = attempt.as_mut().poll(context) {
                return Poll::Ready((index, output));
            }
        }
        Poll::Pending
    })
    .await;
    (attempts.remove(index).0, output)
}

/// Returns the fraction of the connect timeout after which the next address is tried.
fn interval(addresses: usize) -> f64 {
    let intervals = u32::try_from(addresses.saturating_sub(1)).unwrap_or(u32::MAX);
    PATIENCE.min(LATEST_START / f64::from(intervals.max(1)))
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;
    use crate::runtime::clock::Moment;

    const TIMEOUT: Duration = Duration::from_secs(10);

    #[derive(Debug, Clone, Copy, PartialEq)]
    enum Server {
        Silent,
        Refuses,
        RefusesSlowly,
        WrongPassword,
        /// Refuses connections for half of the timeout.
        Promoted,
        Fine,
    }
    use Server::*;

    #[tokio::test(start_paused = true)]
    async fn all_addresses_are_tried_until_one_answers() {
        // The last number is the fraction of the connect timeout that this takes.
        for (servers, result, part) in [
            (vec![Silent, Fine], Ok(Fine), 0.2),
            (vec![Silent, Silent, Fine], Ok(Fine), 0.4),
            ([&[Silent; 16][..], &[Fine]].concat(), Ok(Fine), 0.5),
            (vec![Refuses, Refuses, Fine], Ok(Fine), 0.0),
            (vec![Silent, Refuses, Fine], Ok(Fine), 0.2),
            (vec![Silent, Promoted], Ok(Promoted), 0.6),
            (vec![Fine, WrongPassword], Ok(Fine), 0.0),
            (vec![WrongPassword, Fine], Err(Some(WrongPassword)), 0.0),
            (vec![Refuses, Refuses], Err(Some(Refuses)), 0.0),
            (vec![RefusesSlowly; 2], Err(Some(RefusesSlowly)), 0.9),
            (vec![], Err(None), 0.0),
        ] {
            let start = Moment::now();
            let connect = async |server| match server {
                Silent => std::future::pending().await,
                RefusesSlowly => {
                    sleep(TIMEOUT.mul_f64(0.7)).await;
                    Err(server)
                }
                Promoted if start.elapsed() >= TIMEOUT / 2 => Ok(server),
                Fine => Ok(server),
                _ => Err(server),
            };
            let is_final = |server: &Server| *server == WrongPassword;
            let connected = first_to_answer(&servers, TIMEOUT, connect, is_final).await;
            assert_eq!(connected, result, "{servers:?}");
            let late = start.elapsed().abs_diff(TIMEOUT.mul_f64(part));
            assert!(late < TIMEOUT / 100, "{servers:?}: {:?}", start.elapsed());
        }
    }
}
