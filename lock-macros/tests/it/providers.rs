//! The values that `locks = ..` accepts. No trait is imported here.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use fencelock::{LockError, LockSpec, Locks, MemoryBackend, RenewalPolicy, locked};

/// Remembers what it was asked for.
#[derive(Debug)]
struct Recorder {
    locks: Locks,
    specs: Mutex<Vec<LockSpec>>,
}

impl fencelock::LockProvider for Recorder {
    fn create_lock(&self, spec: LockSpec) -> Arc<dyn fencelock::Lock> {
        self.specs.lock().unwrap().push(spec.clone());
        self.locks.create_lock(spec)
    }
}

struct Service {
    provider: Arc<dyn fencelock::LockProvider>,
}

impl Service {
    #[locked(
        "export:{id}", ttl = "10s", wait = "0s", renew = false, permits = 3,
        locks = self.provider, guard
    )]
    async fn export(&self, id: u64) -> Result<bool, LockError> {
        Ok(guard.is_held())
    }
}

#[locked("read", shared, locks = provider)]
async fn generic(provider: Arc<impl fencelock::LockProvider>) -> Result<(), LockError> {
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_provider_gets_the_name_and_all_options() {
    let recorder = Arc::new(Recorder {
        locks: Locks::new(MemoryBackend::new()),
        specs: Mutex::default(),
    });
    let service = Service {
        provider: Arc::<Recorder>::clone(&recorder),
    };
    let task = tokio::spawn(async move { service.export(7).await });
    assert!(task.await.unwrap().unwrap());
    let task = tokio::spawn(generic(Arc::clone(&recorder)));
    task.await.unwrap().unwrap();
    let export = LockSpec::new(("export", 7))
        .with_ttl(Duration::from_secs(10))
        .with_wait(Duration::ZERO)
        .with_renewal(RenewalPolicy::never())
        .permits(3);
    let expected = [export, LockSpec::new("read").shared()];
    assert_eq!(*recorder.specs.lock().unwrap(), expected);
}

#[tokio::test(start_paused = true)]
async fn locks_behind_a_pointer_still_have_sets_and_periods() {
    #[locked("a", "b", every = "1h", wait = "0s", locks = locks)]
    async fn hourly(locks: &Arc<Locks>) -> Result<(), LockError> {
        Ok(())
    }

    let locks = Arc::new(Locks::new(MemoryBackend::new()));
    hourly(&locks).await.unwrap();
    assert!(hourly(&locks).await.unwrap_err().is_busy());
}
