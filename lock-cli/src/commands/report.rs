//! The full state of one lock, as `status --all` prints it.

use std::time::{Duration, UNIX_EPOCH};

use fencelock::backend::kit::Quoted;
use fencelock::backend::{HolderDetails, LockDetails, UNLIMITED, WaiterDetails};
use fencelock::{BackendError, FencingToken, Holder, LockKey, Store};
use serde_json::{Value, json};

use crate::commands::pause::{Pause, free, with_pause};
use crate::duration::for_people;

/// The year 10000, which RFC 3339 cannot express.
const END_OF_DATES: Duration = Duration::from_secs(253_402_300_800);

/// A snapshot of one lock.
pub(crate) struct Report {
    pub(crate) key: LockKey,
    /// The oldest holder comes first.
    pub(crate) details: LockDetails,
    pub(crate) has_tokens: bool,
    /// The recovery pause, if the caller has read it.
    pub(crate) pause: Option<Pause>,
    /// This machine's time since 1970. The store reports only durations.
    now: Duration,
}

impl Report {
    pub(crate) async fn read(store: &Store, key: LockKey) -> Result<Self, BackendError> {
        let mut details = store.details(&key).await?;
        details.holders.sort_by_cached_key(|one| {
            let age = one.age.map(|age| age.time);
            (std::cmp::Reverse(age), one.holder.label.clone())
        });
        Ok(Self {
            key,
            details,
            has_tokens: store.backend().capabilities().fencing,
            pause: None,
            now: UNIX_EPOCH.elapsed().unwrap_or_default(),
        })
    }

    pub(crate) fn is_held(&self) -> bool {
        !self.details.holders.is_empty()
    }

    /// The number of waiters, if the store knows it.
    pub(crate) fn waiter_count(&self) -> Option<usize> {
        let waiters = self.details.waiters.as_ref()?;
        Some(total(waiters.len(), self.details.more_waiters))
    }

    /// The human-readable report. Scripts may rely on its first word: `free` or `held`.
    pub(crate) fn lines(&self) -> Vec<String> {
        let LockDetails {
            holders,
            more_holders,
            ..
        } = &self.details;
        let mut lines = vec![match total(holders.len(), *more_holders) {
            0 => free(self.pause),
            1 => "held by 1 holder".to_owned(),
            count => format!("held by {count} holders"),
        }];
        lines.extend(holders.iter().flat_map(|one| self.holder_lines(one)));
        if *more_holders > 0 {
            lines.push(format!(
                "and {more_holders} more holders, which the store does not list"
            ));
        }
        lines.push(match self.waiter_count() {
            None => "waiters: unknown".to_owned(),
            Some(count) => format!("waiters: {count} in the store's queue"),
        });
        let waiters = self.details.waiters.iter().flatten();
        lines.extend(waiters.zip(1..).map(waiter_line));
        lines
    }

    fn holder_lines(&self, one: &HolderDetails) -> Vec<String> {
        let holder = &one.holder;
        let mut lines = vec![format!(
            "holder {}{}",
            name(holder),
            mode_in_words(one.at_most)
        )];
        if holder.blocker().is_some() {
            return lines;
        }
        let since = match (one.age, self.since(one)) {
            (Some(age), Some(date)) if age.is_exact => {
                format!("{date}, {} ago", for_people(age.time))
            }
            (Some(age), Some(date)) => {
                format!("{date} or later, at most {} ago", for_people(age.time))
            }
            _ => "unknown".to_owned(),
        };
        let expires = match (holder.remaining, self.expires(holder)) {
            (Some(time), Some(date)) => format!("{date}, in {}, unless renewed", for_people(time)),
            _ => "never".to_owned(),
        };
        let token = match holder.fencing {
            Some(token) => token.to_string(),
            None if self.has_tokens => {
                "unknown: perhaps the holder has another --prefix".to_owned()
            }
            None => "none: the store has no fencing tokens".to_owned(),
        };
        let fields = [("since", since), ("expires", expires), ("token", token)];
        lines.extend(fields.map(|(field, value)| format!("  {field:<8} {value}")));
        lines
    }

    /// The object of `status --json`, with more fields. An unknown value is null.
    pub(crate) fn json(&self) -> Value {
        let holder = |one: &HolderDetails| {
            json!({
                "label": one.holder.label,
                "mode": one.at_most.map(mode),
                "at_most": one.at_most.filter(|limit| *limit != UNLIMITED),
                "since": self.since(one),
                "since_is_exact": one.age.map(|age| age.is_exact),
                "held_for_ms": milliseconds(one.age.map(|age| age.time)),
                "expires": self.expires(&one.holder),
                "remaining_ms": milliseconds(one.holder.remaining),
                "fencing_token": one.holder.fencing.map(FencingToken::get),
            })
        };
        let waiter = |one: &WaiterDetails| {
            json!({
                "mode": one.at_most.map(mode),
                "at_most": one.at_most.filter(|limit| *limit != UNLIMITED),
                "waited_ms": milliseconds(one.waited),
            })
        };
        let details = &self.details;
        let waiters = details.waiters.as_ref();
        let waiters = waiters.map(|all| all.iter().map(waiter).collect::<Value>());
        let mut json = as_json(&self.key, details.holder().as_ref());
        if let Some(fields) = json.as_object_mut() {
            let added = [
                ("holders", details.holders.iter().map(holder).collect()),
                ("waiters", waiters.into()),
                ("waiter_count", self.waiter_count().into()),
            ];
            fields.extend(added.map(|(name, value)| (name.to_owned(), value)));
        }
        with_pause(json, self.pause)
    }

    fn since(&self, one: &HolderDetails) -> Option<String> {
        date(self.now.checked_sub(one.age?.time)?)
    }

    fn expires(&self, holder: &Holder) -> Option<String> {
        date(self.now.checked_add(holder.remaining?)?)
    }
}

/// The state of a lock as a JSON object. A free lock has no label, remaining time and token. The
/// fields `others` and `blocker` are omitted unless they apply.
pub(crate) fn as_json(key: &LockKey, holder: Option<&Holder>) -> Value {
    let remaining = holder.and_then(|holder| holder.remaining);
    let mut json = json!({
        "key": key.as_str(),
        "prefix": key.prefix(),
        "held": holder.is_some(),
        "label": holder.and_then(|holder| holder.label.as_ref()),
        "remaining_ms": remaining.and_then(|time| u64::try_from(time.as_millis()).ok()),
        "fencing_token": holder.and_then(|holder| holder.fencing).map(FencingToken::get),
    });
    let others = holder.map_or(0, |holder| holder.others);
    if let Some(fields) = json.as_object_mut().filter(|_| others > 0) {
        fields.insert("others".to_owned(), others.into());
    }
    let blocker = holder.and_then(Holder::blocker);
    if let (Some(fields), Some(blocker)) = (json.as_object_mut(), blocker) {
        fields.insert("blocker".to_owned(), blocker.into());
    }
    json
}

/// The label in quotes, or a placeholder if there is none.
pub(crate) fn name(holder: &Holder) -> String {
    match (&holder.label, holder.blocker()) {
        (Some(label), _) => Quoted(label).to_string(),
        (None, Some(blocker)) => format!("({blocker})"),
        (None, None) => "(no label)".to_owned(),
    }
}

fn waiter_line((waiter, number): (&WaiterDetails, u32)) -> String {
    let time = waiter
        .waited
        .map(|time| format!(" for {}", for_people(time)));
    let (time, mode) = (time.unwrap_or_default(), mode_in_words(waiter.at_most));
    format!("  {number}. waiting{time}{mode}")
}

const fn mode(at_most: u32) -> &'static str {
    match at_most {
        1 => "exclusive",
        UNLIMITED => "shared",
        _ => "semaphore",
    }
}

fn mode_in_words(at_most: Option<u32>) -> String {
    match at_most {
        None => String::new(),
        Some(limit @ (1 | UNLIMITED)) => format!(", {}", mode(limit)),
        Some(limit) => format!(", as one of at most {limit}"),
    }
}

fn total(listed: usize, more: u32) -> usize {
    listed.saturating_add(usize::try_from(more).unwrap_or(usize::MAX))
}

pub(super) fn milliseconds(time: Option<Duration>) -> Option<u64> {
    u64::try_from(time?.as_millis()).ok()
}

/// The date and the time in UTC.
pub(super) fn date(since_1970: Duration) -> Option<String> {
    let time = UNIX_EPOCH.checked_add(since_1970);
    let time = time.filter(|_| since_1970 < END_OF_DATES)?;
    Some(humantime::format_rfc3339_seconds(time).to_string())
}

#[cfg(test)]
mod tests {
    use fencelock::backend::Age;

    use super::*;

    #[test]
    fn a_report_says_what_is_known_and_what_is_not() {
        let seconds = Duration::from_secs;
        let known = Holder::new()
            .with_label(Some("e1".to_owned()))
            .with_remaining(Some(seconds(30)))
            .with_fencing(Some(FencingToken::new(7)));
        let endless = Holder::new().with_remaining(Some(END_OF_DATES));
        let holders = vec![
            HolderDetails::new(known.clone(), Some(Age::exactly(seconds(65))), Some(3)),
            HolderDetails::new(known, Some(Age::at_most(seconds(60))), Some(UNLIMITED)),
            HolderDetails::new(endless, None, None),
        ];
        let waiters = [Some(seconds(5)), None].map(|time| WaiterDetails::new(time, Some(1)));
        let mut report = Report {
            key: LockKey::new("k").unwrap(),
            details: LockDetails::new(holders, Some(waiters.into())),
            has_tokens: true,
            pause: None,
            now: seconds(3600),
        };
        report.details.more_holders = 2;
        let expected = r#"held by 5 holders
holder "e1", as one of at most 3
  since    1970-01-01T00:58:55Z, 1m 5s ago
  expires  1970-01-01T01:00:30Z, in 30s, unless renewed
  token    7
holder "e1", shared
  since    1970-01-01T00:59:00Z or later, at most 1m ago
  expires  1970-01-01T01:00:30Z, in 30s, unless renewed
  token    7
holder (no label)
  since    unknown
  expires  never
  token    unknown: perhaps the holder has another --prefix
and 2 more holders, which the store does not list
waiters: 2 in the store's queue
  1. waiting for 5s, exclusive
  2. waiting, exclusive"#;
        assert_eq!(report.lines().join("\n"), expected);
    }
}
