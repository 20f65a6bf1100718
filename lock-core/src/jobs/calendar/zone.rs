//! Finds time zones.
//!
//! jiff reads a zone's file again every few minutes, which fails while the process has no free file
//! descriptor. A job must then neither end nor change to UTC, so the last zone found stays in use.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::sync::{Mutex, Once};

use jiff::tz::TimeZone;

use crate::runtime::mutex::lock;
use crate::telemetry;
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
    name.iter().for_each(|name| warn(name));
    match (
        or_last(Source::System(variable), TimeZone::try_system().ok()),
        name,
    ) {
        (Some(zone), _) => Ok(zone),
        (None, Some(name)) => named(&name),
        // Fall back to UTC, as the C library and therefore cron do.
        (None, None) => Ok(TimeZone::UTC),
    }
}

/// Parses `name` like a value of the `TZ` environment variable. UTC needs no time zone database.
pub(super) fn named(name: &str) -> Result<TimeZone, LockError> {
    let file = name.trim_start_matches(':').to_ascii_lowercase();
    if matches!(&*file, "utc" | "etc/utc") {
        return Ok(TimeZone::UTC);
    }
    warn(name);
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

/// The warning for a name such as `UTC+8` or `Etc/GMT+8`.
pub(super) fn warning(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_uppercase().replace("GMT", "UTC");
    let name = name.trim_start_matches(':').trim_start_matches("ETC/");
    let offset = name.strip_prefix("UTC")?.strip_prefix(['+', '-'])?;
    let advice = "+ means west of Greenwich and - east, as in POSIX: \
                  write a name such as Asia/Shanghai";
    offset
        .contains(|digit| ('1'..='9').contains(&digit))
        .then_some(advice)
}

/// Warns once per process, because a job looks up its zone again every few seconds.
fn warn(name: &str) {
    static WARNED: Once = Once::new();
    if let Some(advice) = warning(name) {
        WARNED.call_once(|| telemetry::jobs::misleading_zone(name, advice));
    }
}
