//! Many locks on a pool of each version of sqlx, at a high latency.

use std::time::Duration;

use lock_core::Locks;
use lock_postgres::PostgresBackend;
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::time::sleep;

use crate::ALONE;
use crate::support::*;

/// Holds 200 locks for longer than their ttl, while another transaction runs `other`. Returns the
/// names of the lost ones.
async fn lost_at(
    round_trip: Duration,
    other: &str,
    client: fn(&str) -> PostgresBackend,
) -> Vec<String> {
    let _alone = ALONE.lock().await;
    let (server, _) = server_and_client().await;
    let proxy = TcpProxy::start(server.port());
    let url = format!("postgres://postgres@{}/postgres", proxy.address());
    let locks = Locks::new(client(&url));
    let mut guards = Vec::new();
    for name in 0..200 {
        guards.push(locks.lock(format!("k{name}")).acquire().await.unwrap());
        sleep(20 * MS).await;
    }
    let client = connect(&server.url()).await;
    client.batch_execute(other).await.unwrap();
    proxy.set_delay(round_trip / 2);
    sleep(45 * SECOND).await;
    let lost = guards.iter().filter(|guard| !guard.is_held());
    lost.map(|guard| guard.key().name().to_owned()).collect()
}

macro_rules! tests {
    ($sqlx:ident) => {
        mod $sqlx {
            use super::*;

            fn client(url: &str) -> PostgresBackend {
                PostgresBackend::from_sqlx(&::$sqlx::PgPool::connect_lazy(url).unwrap()).unwrap()
            }

            /// The first renewal times out in the middle of a round trip, and still occupies the
            /// connection.
            #[tokio::test]
            async fn many_locks_outlast_a_jump_in_latency() {
                assert_eq!(lost_at(3700 * MS, "", client).await, [""; 0]);
            }

            #[tokio::test]
            async fn a_locked_row_costs_no_other_lock_at_a_high_latency() {
                let other = "BEGIN; SELECT FROM fencelock WHERE key = 'k3' FOR UPDATE";
                assert_eq!(lost_at(2 * SECOND, other, client).await, ["k3"]);
            }
        }
    };
}

#[cfg(feature = "sqlx-0_8")]
tests!(sqlx_0_8);
#[cfg(feature = "sqlx-0_9")]
tests!(sqlx_0_9);
