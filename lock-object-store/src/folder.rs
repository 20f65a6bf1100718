//! Reads, writes and lists the objects of one folder, and checks the server.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, try_join};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use lock_core::backend::{BackendError, BackendErrorKind, LockKey};
use lock_record::kit::{REQUESTS_AT_ONCE, hashed_name, is_hashed_name};
use lock_record::{Stamp, Stored, WriteOutcome};
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, Error, ObjectMeta, ObjectStore, ObjectStoreExt as _, PutMode,
    PutOptions, PutPayload, PutResult, UpdateVersion,
};
use tokio::sync::Semaphore;

use crate::copies::Copies;
use crate::error::{Effect, failed, is_reset, is_throttled, is_write_protected};

/// Clients spread their probes over this many objects, because GCS allows one write a second to
/// each.
const PROBES: u8 = 64;

/// The name of a probe that is only written with a version. A correct server rejects that write, so
/// the object does not exist.
const MISSING: &str = "_missing";

/// A larger object is not a record, and is not downloaded.
const MAX_RECORD_BYTES: u64 = 4 << 20;

/// How often [`Folder::send`] retries a write that object_store has given up.
const MAX_RETRIES: u8 = 3;

pub(crate) struct Folder {
    store: Arc<dyn ObjectStore>,
    path: Path,
    /// The folder's location, for error messages.
    pub(crate) place: String,
    /// The server accepts a write with a version for an object that does not exist.
    pub(crate) swaps_missing: bool,
    /// The attributes of each write.
    attributes: Attributes,
    turns: Semaphore,
}

impl Folder {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, path: Path, place: String) -> Self {
        // By default, GCS serves a publicly readable object from a cache for an hour. Other stores
        // may reject attributes. Only its name identifies a store that the application provides.
        let mut attributes = Attributes::new();
        if store.to_string().contains("GoogleCloudStorage") {
            attributes.insert(Attribute::CacheControl, "no-store".into());
        }
        Self {
            store,
            path,
            place,
            swaps_missing: false,
            attributes,
            turns: Semaphore::new(REQUESTS_AT_ONCE),
        }
    }

    /// Tries three writes that the server must reject, and one that it must accept. Returns the
    /// value for `swaps_missing`.
    pub(crate) async fn check(&self) -> Result<bool, BackendError> {
        let missing = self.path.clone().join(MISSING);
        // A version that is well-formed on all three clouds, and that no object has.
        let wrong = PutMode::Update(UpdateVersion {
            e_tag: Some("\"0x8D0000000000000\"".to_owned()),
            version: Some("1".to_owned()),
        });
        let on_existing = self.check_existing(wrong.clone());
        // If the server creates the object, it stays, so all later clients detect the problem too.
        let on_missing = async {
            self.put_probe(&missing, wrong.clone()).await?;
            self.exists(&missing).await
        };
        let (on_existing, swaps_missing) = join(on_existing, on_missing).await;
        on_existing.and(swaps_missing)
    }

    /// Checks the preconditions of writes to an object that exists.
    async fn check_existing(&self, wrong: PutMode) -> Result<(), BackendError> {
        let probe = self.any_probe();
        let created = self.put_probe(&probe, PutMode::Create).await?;
        let create_again = async {
            Ok(match created {
                Some(version) => (version, self.put_probe(&probe, PutMode::Create).await?),
                // The server has just rejected such a write.
                None => (self.probe_version(&probe).await?, None),
            })
        };
        let ((version, recreated), swapped) =
            try_join(create_again, self.put_probe(&probe, wrong)).await?;
        if recreated.is_some() || swapped.is_some() {
            let why =
                "the server ignores the conditions of writes, so its locks would not be exclusive";
            let kind = BackendErrorKind::Unsupported;
            return Err(BackendError::new(kind, format!("{}: {why}", self.place)));
        }
        // The valid write comes last. GCS and R2 throttle an object for a second after each change,
        // which would delay the other writes again.
        self.change(&probe, version).await
    }

    async fn exists(&self, path: &Path) -> Result<bool, BackendError> {
        Ok(self.version(path).await?.is_some())
    }

    async fn version(&self, path: &Path) -> Result<Option<UpdateVersion>, BackendError> {
        match self.store.head(path).await {
            Ok(ObjectMeta { e_tag, version, .. }) => Ok(Some(UpdateVersion { e_tag, version })),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.not_applied(&error)),
        }
    }

    pub(crate) fn path_of(&self, key: &LockKey) -> Path {
        self.path.clone().join(hashed_name(key))
    }

    pub(crate) async fn read(
        &self,
        path: &Path,
    ) -> Result<Option<Stored<UpdateVersion>>, BackendError> {
        let _turn = self.turns.acquire().await;
        let object = match self.store.get(path).await {
            Err(Error::NotFound { .. }) => return Ok(None),
            object => object.map_err(|error| self.not_applied(&error))?,
        };
        let (e_tag, version) = (object.meta.e_tag.clone(), object.meta.version.clone());
        let (written, mut text) = (stamp(&object.meta), String::new());
        if object.meta.size <= MAX_RECORD_BYTES {
            let bytes = object.bytes().await;
            let bytes = bytes.map_err(|error| self.not_applied(&error))?;
            text = String::from_utf8_lossy(&bytes).into_owned();
        }
        let version = UpdateVersion { e_tag, version };
        Ok(Some(Stored::new(Some(text), version, written)))
    }

    pub(crate) async fn write(
        &self,
        path: &Path,
        expected: Option<UpdateVersion>,
        text: String,
    ) -> Result<WriteOutcome<UpdateVersion>, BackendError> {
        let _turn = self.turns.acquire().await;
        if self.swaps_missing && expected.is_some() && !self.exists(path).await? {
            return Ok(WriteOutcome::Rejected);
        }
        let mode = expected.map_or(PutMode::Create, PutMode::Update);
        self.put(path, text, mode, Effect::Write).await
    }

    /// object_store does not expose the server's time, so this reads the timestamp of a new write.
    pub(crate) async fn now(&self) -> Result<Option<Stamp>, BackendError> {
        let path = self.any_probe();
        let options = PutMode::Overwrite.into();
        let (response, _) = self.send(&path, random_text(), options, Effect::None).await;
        match response {
            Ok(_) => {}
            // A bucket policy can require a condition on each write.
            Err(Error::PermissionDenied { .. }) => {
                self.change(&path, self.create_if_missing(&path).await?)
                    .await?;
            }
            Err(error) => return Err(self.not_applied(&error)),
        }
        let probe = self.store.head(&path).await;
        Ok(stamp(&probe.map_err(|error| self.not_applied(&error))?))
    }

    pub(crate) async fn list(&self) -> Result<Vec<Stored<UpdateVersion>>, BackendError> {
        let mut paths = self.paths().await?;
        paths.retain(|path| path.filename().is_some_and(is_hashed_name));
        let reads = stream::iter(paths).map(|path| async move { self.read(&path).await });
        let records: Vec<_> = reads.buffered(REQUESTS_AT_ONCE).try_collect().await?;
        Ok(records.into_iter().flatten().collect())
    }

    pub(crate) async fn paths(&self) -> Result<Vec<Path>, BackendError> {
        let listed = self.store.list_with_delimiter(Some(&self.path)).await;
        let objects = listed.map_err(|error| self.not_applied(&error))?.objects;
        Ok(objects.into_iter().map(|it| it.location).collect())
    }

    fn any_probe(&self) -> Path {
        self.path
            .clone()
            .join(format!("_probe-{}", fastrand::u8(..PROBES)))
    }

    /// The write comes first, because the response to a `HEAD` has no body that explains a
    /// rejection.
    async fn create_if_missing(&self, probe: &Path) -> Result<UpdateVersion, BackendError> {
        match self.put_probe(probe, PutMode::Create).await? {
            Some(version) => Ok(version),
            None => self.probe_version(probe).await,
        }
    }

    async fn probe_version(&self, probe: &Path) -> Result<UpdateVersion, BackendError> {
        self.version(probe).await?.ok_or_else(|| {
            BackendError::transient(format!(
                "{}: the server reports that a test object exists, but then does not find it",
                self.place
            ))
        })
    }

    /// Returns when `version` is replaced, by this client or by another one.
    async fn change(&self, probe: &Path, version: UpdateVersion) -> Result<(), BackendError> {
        // A server may reject a write because of a concurrent one.
        for _ in 0..3 {
            let mode = PutMode::Update(version.clone());
            if self.put_probe(probe, mode).await?.is_some()
                || self
                    .version(probe)
                    .await?
                    .is_none_or(|now| now.e_tag != version.e_tag)
            {
                return Ok(());
            }
        }
        let why = "the server rejects a conditional write whose condition holds, so locks on this \
                   server could never be released";
        Err(BackendError::new(
            BackendErrorKind::Unsupported,
            format!("{}: {why}", self.place),
        ))
    }

    /// `None` if the precondition fails.
    async fn put_probe(
        &self,
        probe: &Path,
        mode: PutMode,
    ) -> Result<Option<UpdateVersion>, BackendError> {
        let outcome = self.put(probe, random_text(), mode, Effect::None).await?;
        Ok(outcome.into_version())
    }

    async fn put(
        &self,
        path: &Path,
        text: String,
        mode: PutMode,
        effect: Effect,
    ) -> Result<WriteOutcome<UpdateVersion>, BackendError> {
        let is_swap = matches!(mode, PutMode::Update(_));
        let copies = Copies::default();
        let mut options = PutOptions::from(mode);
        options.extensions.insert(copies.clone());
        let (response, is_retried) = self.send(path, text, options, effect).await;
        let rejection = if copies.is_single() {
            WriteOutcome::Rejected
        } else {
            WriteOutcome::InDoubt
        };
        match response {
            Ok(written) => Ok(WriteOutcome::Applied(written.into())),
            Err(error @ (Error::AlreadyExists { .. } | Error::Precondition { .. }))
                if !is_write_protected(&error) =>
            {
                Ok(rejection)
            }
            Err(Error::NotFound { .. }) if is_swap => Ok(rejection),
            Err(error) => Err(failed(&self.place, &error, effect, is_retried)),
        }
    }

    /// Sends a write, and also returns whether it has retried it. It retries in two cases:
    ///
    /// - MinIO resets a connection after it has rejected a write, and the next write may already be
    ///   in flight. lock-record tolerates duplicate copies.
    /// - Clients that choose the same probe keep it throttled for a second each.
    async fn send(
        &self,
        path: &Path,
        text: String,
        mut options: PutOptions,
        effect: Effect,
    ) -> (Result<PutResult, Error>, bool) {
        options.attributes = self.attributes.clone();
        let payload = PutPayload::from(text);
        let is_probe = effect == Effect::None;
        let may_retry = |error: &Error| is_reset(error) || (is_probe && is_throttled(error));
        let mut retries = 0..MAX_RETRIES;
        loop {
            let put = self.store.put_opts(path, payload.clone(), options.clone());
            match put.await {
                Err(error) if may_retry(&error) && retries.next().is_some() => {}
                response => return (response, retries.start > 0),
            }
        }
    }

    fn not_applied(&self, error: &Error) -> BackendError {
        failed(&self.place, error, Effect::None, false)
    }
}

fn random_text() -> String {
    format!("{:016x}", fastrand::u64(..))
}

/// object_store reports 1970 for a server that sends no `Last-Modified`.
fn stamp(object: &ObjectMeta) -> Option<Stamp> {
    let seconds = u64::try_from(object.last_modified.timestamp()).ok()?;
    (seconds > 0).then_some(Stamp {
        since_epoch: Duration::from_secs(seconds),
        resolution: Duration::from_secs(1),
    })
}
