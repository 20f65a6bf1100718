//! lock-memory.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

use lock_memory::MemoryBackend;
use lock_memory::lock_core::{BackendError, ForceRelease, LockBackend, LockError, Wakeups};

types! {
    MemoryBackend: Clone, Default, UnwindSafe, RefUnwindSafe;
    MemoryBackend: ForceRelease, LockBackend, Wakeups;
}

functions! {
    MemoryBackend {
        new: fn() -> MemoryBackend,
        client: fn(&MemoryBackend) -> MemoryBackend,
        with_latency: fn(MemoryBackend, Duration) -> MemoryBackend,
        len: fn(&MemoryBackend) -> usize,
        is_empty: fn(&MemoryBackend) -> bool,
        evict: fn(&MemoryBackend, &str) -> bool,
        expire: fn(&MemoryBackend, &str) -> bool,
        steal: fn(&MemoryBackend, &str, &str, Duration) -> Result<(), LockError>,
        fail_next: fn(&MemoryBackend, BackendError),
        fail_until_healed: fn(&MemoryBackend, BackendError),
        lose_next_reply: fn(&MemoryBackend),
        partition: fn(&MemoryBackend),
        heal: fn(&MemoryBackend),
    }
}
