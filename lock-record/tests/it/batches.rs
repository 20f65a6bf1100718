//! Writes that share a request, on a server that only counts those that it applies.

use async_trait::async_trait;
use futures_util::future::{join, join_all};
use lock_core::BackendErrorKind::{self, Unknown};
use lock_core::Ownership::{self, Absent, Held};
use lock_core::backend::kit::Batches;
use lock_core::{
    AcquireRequest, BackendError, ForceRelease as _, LockBackend as _, LockKey, Owner,
};
use lock_record::{BatchOutcome, Draft, RecordBackend, RecordStore, Stored, WriteOutcome};
use tokio::time::{sleep, timeout};

use crate::sim::{MS, SECOND, Sim, USUAL};

/// The key, the expected version and the text.
type Write = (LockKey, Option<String>, String);

#[derive(Debug)]
struct Counting {
    sim: Sim,
    writes: Batches<(), Write, BatchOutcome<()>>,
}

/// A rival takes the lock `hot` twice between its release and the response.
async fn send(sim: Sim, (): (), writes: Vec<Write>) -> Vec<Result<BatchOutcome<()>, BackendError>> {
    let mut applied = 0;
    for (key, expected, text) in &writes {
        let outcome = sim.write(key, expected.as_ref(), Draft::new(text, None));
        applied += usize::from(outcome.await.unwrap().into_version().is_some());
        if key.as_str() == "hot" && expected.is_some() {
            two_turns(&sim, key).await;
        }
    }
    let sent = writes.iter().map(|(key, _, text)| (key, text.as_str()));
    vec![Ok(BatchOutcome::counted(applied, sent, ())); writes.len()]
}

#[async_trait]
impl RecordStore for Counting {
    type Version = String;

    async fn read(&self, key: &LockKey) -> Result<Option<Stored<String>>, BackendError> {
        if key.as_str() == "slow" {
            sleep(SECOND).await;
        }
        let stored = self.sim.read(key).await?;
        if key.as_str() == "unreadable" && stored.is_some() {
            return Err(BackendError::transient("down"));
        }
        Ok(stored)
    }

    async fn write(
        &self,
        _: &LockKey,
        _: Option<&String>,
        _: Draft<'_>,
    ) -> Result<WriteOutcome<String>, BackendError> {
        panic!("each write is batched")
    }

    fn proves_rejections(&self) -> bool {
        true
    }

    async fn __write_batched(
        &self,
        key: &LockKey,
        expected: Option<&String>,
        draft: Draft<'_>,
    ) -> Result<BatchOutcome<String>, BackendError> {
        let write = (key.clone(), expected.cloned(), draft.text.to_owned());
        let outcome = self.writes.join((), write, &self.sim, send).unwrap();
        Ok(outcome.await?.with_version(draft.text.to_owned()))
    }
}

async fn two_turns(sim: &Sim, key: &LockKey) {
    let rival = sim.process().lock(key.as_str());
    for _ in 0..2 {
        rival.run(async |_| ()).await.unwrap();
    }
}

/// An owner that has lost its first lock, and holds the lock `other`.
async fn lost_and_held(other: &str) -> (RecordBackend<Counting>, Owner, [LockKey; 2]) {
    let sim = Sim::new(USUAL, 1);
    let backend = RecordBackend::new(Counting {
        sim: sim.clone(),
        writes: Batches::new(2),
    });
    let owner = Owner::fresh(None).unwrap();
    let keys = ["lost", other].map(|name| LockKey::new(name).unwrap());
    for key in &keys {
        let request = AcquireRequest::new(key, &owner, 300 * SECOND);
        backend.try_acquire(request).await.unwrap();
    }
    sim.backend(0).force_release(&keys[0]).await.unwrap();
    two_turns(&sim, &keys[0]).await;
    sim.state().silent_key = Some("silent".to_owned());
    (backend, owner, keys)
}

/// Releases a lost lock and then the held lock `other` in one batch. Each release is dropped after
/// its number of `seconds`, and its result is then `None`.
async fn release_with(
    other: &str,
    seconds: [u32; 2],
) -> Vec<Option<Result<Ownership, BackendErrorKind>>> {
    let (backend, owner, keys) = lost_and_held(other).await;
    let releases = keys.iter().zip(seconds).map(async |(key, seconds)| {
        let result = timeout(seconds * SECOND, backend.release(key, &owner)).await;
        Some(result.ok()?.map_err(|error| error.kind()))
    });
    join_all(releases).await
}

#[tokio::test(start_paused = true)]
async fn a_loss_is_reported_once_the_applied_writes_are_found() {
    let results = release_with("slow", [10, 10]).await;
    assert_eq!(results, [Some(Ok(Absent)), Some(Ok(Held))]);
}

#[tokio::test(start_paused = true)]
async fn an_overwritten_release_is_no_loss() {
    assert_eq!(release_with("hot", [10, 10]).await, [Some(Err(Unknown)); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_read_leaves_the_doubt() {
    assert_eq!(
        release_with("unreadable", [10, 10]).await,
        [Some(Err(Unknown)); 2]
    );
}

#[tokio::test(start_paused = true)]
async fn a_release_waits_for_the_other_reads() {
    assert_eq!(release_with("silent", [5, 10]).await, [None, None]);
}

#[tokio::test(start_paused = true)]
async fn a_release_does_not_wait_for_a_writer_that_is_not_polled_or_was_dropped() {
    for (other, expected) in [("held", Ok(Absent)), ("hot", Err(Unknown))] {
        for is_kept in [true, false] {
            let (backend, owner, [lost, other]) = lost_and_held(other).await;
            let mut neighbour = backend.release(&other, &owner);
            let mut release = backend.release(&lost, &owner);
            let sending = join(&mut neighbour, &mut release);
            timeout(MS, sending).await.unwrap_err();
            let _neighbour = is_kept.then_some(neighbour);
            let result = timeout(SECOND, release).await.unwrap();
            assert_eq!(result.map_err(|error| error.kind()), expected);
        }
    }
}
