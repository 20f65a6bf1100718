//! The wait of a parked attempt for its grant: see `lua/parked.lua`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use lock_core::backend::kit::Subscription;
use lock_core::{FencingRange, FencingToken, MAX_TOKENS};
use tokio::time::{sleep, timeout};

use super::registry::Turn;

/// Exists before the attempt is sent, because the message of the grant can overtake the reply.
pub(crate) struct Parking {
    pub(crate) time: Duration,
    /// Names the attempt in that message, which must not contain the owner.
    pub(crate) nonce: u64,
    pub(super) subscription: Subscription<Turn>,
}

impl Parking {
    /// The `tokens` of the grant. `None` after another wake-up, or when the time is over.
    pub(crate) async fn grant(self, tokens: u16) -> Option<FencingRange> {
        let turn = self.subscription.data();
        let woken = async {
            self.subscription.woken().await;
            if let delay @ 1.. = turn.delay.load(Ordering::Relaxed) {
                sleep(Duration::from_millis(delay)).await;
            }
        };
        let _ = timeout(self.time, woken).await;
        let first = *turn.granted.get()?;
        let last = first.checked_add(tokens.min(MAX_TOKENS).saturating_sub(1).into())?;
        Some(FencingRange::new(
            FencingToken::new(first),
            FencingToken::new(last),
        ))
    }
}
