//! Other lock libraries on Redis. Each one is called in the fastest way that it documents.

mod distkit;
mod distributed_lock;
mod redlock;
mod rlock;
mod rslock;

use redis::IntoConnectionInfo as _;
use redis::aio::{ConnectionManager, ConnectionManagerConfig};

pub(crate) use self::distkit::{Distkit, DistkitShared};
pub(crate) use self::distributed_lock::{DistributedLock, DistributedLockShared};
pub(crate) use self::redlock::Redlock;
pub(crate) use self::rlock::{Rlock, RlockShared};
pub(crate) use self::rslock::Rslock;
use crate::client::Target;

/// The guard of a read-write lock.
pub(crate) enum ReaderOrWriter<R, W> {
    Reader(R),
    Writer(W),
}

fn redis_client(url: &str, target: &Target) -> redis::Client {
    let info = url.into_connection_info().expect("a URL");
    let tcp = info.tcp_settings().clone().set_nodelay(target.has_nodelay);
    redis::Client::open(info.set_tcp_settings(tcp)).expect("a client")
}

/// Has no timeouts: they cost a timer for each request, and a busy machine exceeds the defaults.
async fn connection_manager(target: &Target) -> ConnectionManager {
    let config = ConnectionManagerConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None);
    let client = redis_client(&target.url, target);
    let manager = client.get_connection_manager_with_config(config).await;
    manager.expect("a connection")
}
