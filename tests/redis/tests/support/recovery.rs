//! Clients whose recovery pause lasts longer than any test.

use lock_core::backend::kit::RecoveryPause;

use super::rewriting::rewriting;
use super::*;

/// The longest wait of a server that has replaced no other one.
pub const BRIEF: Duration = RecoveryPause::REPORT_WAIT;

/// The key of the marker for the prefix `lock:` on a single server.
pub const MARKER: &str = "lock:{0}:fencelock:tag:recovery";

/// A lazy client whose pause does not end during the test.
pub fn pausing(builder: BackendBuilder) -> Backend {
    let builder = patient(builder).with_recovery_pause(LASTING);
    builder.connect_lazy().unwrap()
}

/// The same for the server at `url`.
pub fn pausing_at(url: impl AsRef<str>) -> Backend {
    pausing(Backend::builder(url))
}

/// How long the lock must wait for a pause to end. Zero if it is granted, and then it is released.
/// Other temporary errors, such as those of a broken connection, are retried.
pub async fn wait_for(backend: &Backend, key: &LockKey) -> Duration {
    let mine = owner();
    let mut wait = None;
    eventually("a grant or a pause", async || {
        let request = AcquireRequest::new(key, &mine, TTL);
        wait = match backend.try_acquire(request).await {
            Ok(Attempt::Granted(_)) => {
                still_held(backend.release(key, &mine).await);
                Some(Duration::ZERO)
            }
            Ok(Attempt::Busy(busy)) => panic!("busy: {}", busy.holder),
            Err(error) => {
                assert_ne!(error.kind(), BackendErrorKind::Permanent, "{error}");
                error.pause_left().map(|left| left.max(MS))
            }
        };
        wait.is_some()
    })
    .await;
    wait.unwrap()
}

/// The lock is granted after brief waits at most.
pub async fn is_granted_soon(backend: &Backend, key: &LockKey) {
    eventually("a grant", async || {
        let wait = wait_for(backend, key).await;
        assert!(wait <= BRIEF, "{key} must wait for {wait:?}");
        wait.is_zero()
    })
    .await;
}

/// The lock must wait for a full pause, at the latest after a holder has reported. It is never
/// granted.
pub async fn is_paused(backend: &Backend, key: &LockKey) {
    eventually("a full pause", async || {
        let wait = wait_for(backend, key).await;
        assert!(!wait.is_zero(), "{key} was granted");
        wait > BRIEF
    })
    .await;
}

/// Waits until the replica has as many keys as its primary.
pub async fn is_replicated(primary: &RedisServer, replica: &RedisServer) {
    eventually("the replica has all keys", async || {
        replica.cli(&["DBSIZE"]) == primary.cli(&["DBSIZE"])
    })
    .await;
}

/// The URL of a proxy for `server` that changes each request with `rewrite`.
pub fn behind(server: &RedisServer, rewrite: fn(&mut Vec<Vec<u8>>)) -> String {
    fixture::url_at(rewriting(&server.url(), rewrite))
}

/// If `request` is a script, changes a field in the replies that it gets to `INFO`. `value` is an
/// expression in Lua, in which `old` is the true value.
pub fn fake_info(request: &mut [Vec<u8>], field: &str, value: &str) {
    let [name, source, ..] = request else { return };
    if name != b"EVAL" || !String::from_utf8_lossy(source).contains("INFO") {
        return;
    }
    let shadow = format!(
        "local function faked(call) return function(name, ...)
            local reply = call(name, ...)
            if name ~= 'INFO' or type(reply) ~= 'string' then return reply end
            return (reply:gsub('({field}:)(%w+)', function(label, old) return label .. {value} end))
        end end
        local redis = setmetatable(
            {{ call = faked(redis.call), pcall = faked(redis.pcall) }}, {{ __index = redis }})
        "
    );
    // A line with flags must stay the first one.
    let first_line = source.iter().position(|byte| *byte == b'\n');
    let flags = first_line.filter(|_| source.starts_with(b"#!"));
    let start = flags.map_or(0, |end| end + 1);
    source.splice(start..start, shadow.into_bytes());
}

/// Leaves the marker of a client that used the server five hours ago.
pub async fn use_hours_ago(server: &RedisServer) {
    let url = behind(server, |request| {
        let earlier = "string.format('%.0f', tonumber(old) - 5 * 3600e6)";
        fake_info(request, "server_time_usec", earlier);
    });
    wait_for(&pausing_at(url), &prefixed("k")).await;
    assert!(exists(server, MARKER));
}
