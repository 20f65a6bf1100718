//! Finds time zones.
//!
//! jiff reads a zone's file again every few minutes, which fails while the process has no free file
//! descriptor. A job must then neither end nor change to UTC, so the last zone found stays in use.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::sync::Mutex;

use jiff::tz::TimeZone;

use crate::runtime::mutex::lock;
use crate::types::error::LockError;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    /// The system's time zone, for this value of the `TZ` environment variable.
    System(Option<OsString>),
    Database(String),
}

/// The zone of the variable `TZ`, or else of `/etc/localtime`.
pub(super) fn of_system() -> Result<TimeZone, LockError> {
    let variable = std::env::var_os("TZ");
    let name = variable
        .as_ref()
        .map(|it| it.to_string_lossy().into_owned());
    match (
        or_last(Source::System(variable), TimeZone::try_system().ok()),
        name,
    ) {
        (Some(zone), _) => Ok(zone),
        (None, Some(name)) => find(&name),
        // Fall back to UTC, as the C library and therefore cron do.
        (None, None) => Ok(TimeZone::UTC),
    }
}

/// The zone that an option names. Unlike `TZ`, an option may not be an offset such as `UTC+8`.
pub(super) fn named(name: &str) -> Result<TimeZone, LockError> {
    if is_ambiguous_offset(name) {
        let advice = format!(
            "{name:?} is ambiguous, because + means west of Greenwich in POSIX, and east in \
             everyday use; write a name such as Asia/Shanghai"
        );
        return Err(LockError::invalid("time zone", advice));
    }
    find(name)
}

/// Parses `name` like a value of the `TZ` environment variable. UTC needs no time zone database.
fn find(name: &str) -> Result<TimeZone, LockError> {
    let file = name.trim_start_matches(':').to_ascii_lowercase();
    if matches!(&*file, "utc" | "etc/utc") {
        return Ok(TimeZone::UTC);
    }
    let found = TimeZone::get(&file).ok();
    let zone = or_last(Source::Database(file), found).or_else(|| TimeZone::posix(name).ok());
    zone.ok_or_else(|| {
        let advice = format!(
            "{name:?} is unknown; use a name such as Europe/Berlin or UTC, and install the \
             system's time zones (tzdata)"
        );
        LockError::invalid("time zone", advice)
    })
}

fn or_last(source: Source, found: Option<TimeZone>) -> Option<TimeZone> {
    static LAST: Mutex<BTreeMap<Source, TimeZone>> = Mutex::new(BTreeMap::new());
    let Some(zone) = found else {
        return lock(&LAST).get(&source).cloned();
    };
    lock(&LAST).insert(source, zone.clone());
    Some(zone)
}

/// Whether `name` is like `UTC+8` or `GMT-5`. `Etc/GMT+8` is a name in the time zone database.
fn is_ambiguous_offset(name: &str) -> bool {
    let name = name.to_ascii_uppercase().replace("GMT", "UTC");
    let offset = name.strip_prefix("UTC");
    let offset = offset.and_then(|offset| offset.strip_prefix(['+', '-']));
    offset.is_some_and(|offset| offset.contains(|digit| ('1'..='9').contains(&digit)))
}
