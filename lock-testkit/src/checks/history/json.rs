//! Writes a hold as one line of JSON, and reads such lines.
//!
//! serde_json would break the tests of this crate's users, because its `PartialEq` for numbers
//! makes this assertion ambiguous. MongoDB's driver links it anyway.
//!
//! ```
//! use lock_testkit as _;
//!
//! # #[cfg(not(feature = "mongodb"))]
//! assert_eq!(Vec::<u64>::new(), []);
//! ```

use miniserde::{Deserialize, json};

use super::{End, Hold, LimitedHold};

#[derive(Deserialize)]
struct Line {
    key: String,
    who: String,
    called: u64,
    granted: u64,
    valid_until: u64,
    ended: Option<u64>,
    end: String,
    token: Option<u64>,
    at_most: Option<u32>,
}

/// A derived `Serialize` could not leave out `at_most`, which most lines lack.
pub(super) fn line(LimitedHold { hold, at_most }: &LimitedHold) -> String {
    let end = match hold.end {
        End::Open => "open",
        End::Released => "released",
        End::Lost => "lost",
    };
    let at_most = match at_most {
        1 => String::new(),
        _ => format!(",\"at_most\":{at_most}"),
    };
    format!(
        "{{\"key\":{},\"who\":{},\"called\":{},\"granted\":{},\"valid_until\":{},\"ended\":{},\
         \"end\":\"{end}\",\"token\":{}{at_most}}}\n",
        json::to_string(&hold.key),
        json::to_string(&hold.who),
        hold.called,
        hold.granted,
        hold.valid_until,
        json::to_string(&hold.ended),
        json::to_string(&hold.token)
    )
}

pub(super) fn parse(line: &str) -> Option<LimitedHold> {
    let line: Line = json::from_str(line).ok()?;
    let hold = Hold {
        key: line.key,
        who: line.who,
        called: line.called,
        granted: line.granted,
        valid_until: line.valid_until,
        ended: line.ended,
        end: match line.end.as_str() {
            "open" => End::Open,
            "released" => End::Released,
            "lost" => End::Lost,
            _ => return None,
        },
        token: line.token,
    };
    let at_most = line.at_most.unwrap_or(1);
    Some(LimitedHold { hold, at_most })
}
