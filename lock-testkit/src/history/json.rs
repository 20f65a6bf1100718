//! Writes a hold as one line of JSON, and reads such lines.

use serde_json::{Value, json};

use super::{End, Hold, LimitedHold};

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
    // A `Value` would sort the members by name.
    format!(
        "{{\"key\":{},\"who\":{},\"called\":{},\"granted\":{},\"valid_until\":{},\"ended\":{},\
         \"end\":\"{end}\",\"token\":{}{at_most}}}\n",
        json!(hold.key),
        json!(hold.who),
        hold.called,
        hold.granted,
        hold.valid_until,
        json!(hold.ended),
        json!(hold.token)
    )
}

pub(super) fn parse(line: &str) -> Option<LimitedHold> {
    let line: Value = serde_json::from_str(line).ok()?;
    let text = |name: &str| line.get(name)?.as_str();
    let number = |name: &str| line.get(name)?.as_u64();
    let option = |name: &str| match line.get(name)? {
        Value::Null => Some(None),
        number => number.as_u64().map(Some),
    };
    let hold = Hold {
        key: text("key")?.to_owned(),
        who: text("who")?.to_owned(),
        called: number("called")?,
        granted: number("granted")?,
        valid_until: number("valid_until")?,
        ended: option("ended")?,
        end: match text("end")? {
            "open" => End::Open,
            "released" => End::Released,
            "lost" => End::Lost,
            _ => return None,
        },
        token: option("token")?,
    };
    let at_most = match line.get("at_most") {
        None => 1,
        Some(number) => number.as_u64()?.try_into().ok()?,
    };
    Some(LimitedHold { hold, at_most })
}
