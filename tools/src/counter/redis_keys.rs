//! Removes what a run leaves on Redis: the last fencing token, which a store keeps for some time
//! after the release.

use fencelock::redis::{AsyncConnectionConfig, Client, cmd};

use super::ANSWER;
use crate::Result;

/// Removes the keys of the run called `name`, at each URL that names a single Redis server.
pub(super) async fn remove(name: &str, urls: &[String]) -> Result<()> {
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(ANSWER))
        .set_response_timeout(Some(ANSWER));
    for url in urls {
        let Ok(client) = Client::open(url.trim_prefix("fred+")) else {
            continue;
        };
        let connection = client.get_multiplexed_async_connection_with_config(&config);
        let mut connection = connection.await?;
        let mut cursor = 0_u64;
        loop {
            let (next, keys): (u64, Vec<String>) = cmd("SCAN")
                .arg(cursor)
                .arg("MATCH")
                .arg(format!("{name}:*"))
                .arg("COUNT")
                .arg(1000)
                .query_async(&mut connection)
                .await?;
            if !keys.is_empty() {
                cmd("DEL").arg(keys).exec_async(&mut connection).await?;
            }
            if next == 0 {
                break;
            }
            cursor = next;
        }
    }
    Ok(())
}
