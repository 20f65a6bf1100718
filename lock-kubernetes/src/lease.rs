//! The name and the content of a Lease.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use lock_core::Holder;
use lock_core::backend::LockKey;
use lock_record::kit::{hashed_name, is_hashed_name};
use lock_record::{Draft, ForeignWrite, Stamp, Stored};
use serde_json::{Value, json};

/// The label of each Lease that has a record.
pub(crate) const LABEL: &str = "fencelock";
const RECORD: &str = "fencelock-record";
/// The annotation with the spec that belongs to the record. client-go keeps our annotations when it
/// takes a Lease over, so only a different `renewTime` shows that it has written. A manifest that
/// is applied again changes other fields, and must not release the lock.
const SPEC: &str = "fencelock-spec";

/// Whether `text` is a valid DNS label, ignoring its length.
pub(crate) fn is_dns_label(text: &str) -> bool {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    !text.is_empty() && text.trim_matches('-') == text && text.bytes().all(is_allowed)
}

/// A key that is a valid name is used unchanged, so that other libraries use the same Lease.
pub(crate) fn name_of(key: &LockKey) -> String {
    let text = key.as_str();
    if text.len() <= 253 && text.split('.').all(is_dns_label) && !is_hashed_name(text) {
        return text.to_owned();
    }
    hashed_name(key)
}

/// A Lease without a spec.
pub(crate) fn empty(metadata: &Value) -> Value {
    json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata})
}

/// The value at `path`, or null.
pub(crate) fn at<'a>(value: &'a Value, path: &str) -> &'a Value {
    value.pointer(path).unwrap_or(&Value::Null)
}

pub(crate) fn stamp(time: &Value) -> Option<Stamp> {
    let time = humantime::parse_rfc3339(time.as_str()?).ok()?;
    Some(Stamp {
        since_epoch: Duration::from_secs(time.duration_since(UNIX_EPOCH).ok()?.as_secs()),
        resolution: Duration::from_secs(1),
    })
}

/// The record in `lease`. Its version is the whole Lease: a write must keep what others have added,
/// and without the `uid` it would create a deleted Lease again.
pub(crate) fn to_stored(lease: Value) -> Stored<Arc<Value>> {
    let annotation = |name| at(&lease, "/metadata/annotations").get(name)?.as_str();
    let ours = annotation(SPEC).and_then(|text| serde_json::from_str::<Value>(text).ok());
    let is_foreign = ours.is_none_or(|ours| at(&ours, "/1") != at(&lease, "/spec/renewTime"));
    let foreign = is_foreign.then(|| {
        let holder = at(&lease, "/spec/holderIdentity").as_str();
        let seconds = at(&lease, "/spec/leaseDurationSeconds").as_u64();
        let version = at(&lease, "/metadata/resourceVersion").as_str();
        ForeignWrite {
            holder: holder.filter(|it| !it.is_empty()).map(str::to_owned),
            ttl: Duration::from_secs(seconds.unwrap_or_default()),
            id: version.unwrap_or_default().to_owned(),
        }
    });
    let (text, written) = (
        annotation(RECORD).map(str::to_owned),
        written(&lease, is_foreign),
    );
    Stored::new(text, Arc::new(lease), written).with_foreign(foreign)
}

/// When the server wrote `lease`. `None` if its managed fields were cleared.
fn written(lease: &Value, is_foreign: bool) -> Option<Stamp> {
    let managers = at(lease, "/metadata/managedFields").as_array()?;
    // Adding a label must not reset the age of our entry.
    let has_written =
        |it: &&Value| is_foreign || at(it, "/fieldsV1/f:spec/f:renewTime").is_object();
    let stamps = managers
        .iter()
        .filter(has_written)
        .filter_map(|it| stamp(at(it, "/time")));
    let by_server = stamps.max_by_key(|stamp| stamp.since_epoch)?;
    // Old servers do not update their timestamp when only values change. A later time is always
    // safe.
    let by_writer = stamp(at(lease, "/spec/renewTime"));
    let later = by_writer.filter(|it| it.since_epoch > by_server.since_epoch);
    Some(later.unwrap_or(by_server))
}

fn summary(lease: &Value) -> String {
    let fields = ["holderIdentity", "renewTime", "leaseDurationSeconds"];
    let values = fields.map(|field| at(lease, "/spec").get(field));
    json!(values).to_string()
}

/// Puts `draft` into `lease`, which is an object. `now` is the wall clock's time since 1970.
pub(crate) fn fill(lease: &mut Value, draft: Draft<'_>, now: Duration) {
    let now = UNIX_EPOCH.checked_add(now).unwrap_or(UNIX_EPOCH);
    let now = humantime::format_rfc3339_micros(now).to_string();
    let identity = draft.holder.map(identity).unwrap_or_default();
    if !identity.is_empty() && *at(lease, "/spec/holderIdentity") != identity {
        let before = at(lease, "/spec/leaseTransitions").as_i64();
        let count = before.and_then(|count| i32::try_from(count.checked_add(1)?).ok());
        set(lease, &["spec", "leaseTransitions"], count.unwrap_or(0));
        set(lease, &["spec", "acquireTime"], now.as_str());
    }
    let remaining = draft.holder.and_then(|holder| holder.remaining);
    let seconds = remaining.unwrap_or_default().as_millis().div_ceil(1000);
    // One second more, because client-go does not see a second renewal within the same second.
    let seconds = i32::try_from(seconds.saturating_add(1)).unwrap_or(i32::MAX);
    set(lease, &["spec", "leaseDurationSeconds"], seconds);
    set(lease, &["spec", "holderIdentity"], identity);
    set(lease, &["spec", "renewTime"], now);
    let summary = summary(lease);
    set(lease, &["metadata", "annotations", SPEC], summary);
    set(lease, &["metadata", "annotations", RECORD], draft.text);
    set(lease, &["metadata", "labels", LABEL], "lock");
    // With null, the server keeps its own list.
    set(lease, &["metadata", "managedFields"], Value::Null);
}

/// The token makes the identity differ from that of each candidate of another library, which would
/// otherwise mistake our Lease for its own.
fn identity(holder: &Holder) -> String {
    let label = holder.label.as_deref().unwrap_or("fencelock");
    let token = holder.fencing.map(|token| token.to_string());
    format!("{label}_{}", token.unwrap_or_default())
}

fn set(mut target: &mut Value, path: &[&str], value: impl Into<Value>) {
    for name in path {
        if !target.is_object() {
            *target = json!({});
        }
        let Value::Object(fields) = target else {
            return;
        };
        target = fields.entry(*name).or_insert(Value::Null);
    }
    *target = value.into();
}
