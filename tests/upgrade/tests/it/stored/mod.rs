//! The stored formats of all releases, as frozen literals. Today's version must understand them,
//! and must write each field that the last release reads.

mod candidates;
mod claims;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(feature = "etcd")]
mod etcd_queue;
#[cfg(feature = "files")]
mod files;
#[cfg(feature = "calendar")]
mod history;
#[cfg(feature = "calendar")]
mod jobs;
#[cfg(feature = "kubernetes")]
mod leases;
mod markers;
#[cfg(feature = "mongodb")]
mod mongodb;
#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "mysql")]
mod mysql_queue;
#[cfg(feature = "object-store")]
mod objects;
#[cfg(feature = "postgres")]
mod postgres;
mod record;
mod redis;
#[cfg(feature = "calendar")]
mod starts;

use fencelock::backend::{Renew, RenewRequest};
use fencelock::{AcquireRequest, Attempt, LockBackend, LockKey, Owner, Ownership};

use crate::TTL;

/// The owners of a released process and of today's.
const RELEASED: &str = "0123456789abcdef0123456789abcdef:released-1";
const TODAY: &str = "fedcba9876543210fedcba9876543210:today 1";

/// A fencing token that is ahead of the clock, so only the stored value can lead to the next one.
const TOKEN: u64 = 9_000_000_000_000_000;

fn key(text: &str) -> LockKey {
    LockKey::new(text).unwrap()
}

/// One attempt of [`TODAY`]. Returns the fencing token, if the lock is granted.
async fn attempt(backend: &dyn LockBackend, name: &str, at_most: u32) -> Option<u64> {
    let (key, owner) = (key(name), Owner::from_exposed(TODAY));
    let request = AcquireRequest::new(&key, &owner, TTL).with_at_most(at_most);
    match backend.try_acquire(request).await.unwrap() {
        Attempt::Granted(grant) => Some(grant.fencing.unwrap().first().get()),
        Attempt::Busy(_) => None,
    }
}

async fn renew(backend: &dyn LockBackend, name: &str, owner: &str) {
    let key = key(name);
    let owner = Owner::from_exposed(owner);
    let request = RenewRequest::new(&key, &owner, TTL, Renew::AtLeast);
    let result = backend.renew(&[request]).await.pop().unwrap();
    assert_eq!(result.unwrap(), Ownership::Held);
}

async fn release(backend: &dyn LockBackend, name: &str, owner: &str) {
    let (key, owner) = (key(name), Owner::from_exposed(owner));
    assert_eq!(
        backend.release(&key, &owner).await.unwrap(),
        Ownership::Held
    );
}

/// Asserts that [`RELEASED`] holds the lock, for about [`TTL`].
async fn assert_held(backend: &dyn LockBackend, name: &str, token: u64) {
    let holder = backend.inspect(&key(name)).await.unwrap().expect(name);
    assert_eq!(holder.label.as_deref(), Some("released-1"));
    assert_eq!(holder.fencing.map(u64::from), Some(token));
    assert!(
        holder.remaining.unwrap().abs_diff(TTL) < TTL / 4,
        "{holder}"
    );
    assert_eq!(attempt(backend, name, 1).await, None);
}
