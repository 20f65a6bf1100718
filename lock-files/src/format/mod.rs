//! The text of a file: format 1. `vectors/` has examples.
//!
//! A lock's file is read and written under an exclusive `flock`. If the file was deleted while the
//! client waited for the `flock`, the client opens it again.
//!
//! ```text
//! fencelock 1 CLOCK_ID CLOCK WALL LATEST_END LAST_TOKEN BODY_LENGTH BODY_CHECKSUM CHECKSUM
//! key FIRST_TOKEN KEY
//! holder END AT_MOST GRANTED OWNER
//! waiter END AT_MOST PLACE
//! watcher 0 PLACE
//! ```
//!
//! | Field | Content |
//! |---|---|
//! | numbers | 16 hex digits in the first line, and decimal in the body. Times are in nanoseconds |
//! | texts | spaces, `%`, control characters and bytes outside ASCII are written `%XX` |
//! | `CLOCK_ID` | the checksum of the boot's id, or 0 if `CLOCK` is the wall clock |
//! | `CLOCK`, `WALL` | the clock of the boot at this write, and the time since 1970 |
//! | `END`, `LATEST_END` | the expiry time of this line, and of the entry that lasts longest, on that clock |
//! | `FIRST_TOKEN`, `LAST_TOKEN` | the fencing tokens of the newest grant, or 0 |
//! | checksums | FNV-1a with 64 bits: of the body, and of the first line up to `CHECKSUM` |
//! | `AT_MOST` | the maximum number of holders that this holder allows, including itself |
//! | `GRANTED` | the time of the grant since 1970. For information only |
//! | `PLACE` | `TIME.CLIENT.NUMBER` in hex. Waiters are served in the order of these texts. |
//!
//! A wake-up is a line with a `PLACE` in the client's pipe. A *watcher* is a subscriber that is not
//! in the queue. Each release wakes all watchers.
//!
//! Bytes after the body are ignored. A file of spaces or zeros is empty.
//!
//! Format 1 allows further fields at the end of a `holder` line, and lines `KIND END ..` of other
//! kinds. A client that writes the file keeps the fields that it does not know. It also keeps a
//! line of an unknown kind until the line's `END`, and does not delete the file before that time.

mod header;
#[cfg(test)]
mod tests;

use std::fmt::{Display, Write as _};
use std::time::Duration;

use lock_core::backend::{Owner, Place};
use lock_core::fencing::{FencingRange, FencingToken};
use lock_record::rules::{Entry, LockState, Remaining, Waiter, stranger};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

use crate::clock::{Reading, nanos};
use header::Header;

/// The bytes that are escaped in a field, besides those that are not ASCII.
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');

/// The label of the holder that represents all entries of a damaged file.
const DAMAGED: &str = "unknown, the lock's file is damaged";

/// The parsed content of a file at one instant.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Content {
    /// `None` if the file is empty or damaged.
    pub(crate) key: Option<String>,
    /// An entry's notes are the extra fields that a later version has added to its line.
    pub(crate) state: LockState<String>,
    /// The subscribers without a place in the queue.
    pub(crate) watchers: Vec<Place>,
    pub(crate) other_lines: Vec<OtherLine>,
    /// Whether the file was written before a reboot, or on another clock.
    pub(crate) is_from_other_clock: bool,
}

/// A line that a later version has added. It is kept until it expires.
#[derive(Debug, PartialEq)]
pub(crate) struct OtherLine {
    kind: String,
    remaining: Duration,
    fields: String,
}

impl Content {
    /// The error describes a file that is not a lock file.
    pub(crate) fn parse(bytes: &[u8], now: &Reading) -> Result<Self, &'static str> {
        // A file that was extended but never written contains spaces, or zeros after a power
        // failure.
        if bytes.iter().all(|byte| matches!(byte, b' ' | 0)) {
            return Ok(Self::default());
        }
        let (header, body) = Header::parse(bytes)?;
        let whole = body.and_then(|body| Self::from_body(&header, body, now));
        let mut content = whole.unwrap_or_else(|| Self::damaged(&header, now));
        let state = content.state;
        content.state = LockState::new(state.tokens, state.entries, state.waiters);
        content.other_lines.retain(|line| !line.remaining.is_zero());
        content.is_from_other_clock = !header.is_on_clock_of(now);
        Ok(content)
    }

    /// An unknown holder has the lock until all entries of the lost body have expired.
    fn damaged(header: &Header, now: &Reading) -> Self {
        let remaining = Remaining::exactly(header.time_until(header.latest_end, now));
        let entry = Entry::new(stranger(DAMAGED), 1, remaining, now.wall(), String::new());
        let mut content = Self::default();
        content.state.entries.push(entry);
        content.state.tokens = tokens(header.last_token, header.last_token);
        content
    }

    fn from_body(header: &Header, body: &str, now: &Reading) -> Option<Self> {
        let mut content = Self::default();
        for line in body.lines() {
            let mut fields = Fields(line);
            let (kind, number) = (fields.raw(), fields.number()?);
            let remaining = header.time_until(number, now);
            match kind {
                "key" => {
                    content.state.tokens = tokens(number, header.last_token);
                    content.key = Some(fields.text()?);
                }
                "holder" => {
                    let (at_most, granted) = (fields.number()?, fields.number()?);
                    content.state.entries.push(Entry::new(
                        Owner::from_exposed(fields.text()?),
                        at_most,
                        Remaining::exactly(remaining),
                        Duration::from_nanos(granted),
                        fields.0.to_owned(),
                    ));
                }
                "waiter" => content.state.waiters.push(Waiter {
                    at_most: fields.number()?,
                    place: Place::new(fields.text()?),
                    remaining,
                }),
                "watcher" => content.watchers.push(Place::new(fields.text()?)),
                _ => content.other_lines.push(OtherLine {
                    kind: kind.to_owned(),
                    remaining,
                    fields: fields.0.to_owned(),
                }),
            }
        }
        Some(content)
    }

    pub(crate) fn to_text(&self, key: &str, now: &Reading) -> String {
        let end = |remaining| now.clock.saturating_add(nanos(remaining));
        let (entries, tokens) = (&self.state.entries, self.state.tokens);
        let first_token = tokens.map_or(0, |tokens| tokens.first().get());
        let mut body = String::with_capacity(256);
        let _ = writeln!(body, "key {first_token} {}", escaped(key));
        for entry in entries {
            let (end, at_most) = (end(entry.remaining.most), entry.at_most);
            let (granted, owner) = (nanos(entry.granted), escaped(entry.owner.expose()));
            let _ = write!(body, "holder {end} {at_most} {granted} {owner}");
            end_line(&mut body, &entry.notes);
        }
        for waiter in &self.state.waiters {
            let (end, place) = (end(waiter.remaining), escaped(waiter.place.as_str()));
            let _ = writeln!(body, "waiter {end} {} {place}", waiter.at_most);
        }
        for place in &self.watchers {
            let _ = writeln!(body, "watcher 0 {}", escaped(place.as_str()));
        }
        for line in &self.other_lines {
            let _ = write!(body, "{} {}", line.kind, end(line.remaining));
            end_line(&mut body, &line.fields);
        }
        let longest = entries.iter().map(|entry| entry.remaining.most).max();
        let header = Header {
            clock_id: now.clock_id,
            clock: now.clock,
            wall: now.wall_after,
            latest_end: longest.map_or(0, end),
            last_token: tokens.map_or(0, |tokens| tokens.last().get()),
        };
        header.followed_by(&body)
    }
}

fn tokens(first: u64, last: u64) -> Option<FencingRange> {
    (last > 0).then(|| FencingRange::new(FencingToken::new(first), FencingToken::new(last)))
}

fn escaped(text: &str) -> impl Display {
    utf8_percent_encode(text, ESCAPED)
}

fn end_line(body: &mut String, further_fields: &str) {
    if !further_fields.is_empty() {
        body.push(' ');
        body.push_str(further_fields);
    }
    body.push('\n');
}

/// The fields of a line that were not read yet.
struct Fields<'a>(&'a str);

impl<'a> Fields<'a> {
    fn raw(&mut self) -> &'a str {
        let (field, rest) = self.0.split_once(' ').unwrap_or((self.0, ""));
        self.0 = rest;
        field
    }

    fn number<N: std::str::FromStr>(&mut self) -> Option<N> {
        self.raw().parse().ok()
    }

    fn text(&mut self) -> Option<String> {
        let text = percent_decode_str(self.raw()).decode_utf8();
        text.ok().map(String::from)
    }
}
