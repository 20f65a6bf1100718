//! Each rotation of the credentials creates a new user and drops the old one, as Vault does. Many
//! servers keep the sessions of a dropped user open, and only reject their requests.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use lock_core::backend::kit::lock;
use lock_core::{BackendErrorKind, Locks, Moment, RenewalPolicy};
use tokio::time::sleep;

use super::Servers;
use super::steps::*;
use crate::cases::scaled;
use crate::cases::steps::{SECOND, eventually_within, hold, owner, with_all};
use crate::runner::erased::Client;

/// What [`Deployment::change_user`](super::Deployment::change_user) does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UserChange {
    /// Creates the user, with the permissions for locks.
    Create,
    /// Revokes these permissions. The user can still log in.
    Revoke,
    /// Deletes the user.
    Drop,
}

/// The user as which a client logs in. Clones have the same one.
#[derive(Debug, Clone, Default)]
pub struct User {
    name: Arc<Mutex<String>>,
    logins: Arc<AtomicU64>,
}

impl User {
    /// The current name and password, as `with_credentials` needs them. Both consist of lowercase
    /// ASCII letters and digits.
    pub fn credentials(&self) -> Ready<Result<(String, String), Infallible>> {
        self.logins.fetch_add(1, Ordering::Relaxed);
        ready(Ok((self.name(), self.name())))
    }

    fn name(&self) -> String {
        lock(&self.name).clone()
    }

    async fn create_next(&self, servers: &Servers) {
        let name = format!("u{}", &owner().expose()[..12]);
        servers.0.change_user(&name, UserChange::Create).await;
        *lock(&self.name) = name;
    }

    async fn connect(&self, servers: &Servers) -> Locks {
        let mut client = None;
        eventually_within(RECOVERY, "the client connects", async || {
            match servers.0.client_with_user(self.clone()).await {
                Ok(backend) => client = Some(Client(backend)),
                Err(error) => assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}"),
            }
            client.is_some()
        })
        .await;
        locks(&client.expect("it has connected"))
    }
}

/// The holder keeps its lock through three rotations. The candidate of another client waits
/// meanwhile, and leads after the release.
pub async fn a_holder_and_a_candidate_outlast_three_dropped_users(servers: Servers) {
    let user = User::default();
    user.create_next(&servers).await;
    let (holder, standby) = (user.connect(&servers).await, user.connect(&servers).await);
    let guard = hold_renewed(&holder).await;
    use_all_connections(&standby).await;
    let election = standby.election(guard.key().name());
    let candidate = election.with_renewal(RenewalPolicy::default()).spawn();
    for _ in 0..3 {
        use_all_connections(&holder).await;
        let old = user.name();
        user.create_next(&servers).await;
        servers.0.change_user(&old, UserChange::Drop).await;
        is_renewed(&guard).await;
    }
    assert!(!candidate.is_leader(), "a second holder");
    // A failed release is retried in the background.
    let _ = guard.release().await;
    eventually_within(RECOVERY, "the candidate leads", async || {
        candidate.is_leader()
    })
    .await;
}

/// Four tasks keep calling after their user has lost its permissions, for 12 s; with
/// `FENCELOCK_LONG`, for almost a minute. The client logs in at most ten times a minute.
pub async fn a_missing_permission_causes_few_logins(servers: Servers) {
    let user = User::default();
    user.create_next(&servers).await;
    // A timeout on a busy machine would cause logins too.
    let locks = user.connect(&servers).await.with_op_timeout(RECOVERY);
    let _ = hold(&new_lock(&locks)).await.release().await;
    servers
        .0
        .change_user(&user.name(), UserChange::Revoke)
        .await;
    let is_refused = async || new_lock(&locks).try_acquire().await.is_err();
    eventually_within(RECOVERY, "an attempt is rejected", is_refused).await;

    user.logins.store(0, Ordering::Relaxed);
    let start = Moment::now();
    with_all(0..4, async |_| {
        while start.elapsed() < scaled(12, 58) * SECOND {
            assert!(is_refused().await, "the permission is not revoked");
            sleep(SECOND / 20).await;
        }
    })
    .await;
    let (logins, seconds) = (
        user.logins.load(Ordering::Relaxed),
        start.elapsed().as_secs(),
    );
    assert!(
        logins <= 10 * seconds.div_ceil(60),
        "{logins} logins in {seconds} s"
    );
}
