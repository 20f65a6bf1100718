//! The least permissions of a Redis user, and the commands that a server has rejected.

use super::*;

/// What a user of the prefix `lock:` must be allowed at least, as in the crate's documentation.
pub const LEAST_RIGHTS: &str = "resetkeys resetchannels -@all ~lock:* &lock:* \
     +evalsha +eval +set +get +getrange +type +del +pexpire +pttl +time \
     +publish +subscribe +unsubscribe +ping";

/// What it takes besides to wait in order, and to take shared locks.
pub const RIGHTS_FOR_THE_QUEUE: &str = "+zadd +zcard +zrangebyscore +zrem +zscore";
pub const RIGHTS_FOR_SHARED_LOCKS: &str = "+zcount +zrange +pexpireat";

/// The same on a cluster.
pub const LEAST_RIGHTS_OF_A_CLUSTER: &str = "resetkeys resetchannels -@all ~lock:* &lock:* \
     +evalsha +eval +set +get +getrange +type +del +pexpire +pttl +time \
     +spublish +ssubscribe +sunsubscribe +ping +cluster|slots +asking";

/// And without scripts, on Valkey; of a cluster too.
pub const LEAST_RIGHTS_WITHOUT_SCRIPTS: &str = "resetkeys resetchannels -@all ~lock:* &lock:* \
     +set +delifeq +type +getrange +pttl +publish +subscribe +unsubscribe +ping";

pub const LEAST_RIGHTS_OF_A_CLUSTER_WITHOUT_SCRIPTS: &str = "resetkeys resetchannels -@all ~lock:* &lock:* \
     +set +delifeq +type +getrange +pttl \
     +spublish +ssubscribe +sunsubscribe +ping +cluster|slots +asking";

/// Options of a server with the user `locks` and the password `pw`, with these permissions and
/// those for all kinds of locks. The server knows it from the start, also after a restart.
pub fn with_least_rights(options: RedisOptions, least: &str) -> RedisOptions {
    let rights = [
        "--user locks on >pw",
        least,
        RIGHTS_FOR_THE_QUEUE,
        RIGHTS_FOR_SHARED_LOCKS,
        RIGHTS_TO_ASK,
    ];
    options.with_args(rights.into_iter().flat_map(str::split_whitespace))
}

/// The commands that a user of these `rights` may send.
fn commands(rights: &str) -> impl Iterator<Item = &str> {
    let rights = rights.split_whitespace();
    rights.filter_map(|right| right.strip_prefix('+'))
}

/// Each command that a user of these `rights` may send, and the permissions without it.
pub fn each_missing(rights: &str) -> Vec<(&str, String)> {
    let all = format!("{rights} ");
    let without = |missing: &str| all.replace(&format!("+{missing} "), "");
    let each = commands(rights).map(|missing| (missing, without(missing)));
    each.collect()
}

/// If the user lacks one of these `rights`, the first use of a backend fails, and names that
/// permission and no other.
pub async fn first_use_names_missing_right(
    missing: &str,
    rights: &str,
    connecting: impl Future<Output = Result<Backend, BackendError>>,
) {
    let key = prefixed("k");
    let used = async { attempt(&connecting.await?, &key, &owner()).await };
    let error = match used.await {
        Ok(attempt) => panic!("without {missing}: {attempt:?}"),
        Err(error) => error,
    };
    assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
    let said = error.to_string().to_lowercase();
    let words = said.split(|c: char| !c.is_alphanumeric() && c != '|');
    let words: Vec<_> = words.collect();
    let named = commands(rights).filter(|command| words.contains(command));
    assert_eq!(named.collect::<Vec<_>>(), [missing], "{error}");
}

/// What the server rejected for lack of a permission, without what the client can do without.
pub fn refusals(server: &RedisServer) -> Vec<String> {
    let mut refused = all_refusals(server);
    for asked in ASKED_WHEN_CONNECTING {
        // Before Redis 7 the log has the command without its subcommand.
        refused.retain(|object| object != asked && !asked.starts_with(&format!("{object}|")));
    }
    if server.is_before_redis_7() {
        // The inspection cannot ask for its permission there.
        refused.retain(|object| object != "info");
    }
    refused
}
