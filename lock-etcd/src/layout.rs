//! The keys of a lock in etcd. They are a stored format.
//!
//! As with `etcdctl lock`, each holder has one key in the directory `<folder><lock>/`. Our keys
//! there are `fencelock-<slot>`. etcd's Go client names each key after its lease ID in hex, and so
//! do our waiters in `<folder><lock>%queue/`. Their keys are outside the lock's directory,
//! because in this format a waiter's key in that directory blocks every client outside the queue.

use lock_core::backend::LockKey;

/// The prefix of the names of our keys.
pub(crate) const OURS: &str = "fencelock-";

/// The prefix of all keys of a backend. It is empty or ends with `/`.
#[derive(Debug, Clone)]
pub(crate) struct Folder(pub(crate) String);

impl Folder {
    /// The etcd key prefix of all locks that begin with `prefix`.
    pub(crate) fn beginning(&self, prefix: &str) -> String {
        // With a plain `/`, the keys of the lock `a/b` would be in the directory of the lock `a`.
        let (slash, rest) = prefix.split_at(usize::from(prefix.starts_with('/')));
        let rest = rest.replace('%', "%25").replace('/', "%2F");
        format!("{}{slash}{rest}", self.0)
    }

    pub(crate) fn directory(&self, lock: &LockKey) -> Directory {
        Directory {
            path: self.beginning(lock.as_str()) + "/",
            queue: None,
            reach: Reach::All,
        }
    }

    pub(crate) fn directory_and_queue(&self, lock: &LockKey) -> Directory {
        Directory {
            queue: Some(self.beginning(lock.as_str()) + "%queue/"),
            ..self.directory(lock)
        }
    }

    /// The lock that has `key` in its directory. `None` for helper keys too.
    pub(crate) fn lock_of(&self, key: &[u8]) -> Option<LockKey> {
        LockKey::new(self.name_of(key)?).ok()
    }

    /// The name of the directory that has `key`, as the text of a lock's key.
    pub(crate) fn name_of(&self, key: &[u8]) -> Option<String> {
        let (path, _) = str::from_utf8(key).ok()?.rsplit_once('/')?;
        let name = path.strip_prefix(&self.0)?;
        let name = name.replace("%2F", "/").replace("%25", "%");
        (self.beginning(&name) == path).then_some(name)
    }
}

/// The prefixes of one lock's keys, each with a `/` at its end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Directory {
    path: String,
    /// `None` for an operation that ignores the queue.
    queue: Option<String>,
    reach: Reach,
}

/// The part of the queue that a read returns. It always has all keys of the directory itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reach {
    All,
    /// The waiters that joined in this revision or earlier.
    Before(i64),
    /// The last two: a waiter that has just joined, and the one before it.
    Last,
    Keys(Vec<Vec<u8>>),
}

impl Directory {
    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.path.as_bytes()
    }

    pub(crate) const fn has_queue(&self) -> bool {
        self.queue.is_some()
    }

    pub(crate) fn with_reach(self, reach: Reach) -> Self {
        Self { reach, ..self }
    }

    /// The prefix of the queue, and the part of it to read.
    pub(crate) fn queue(&self) -> Option<(&[u8], &Reach)> {
        Some((self.queue.as_ref()?.as_bytes(), &self.reach))
    }

    /// The prefix of our holders' keys.
    pub(crate) fn ours(&self) -> Vec<u8> {
        format!("{}{OURS}", self.path).into()
    }

    /// The key of a waiter. A barrier is in the lock's directory, so that it also blocks clients
    /// that ignore the queue.
    pub(crate) fn waiter(&self, lease: i64, is_barrier: bool) -> Vec<u8> {
        let queue = self.queue.as_ref().filter(|_| !is_barrier);
        format!("{}{lease:x}", queue.unwrap_or(&self.path)).into()
    }

    /// All keys that a waiter with this lease can have.
    pub(crate) fn waiter_keys(&self, lease: i64) -> impl Iterator<Item = Vec<u8>> {
        let prefixes = self.queue.iter().chain([&self.path]);
        prefixes.map(move |it| format!("{it}{lease:x}").into())
    }

    /// The slot of an entry is less than its limit of holders. So an exclusive lock has slot 0.
    pub(crate) fn slot(&self, slot: u32) -> Vec<u8> {
        self.slot_text(slot).into()
    }

    pub(crate) fn slot_text(&self, slot: u32) -> String {
        format!("{}{OURS}{slot}", self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_of_a_lock_name_it() {
        let folder = Folder("/f/".into());
        for (lock, key) in [
            ("job", "/f/job/fencelock-0"),
            ("/a/b/", "/f//a%2Fb%2F/fencelock-0"),
            ("%2F ü", "/f/%252F ü/fencelock-0"),
        ] {
            let lock = LockKey::new(lock).unwrap();
            assert_eq!(folder.directory(&lock).slot(0), key.as_bytes());
            assert_eq!(folder.lock_of(key.as_bytes()), Some(lock));
        }
        for key in ["/f/a/b/1", "/f/a%/1", "/f/a%queue/1", "/f/1", "/g/a/1"] {
            assert_eq!(folder.lock_of(key.as_bytes()), None, "{key}");
        }
    }
}
