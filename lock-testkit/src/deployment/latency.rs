//! A renewal whose response arrives well before the deadline counts, even if it takes longer than
//! an operation timeout. Renewals and timeouts are the defaults for the ttl.

use std::time::Duration;

use super::Servers;
use super::steps::*;
use crate::cases::scaled;
use crate::cases::steps::{MILLISECOND, SECOND};

/// Two clients with open connections hold 30 locks each. The round trip grows to 1.1 s for the one
/// with a ttl of 5 s, and to 7 s for the one with the default ttl. No lock is lost.
pub async fn locks_outlast_a_round_trip_of_more_than_a_fifth_of_their_ttl(servers: Servers) {
    let holder = |ttl, round_trip: Duration, lasts, tolerated_stall| {
        let trial = Trial {
            count: 30,
            ttl,
            lasts,
            tolerated_stall,
        };
        Box::pin(trial.assert_no_loss(&servers, move |proxy| proxy.set_delay(round_trip / 2)))
    };
    tokio::join!(
        // A renewal may take 1.47 s, so the machine has 0.37 s.
        holder(
            5 * SECOND,
            1100 * MILLISECOND,
            scaled(15, 120) * SECOND,
            STALL_WITH_SHORT_TTL
        ),
        holder(
            30 * SECOND,
            7 * SECOND,
            scaled(40, 120) * SECOND,
            STALL_WITH_DEFAULT_TTL
        )
    );
}
