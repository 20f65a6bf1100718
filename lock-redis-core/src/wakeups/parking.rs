//! Waiting for the grant of a *parked* attempt, which the server stores so that the next release
//! can grant the lock directly. See `lua/parked.lua`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use lock_core::backend::kit::Subscription;
use lock_core::fencing::{FencingRange, FencingToken, MAX_TOKENS};
use tokio::time::{sleep, timeout};

use super::registry::Turn;

/// Created before the attempt is sent, because the grant's message can arrive before the reply.
pub(crate) struct Parking {
    pub(crate) time: Duration,
    /// Identifies the attempt in that message, which must not contain the owner.
    pub(crate) nonce: u64,
    pub(super) subscription: Subscription<Turn>,
}

impl Parking {
    /// Waits for the grant, and returns its `tokens`. Returns `None` after another wake-up, or on
    /// timeout.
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
