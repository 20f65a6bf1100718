//! A silent connection does not cause the loss of a lock, with a short ttl and with the default
//! one. Renewals and timeouts are the defaults for that ttl.

use super::Servers;
use super::steps::*;
use crate::cases::steps::SECOND;
use crate::tcp_proxy::TcpProxy;

/// A firewall forgets all connections of two clients: they stay open, and nothing passes. New ones
/// work. One client holds 8 locks with a ttl of 3 s, and the other with 30 s. None is lost.
pub async fn locks_of_3_s_and_of_30_s_outlast_a_silent_connection(servers: Servers) {
    let holder = |ttl, tolerated_stall| {
        let trial = Trial {
            count: 8,
            ttl,
            lasts: ttl + SECOND,
            tolerated_stall,
        };
        Box::pin(trial.assert_no_loss(&servers, TcpProxy::silence))
    };
    tokio::join!(
        // After the timeout of the first renewal, the second one waits 0.5 s for a new connection.
        holder(3 * SECOND, STALL_WITH_SHORT_TTL),
        holder(30 * SECOND, STALL_WITH_DEFAULT_TTL)
    );
}
