//! One value for each tokio runtime.
//!
//! A socket works only while the runtime that opened it is alive and polled. A backend in a
//! `static` outlives runtimes, for example those of several `#[tokio::test]` functions, so each
//! runtime gets connections of its own.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use arc_swap::ArcSwap;
use tokio::runtime::{Handle, Id};
use tokio::sync::oneshot;

/// Values that belong to a runtime each. A value is dropped when its runtime ends.
pub(crate) struct PerRuntime<T: Send + Sync + 'static> {
    shared: Arc<Shared<T>>,
}

struct Shared<T> {
    entries: ArcSwap<Vec<Arc<Entry<T>>>>,
    /// Taken to change the entries. Reading them takes no lock.
    changing: Mutex<()>,
}

struct Entry<T> {
    runtime: Arc<Runtime>,
    value: Arc<T>,
}

impl<T: Send + Sync + 'static> PerRuntime<T> {
    pub(crate) fn new() -> Self {
        Self {
            shared: Arc::new(Shared {
                entries: ArcSwap::default(),
                changing: Mutex::default(),
            }),
        }
    }

    /// The value of the current runtime, made by `make` if there is none yet. `None` outside a
    /// runtime.
    pub(crate) fn get(&self, make: impl FnOnce() -> T) -> Option<Arc<T>> {
        let handle = Handle::try_current().ok()?;
        let id = handle.id();
        if let Some(value) = self.shared.find(id) {
            return Some(value);
        }
        let runtime = Runtime::watch(&handle);
        let changing = lock(&self.shared.changing);
        if let Some(value) = self.shared.find(id) {
            return Some(value);
        }
        let value = Arc::new(make());
        let entry = Entry {
            runtime: Arc::clone(&runtime),
            value: Arc::clone(&value),
        };
        let old = self.shared.replace_entries(Some(entry));
        drop(changing);
        // Not under the lock: these may be the last references to values of ended runtimes.
        drop(old);
        let shared: Weak<Shared<T>> = Arc::downgrade(&self.shared);
        runtime.on_end(shared);
        if !runtime.is_alive() {
            // The runtime has ended since, perhaps before `on_end` registered the value.
            self.shared.runtime_ended();
        }
        Some(value)
    }
}

impl<T> Shared<T> {
    fn find(&self, runtime: Id) -> Option<Arc<T>> {
        let entries = self.entries.load();
        let is_current = |entry: &&Arc<Entry<T>>| entry.runtime.is(runtime);
        entries
            .iter()
            .find(is_current)
            .map(|entry| Arc::clone(&entry.value))
    }

    /// Keeps the entries of living runtimes, and returns the old list.
    fn replace_entries(&self, new: Option<Entry<T>>) -> Arc<Vec<Arc<Entry<T>>>> {
        let entries = self.entries.load_full();
        let living = entries.iter().filter(|entry| entry.runtime.is_alive());
        let entries = living.cloned().chain(new.map(Arc::new)).collect();
        self.entries.swap(Arc::new(entries))
    }
}

/// What must happen when a runtime ends.
trait OnEnd: Send + Sync {
    fn runtime_ended(&self);
}

impl<T: Send + Sync> OnEnd for Shared<T> {
    fn runtime_ended(&self) {
        let changing = lock(&self.changing);
        let old = self.replace_entries(None);
        drop(changing);
        drop(old);
    }
}

/// A runtime, watched by one task on it for as long as any value belongs to it.
struct Runtime {
    id: Id,
    state: Arc<RuntimeState>,
    /// Ends the task when it is dropped.
    _task: oneshot::Sender<Infallible>,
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
        handle.spawn(async move {
            let _watch = watch;
            let _ = ended.await;
        });
        runtime
    }

    /// Whether this is the living runtime with this ID. tokio may use the ID of an ended one again.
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

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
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
        let values = PerRuntime::new();
        assert!(values.get(|| 0).is_none(), "outside a runtime");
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
        let (values, new) = (PerRuntime::new(), runtime());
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
        values.shared.entries.store(Arc::new(vec![Arc::new(stale)]));
        assert_eq!(*new.block_on(async { values.get(|| 2).unwrap() }), 2);
        assert_eq!(values.shared.entries.load().len(), 1);
    }

    #[test]
    fn one_task_watches_a_runtime_until_it_has_no_values() {
        runtime().block_on(async {
            let tasks = || Handle::current().metrics().num_alive_tasks();
            let (some, others) = (PerRuntime::new(), PerRuntime::new());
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
