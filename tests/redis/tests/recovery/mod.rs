//! The recovery pause on servers that restart and fail over. These tests wait for seconds.

mod false_alarms;
mod overlaps;
mod users;

use crate::support::rewriting::rewriting;
use crate::support::*;

/// Waits until the replica has as many keys as its primary.
async fn is_replicated(primary: &RedisServer, replica: &RedisServer) {
    eventually("the replica has all keys", async || {
        replica.cli(&["DBSIZE"]) == primary.cli(&["DBSIZE"])
    })
    .await;
}

/// The URL of a proxy for `server` that changes each request with `rewrite`.
fn behind(server: &RedisServer, rewrite: fn(&mut Vec<Vec<u8>>)) -> String {
    fixture::url_at(rewriting(&server.url(), rewrite))
}

/// If `request` is a script, changes a field in the replies that it gets to `INFO`. `value` is an
/// expression in Lua, in which `old` is the true value.
fn fake_info(request: &mut [Vec<u8>], field: &str, value: &str) {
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
async fn use_hours_ago(server: &RedisServer) {
    let url = behind(server, |request| {
        let earlier = "string.format('%.0f', tonumber(old) - 5 * 3600e6)";
        fake_info(request, "server_time_usec", earlier);
    });
    recovery::wait_for(&recovery::pausing_at(url), &prefixed("k")).await;
    assert!(exists(server, recovery::MARKER));
}
