//! One value for each tokio runtime.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use tokio::runtime::{Handle, Id};
use tokio::sync::oneshot;

use super::lock;
use crate::runtime::boxed::boxed;
use crate::types::error::BackendError;

/// The runtime of the caller.
///
/// # Errors
///
/// A transient error outside a tokio runtime.
pub fn current_runtime() -> Result<Handle, BackendError> {
    let text =
        "cannot connect outside a tokio runtime: call this from a task, or inside `block_on`";
    Handle::try_current().map_err(|_| BackendError::transient(text))
}

/// One value for each tokio runtime. A value is dropped when its runtime shuts down.
///
/// A socket works only while the runtime that opened it is alive and polled. A backend in a
/// `static` outlives runtimes, for example those of several `#[tokio::test]` functions. So each
/// runtime gets connections of its own.
///
/// One task on each runtime detects its shutdown. That task exits when the last value is dropped.
pub struct PerRuntime<T>(Arc<Entries<T>>);

type Entries<T> = Mutex<Vec<Entry<T>>>;

struct Entry<T> {
    runtime: Arc<Runtime>,
    value: Arc<T>,
}

impl<T: Send + Sync + 'static> PerRuntime<T> {
    /// The value of the current runtime. If there is none yet, `make` creates it, under a mutex.
    ///
    /// # Errors
    ///
    /// A transient error outside a tokio runtime.
    pub fn get(&self, make: impl FnOnce() -> T) -> Result<Arc<T>, BackendError> {
        let handle = current_runtime()?;
        let find = |entries: &[Entry<T>]| {
            let found = entries.iter().find(|entry| entry.runtime.is(handle.id()));
            found.map(|entry| Arc::clone(&entry.value))
        };
        if let Some(value) = find(&lock(&self.0)) {
            return Ok(value);
        }
        let runtime = Runtime::watch(&handle);
        let mut entries = lock(&self.0);
        if let Some(value) = find(&entries) {
            return Ok(value);
        }
        let value = Arc::new(make());
        entries.push(Entry {
            runtime: Arc::clone(&runtime),
            value: Arc::clone(&value),
        });
        drop(entries);
        let entries: Weak<Entries<T>> = Arc::downgrade(&self.0);
        runtime.on_end(entries);
        // The runtime may have ended before `on_end` registered the value.
        self.0.runtime_ended();
        Ok(value)
    }
}

impl<T> Default for PerRuntime<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T> fmt::Debug for PerRuntime<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PerRuntime")
    }
}

/// What must happen when a runtime ends.
trait OnEnd: Send + Sync {
    fn runtime_ended(&self);
}

impl<T: Send + Sync> OnEnd for Entries<T> {
    fn runtime_ended(&self) {
        let has_ended = |entry: &mut Entry<T>| !entry.runtime.is_alive();
        let ended: Vec<_> = lock(self).extract_if(.., has_ended).collect();
        // Drop them outside the mutex, because this runs the destructors of the store.
        drop(ended);
    }
}

/// A runtime, watched by one task on it for as long as any value belongs to it.
struct Runtime {
    id: Id,
    state: Arc<RuntimeState>,
    /// Ends the task when it is dropped.
    _task: oneshot::Sender<!>,
}

#[derive(Default)]
struct RuntimeState {
    has_ended: AtomicBool,
    on_end: Mutex<Vec<Weak<dyn OnEnd>>>,
}

/// The runtimes that are watched.
static RUNTIMES: Mutex<Vec<Weak<Runtime>>> = Mutex::new(Vec::new());

impl Runtime {
    fn watch(handle: &Handle) -> Arc<Self> {
        let mut runtimes = lock(&RUNTIMES);
        runtimes.retain(|runtime| runtime.strong_count() > 0);
        let mut known = runtimes.iter().filter_map(Weak::upgrade);
        if let Some(runtime) = known.find(|runtime| runtime.is(handle.id())) {
            return runtime;
        }
        let (task, ended) = oneshot::channel();
        let runtime = Arc::new(Self {
            id: handle.id(),
            state: Arc::default(),
            _task: task,
        });
        runtimes.push(Arc::downgrade(&runtime));
        drop(runtimes);
        let watch = Watch(Arc::clone(&runtime.state));
        handle.spawn(boxed(async move {
            let _watch = watch;
            let _ = ended.await;
        }));
        runtime
    }

    /// Whether this runtime is alive and has this ID. tokio may reuse the ID of one that shut down.
    fn is(&self, id: Id) -> bool {
        self.id == id && self.is_alive()
    }

    fn is_alive(&self) -> bool {
        !self.state.has_ended.load(Ordering::Acquire)
    }

    fn on_end(&self, values: Weak<dyn OnEnd>) {
        let mut on_end = lock(&self.state.on_end);
        on_end.retain(|values| values.strong_count() > 0);
        on_end.push(values);
    }
}

/// Held by the task, and so dropped with the runtime.
struct Watch(Arc<RuntimeState>);

impl Drop for Watch {
    fn drop(&mut self) {
        self.0.has_ended.store(true, Ordering::Release);
        let on_end = std::mem::take(&mut *lock(&self.0.on_end));
        for values in on_end.iter().filter_map(Weak::upgrade) {
            values.runtime_ended();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::runtime::Builder;

    use super::*;

    fn runtime() -> tokio::runtime::Runtime {
        Builder::new_current_thread().enable_all().build().unwrap()
    }

    #[test]
    fn each_runtime_has_a_value_until_it_ends() {
        let values = PerRuntime::default();
        assert!(values.get(|| 0).is_err(), "outside a runtime");
        let (first, second) = (runtime(), runtime());
        let get = |runtime: &tokio::runtime::Runtime, new| {
            runtime.block_on(async { values.get(|| new).unwrap() })
        };
        assert_eq!((*get(&first, 1), *get(&second, 2)), (1, 2));
        assert_eq!((*get(&first, 3), *get(&second, 3)), (1, 2));
        let value = Arc::downgrade(&get(&first, 3));
        drop(first);
        assert!(value.upgrade().is_none(), "it is dropped with its runtime");
        assert_eq!(*get(&second, 3), 2);
    }

    #[test]
    fn a_value_of_an_ended_runtime_is_not_used_for_another_with_the_same_id() {
        let (values, new) = (PerRuntime::default(), runtime());
        let ended = Runtime {
            id: new.handle().id(),
            state: Arc::default(),
            _task: oneshot::channel().0,
        };
        ended.state.has_ended.store(true, Ordering::Release);
        let stale = Entry {
            runtime: Arc::new(ended),
            value: Arc::new(1),
        };
        lock(&values.0).push(stale);
        assert_eq!(*new.block_on(async { values.get(|| 2).unwrap() }), 2);
        assert_eq!(lock(&values.0).len(), 1);
    }

    #[test]
    fn one_task_watches_a_runtime_until_it_has_no_values() {
        runtime().block_on(async {
            let tasks = || Handle::current().metrics().num_alive_tasks();
            let (some, others) = (PerRuntime::default(), PerRuntime::default());
            some.get(|| 1).unwrap();
            others.get(|| 1).unwrap();
            assert_eq!(tasks(), 1);
            drop((some, others));
            while tasks() > 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });
    }
}
