//! The connections of a runtime end with it, and its locks are still renewed and released.

use fencelock::RenewalPolicy;
use tokio::runtime::Runtime;

use super::{STORES, Servers};
use crate::support::*;

async fn comes_free(lock: DistributedLock) {
    eventually("the lock is free", async || {
        lock.status().await.unwrap().is_none()
    })
    .await;
}

#[test]
fn a_guard_that_is_dropped_as_main_returns_is_released_on_each_store() {
    let (servers, observer) = (Servers::start(), Runtime::new().unwrap());
    for store in STORES {
        let main = Runtime::new().unwrap();
        main.block_on(async {
            let _guard = servers.locks(store).lock("k").acquire().await.unwrap();
        });
        drop(main);
        observer.block_on(comes_free(servers.locks(store).lock("k")));
    }
}

#[test]
fn a_guard_outlives_its_runtime_until_the_shutdown_on_each_store() {
    let (servers, second) = (Servers::start(), Runtime::new().unwrap());
    for store in STORES {
        let (locks, first) = (servers.locks(store), Runtime::new().unwrap());
        let lock = locks.lock("k").with_ttl(30 * SECOND);
        let lock = lock.with_renewal(RenewalPolicy::per_ttl(100));
        let guard = first.block_on(lock.acquire()).unwrap();
        drop(first);
        second.block_on(async {
            is_renewed(&guard).await;
            assert!(locks.shutdown().await, "{store:?}");
            let status = servers.locks(store).lock("k").status().await;
            assert_eq!(status.unwrap(), None, "{store:?}");
        });
    }
}
