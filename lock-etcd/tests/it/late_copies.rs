//! Late copies of the writes of an operation. The deployment cases keep back its first request,
//! which on etcd only reads.

use lock_core::backend::UNLIMITED;
use lock_core::{AcquireRequest, LockBackend as _, LockKey, Moment, Owner, Renew, RenewRequest};
use lock_etcd::EtcdBackend;
use lock_testkit::tcp_proxy::{LateCopy, TcpProxy};
use tokio::time::sleep;

use crate::support::*;

struct Stage {
    direct: EtcdBackend,
    proxied: EtcdBackend,
    proxy: TcpProxy,
    key: LockKey,
}

impl Stage {
    async fn new(name: &str) -> Self {
        let proxy = TcpProxy::start(SHARED.port());
        Self {
            direct: connect(&format!("{}/late/", SHARED.url())).await,
            proxied: connect(&format!("etcd://{}/late/", proxy.address())).await,
            proxy,
            key: key(name),
        }
    }

    async fn join(&self, at_most: u32) -> Owner {
        let owner = owner();
        let request = AcquireRequest::new(&self.key, &owner, LASTING).with_at_most(at_most);
        assert!(is_granted(&self.direct, request).await);
        owner
    }

    /// Keeps back the write of an attempt.
    async fn cut_off_attempt(&self, at_most: u32) -> LateCopy {
        let (late, owner) = (self.proxy.keep_next("fixed="), owner());
        let request = AcquireRequest::new(&self.key, &owner, LASTING).with_at_most(at_most);
        let error = self.proxied.try_acquire(request).await.unwrap_err();
        assert!(late.is_kept() && error.may_have_been_applied(), "{error}");
        late
    }

    /// The lease of a late move runs while the copy is under way.
    async fn assert_a_renewal_outlasts(&self, late: LateCopy, owner: &Owner) {
        sleep(6 * SECOND).await;
        let sent = Moment::now();
        renew(&self.direct, &self.key, owner, LASTING).await;
        assert_eq!(self.holders_after(late).await, 1);
        let left = remaining(&self.direct, &self.key).await;
        assert!(left + sent.elapsed() + SECOND >= LASTING, "{left:?}");
    }

    /// Delivers `late`, and returns the number of holders after it.
    async fn holders_after(&self, mut late: LateCopy) -> u32 {
        late.deliver().await;
        // The first response of the server can be a ping.
        sleep(SECOND).await;
        let holder = self.direct.inspect(&self.key).await.unwrap();
        holder.map_or(0, |holder| holder.others + 1)
    }
}

#[tokio::test]
async fn a_late_attempt_is_applied_only_if_the_lock_still_has_room() {
    need_etcd!();
    let stage = Stage::new("room").await;
    let (first, mut second) = (
        stage.cut_off_attempt(1).await,
        stage.cut_off_attempt(1).await,
    );
    let reader = stage.join(UNLIMITED).await;
    assert_eq!(stage.holders_after(first).await, 1);
    stage.direct.release(&stage.key, &reader).await.unwrap();
    // This also shows that etcd runs the copies of these tests.
    second.deliver().await;
    let is_held = async || stage.direct.inspect(&stage.key).await.unwrap().is_some();
    eventually("the late attempt is applied", is_held).await;
}

#[tokio::test]
async fn a_late_reader_does_not_get_the_tokens_of_readers_that_have_gone() {
    need_etcd!();
    let stage = Stage::new("tokens").await;
    let old = stage.join(UNLIMITED).await;
    let late = stage.cut_off_attempt(UNLIMITED).await;
    stage.direct.release(&stage.key, &old).await.unwrap();
    stage.join(UNLIMITED).await;
    assert_eq!(stage.holders_after(late).await, 1);
}

#[tokio::test]
async fn a_late_reader_respects_a_limit_that_has_come_since() {
    need_etcd!();
    let stage = Stage::new("limit").await;
    stage.join(UNLIMITED).await;
    let late = stage.cut_off_attempt(UNLIMITED).await;
    stage.join(2).await;
    assert_eq!(stage.holders_after(late).await, 2);
}

#[tokio::test]
async fn a_late_move_to_a_longer_lease_does_not_undo_a_later_renewal() {
    need_etcd!();
    let stage = Stage::new("move").await;
    let owner = stage.join(1).await;
    // Only a move back to the ttl of the grant has this text.
    let shorter = RenewRequest::new(&stage.key, &owner, LASTING / 2, Renew::Exactly);
    stage.direct.renew(&[shorter]).await.remove(0).unwrap();
    let late = stage.proxy.keep_next("fixed=false");
    let longer = RenewRequest::new(&stage.key, &owner, LASTING, Renew::AtLeast);
    let error = stage.proxied.renew(&[longer]).await.remove(0).unwrap_err();
    assert!(late.is_kept() && error.may_have_been_applied(), "{error}");
    stage.assert_a_renewal_outlasts(late, &owner).await;
}

/// The same for an entry that renewals otherwise keep alive without a write.
#[tokio::test]
async fn a_late_extension_does_not_undo_a_later_usual_renewal() {
    need_etcd!();
    let stage = Stage::new("extension").await;
    let owner = stage.join(1).await;
    // Unlike the mark before it, the move has a lease behind its value: field 3 of a put.
    let (late, longer) = (stage.proxy.keep_next(b"fixed=true\x18"), LASTING + SECOND);
    let extension = RenewRequest::new(&stage.key, &owner, longer, Renew::AtLeast);
    stage
        .proxied
        .renew(&[extension])
        .await
        .remove(0)
        .unwrap_err();
    assert!(late.is_kept());
    stage.assert_a_renewal_outlasts(late, &owner).await;
}
