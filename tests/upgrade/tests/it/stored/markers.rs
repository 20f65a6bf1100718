//! The markers of the recovery pause on Redis and PostgreSQL, which version 0.2.0 added.

use std::time::{Duration, UNIX_EPOCH};

use fencelock::Connector;
use lock_testkit::server::RedisServer;

use crate::TTL;

/// Makes an attempt with a pause of [`TTL`], and asserts that the whole pause is still to come.
async fn assert_paused(url: &str) {
    let url = format!("{url}?recovery_pause={}s", TTL.as_secs());
    let store = Connector::new(url).connect().await.unwrap();
    let lock = store.locks().with_prefix("app:").lock("k");
    let error = lock.try_acquire().await.unwrap_err();
    assert!(error.pause_left() > Some(TTL / 2), "{error}");
}

fn assert_is_about_now(since_1970: Duration) {
    let now = UNIX_EPOCH.elapsed().unwrap();
    assert!(since_1970.abs_diff(now) < TTL / 2, "{since_1970:?}");
}

#[tokio::test]
async fn redis_pauses_after_a_released_process_has_used_another_server() {
    const MARKER: &str = "app:{0}:fencelock:tag:recovery";
    for client in ["", "fred+"] {
        let server = RedisServer::start();
        let used = UNIX_EPOCH.elapsed().unwrap().as_millis().to_string();
        let released = format!("1 0a1b:0000 c0ffee 1700000000000 {used} - 0");
        server.cli(&["SET", MARKER, &released, "EX", "3024000"]);
        assert_paused(&format!("{client}{}", server.url())).await;

        // The released version reads these fields, and compares the identity with its own.
        let info = server.cli(&["INFO"]).text();
        let field = |name: &str| {
            let mut lines = info.lines();
            lines.find_map(|line| line.strip_prefix(name)).unwrap()
        };
        let identity = format!("{}:{}", field("run_id:"), field("master_replid2:"));
        let marker = server.cli(&["GET", MARKER]).text();
        let words: Vec<_> = marker.split(' ').collect();
        assert_eq!(words[..3], ["1", &identity, field("master_replid:")]);
        for time in &words[3..5] {
            assert_is_about_now(Duration::from_millis(time.parse().unwrap()));
        }
        assert_eq!(words[5..7], ["c0ffee", &used]);
    }
}

#[cfg(feature = "postgres")]
#[tokio::test]
async fn postgres_pauses_after_a_released_process_has_used_another_timeline() {
    let primary = lock_testkit::server::PostgresServer::start();
    primary.sql(include_str!("postgres/table.sql"));
    let system = primary.sql("SELECT system_identifier FROM pg_control_system()");
    let key = |timeline: u32| format!("'{{timeline {timeline} of {system}}}:fencelock:recovery'");
    primary.sql(&format!(
        "INSERT INTO fencelock VALUES ({}, NULL, now() + '840 hours', 1700000000000000)",
        key(1)
    ));
    let standby = primary.start_standby();
    primary.switch_over_to(&standby);
    standby.sql("CHECKPOINT");
    assert_paused(&standby.url()).await;

    let first_seen = standby.sql(&format!(
        "SELECT token FROM fencelock WHERE key = {} AND owner IS NULL
           AND ends BETWEEN now() + '839 hours' AND now() + '840 hours'",
        key(2)
    ));
    assert_is_about_now(Duration::from_micros(first_seen.parse().unwrap()));
}
