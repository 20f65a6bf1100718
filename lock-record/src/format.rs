//! The text of a record: format 1. `docs/formats.md` describes it, and `vectors/` has examples.

use std::time::Duration;

use lock_core::backend::{BackendError, BackendErrorKind, Owner};
use lock_core::fencing::{FencingRange, FencingToken};
use serde_json::{Map, Value};

const FORMAT: u64 = 1;

/// How many write IDs a record keeps.
pub(crate) const WRITES_KEPT: usize = 4;

/// The fields that this version does not know. It writes them back unchanged.
type OtherFields = Map<String, Value>;

#[derive(Clone, Default)]
pub(crate) struct Record {
    pub(crate) key: String,
    pub(crate) tokens: Option<FencingRange>,
    /// The IDs of the last writes, newest first.
    pub(crate) writes: Vec<String>,
    pub(crate) entries: Vec<StoredEntry>,
    pub(crate) other: OtherFields,
}

#[derive(Clone)]
pub(crate) struct StoredEntry {
    pub(crate) owner: Owner,
    pub(crate) at_most: u32,
    pub(crate) granted: Duration,
    pub(crate) notes: Notes,
}

/// The parts of an entry that the rules do not read.
#[derive(Clone, Default)]
pub(crate) struct Notes {
    /// Counted from the write with the id `write`.
    pub(crate) ttl: Duration,
    pub(crate) write: String,
    /// An upper bound of the store's clock at that write. With `None`, the record's timestamp
    /// applies.
    pub(crate) since: Option<Duration>,
    pub(crate) other: OtherFields,
}

impl Record {
    pub(crate) fn to_text(&self) -> String {
        let mut fields = self.other.clone();
        let mut set = |name: &str, value| fields.insert(name.to_owned(), value);
        set("fencelock", FORMAT.into());
        set("key", self.key.as_str().into());
        if let Some(tokens) = self.tokens {
            set("tokens", [tokens.first().get(), tokens.last().get()].into());
        }
        set("writes", self.writes.as_slice().into());
        let entries = self.entries.iter().map(StoredEntry::to_value);
        set("holders", entries.collect());
        Value::Object(fields).to_string()
    }

    /// Errors never quote any part of `text`.
    pub(crate) fn parse(text: &str) -> Result<Self, BackendError> {
        let mut fields: OtherFields = serde_json::from_str(text).unwrap_or_default();
        match fields.remove("fencelock").as_ref().and_then(Value::as_u64) {
            Some(FORMAT) => Self::from_fields(fields).ok_or_else(|| conflict("a damaged record")),
            Some(format) => Err(conflict(format!(
                "a record of format {format}, which this version of fencelock cannot read"
            ))),
            None => Err(conflict("a record of another program")),
        }
    }

    fn from_fields(mut fields: OtherFields) -> Option<Self> {
        let tokens = match fields.remove("tokens") {
            Some(tokens) => Some(token_range(tokens)?),
            None => None,
        };
        let entries: Vec<OtherFields> = serde_json::from_value(fields.remove("holders")?).ok()?;
        let entries = entries.into_iter().map(StoredEntry::from_fields);
        Some(Self {
            key: text(fields.remove("key")?)?,
            tokens,
            writes: serde_json::from_value(fields.remove("writes")?).ok()?,
            entries: entries.collect::<Option<_>>()?,
            other: fields,
        })
    }
}

impl StoredEntry {
    fn to_value(&self) -> Value {
        let mut fields = self.notes.other.clone();
        let mut set = |name: &str, value| fields.insert(name.to_owned(), value);
        set("owner", self.owner.expose().into());
        if self.at_most != 1 {
            set("at_most", self.at_most.into());
        }
        set("granted_ms", millis_rounded_up(self.granted).into());
        set("ttl_ms", millis_rounded_up(self.notes.ttl).into());
        set("write", self.notes.write.as_str().into());
        if let Some(since) = self.notes.since {
            set("since_ms", millis_rounded_up(since).into());
        }
        Value::Object(fields)
    }

    fn from_fields(mut fields: OtherFields) -> Option<Self> {
        let limit = |limit: Value| u32::try_from(limit.as_u64()?).ok();
        Some(Self {
            owner: Owner::from_exposed(text(fields.remove("owner")?)?),
            at_most: fields.remove("at_most").map_or(Some(1), limit)?,
            granted: millis(fields.remove("granted_ms")?)?,
            notes: Notes {
                ttl: millis(fields.remove("ttl_ms")?)?,
                write: text(fields.remove("write")?)?,
                since: match fields.remove("since_ms") {
                    Some(since) => Some(millis(since)?),
                    None => None,
                },
                other: fields,
            },
        })
    }
}

pub(crate) fn conflict(what: impl Into<String>) -> BackendError {
    BackendError::new(BackendErrorKind::Conflict, what)
}

pub(crate) fn millis_rounded_up(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

fn token_range(value: Value) -> Option<FencingRange> {
    let [first, last]: [u64; 2] = serde_json::from_value(value).ok()?;
    let tokens = FencingRange::new(FencingToken::new(first), FencingToken::new(last));
    (first <= last).then_some(tokens)
}

fn text(value: Value) -> Option<String> {
    serde_json::from_value(value).ok()
}

fn millis(value: Value) -> Option<Duration> {
    value.as_u64().map(Duration::from_millis)
}
