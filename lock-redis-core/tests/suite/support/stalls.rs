//! Tests of real time limits, which a stall of the machine can exceed.

use std::panic::{AssertUnwindSafe, resume_unwind};

use futures_util::FutureExt;

use super::*;

/// A timer that is this late shows a stall. The cases have several times as much to spare.
const STALL: Duration = Duration::from_millis(100);

/// The failure of the last round always counts.
const ROUNDS: usize = 5;

/// Runs `case` with the number of the round. It runs again only if it has panicked and a stall of
/// the machine was measured in that round.
pub async fn repeat_after_stall(mut case: impl AsyncFnMut(usize)) {
    for round in 1..=ROUNDS {
        let (mut tick, mut longest) = (Moment::now(), Duration::ZERO);
        let measure = async {
            loop {
                sleep(10 * MS).await;
                longest = longest.max(tick.elapsed());
                tick = Moment::now();
            }
        };
        let panic = tokio::select! {
            biased;
            () = measure => unreachable!("the loop has no end"),
            result = AssertUnwindSafe(Box::pin(case(round))).catch_unwind() => match result {
                Ok(()) => return,
                Err(panic) => panic,
            },
        };
        let longest = longest.max(tick.elapsed());
        if longest < STALL || round == ROUNDS {
            resume_unwind(panic);
        }
        println!("round {round} does not count: the machine stalled for {longest:?}");
    }
}
