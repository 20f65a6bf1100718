//! Writes a hold as one line of JSON, and reads such lines.

use serde_json::{Value, from_value, json};

use super::{End, Hold, LimitedHold};

/// A [`Value`] would sort the members, so only their values go through serde_json.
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
    let mut object: Value = serde_json::from_str(line).ok()?;
    let mut member = |name: &str| object.get_mut(name).map(Value::take);
    let hold = Hold {
        key: from_value(member("key")?).ok()?,
        who: from_value(member("who")?).ok()?,
        called: member("called")?.as_u64()?,
        granted: member("granted")?.as_u64()?,
        valid_until: member("valid_until")?.as_u64()?,
        ended: from_value(member("ended")?).ok()?,
        end: match member("end")?.as_str()? {
            "open" => End::Open,
            "released" => End::Released,
            "lost" => End::Lost,
            _ => return None,
        },
        token: from_value(member("token")?).ok()?,
    };
    let at_most = member("at_most").map_or(Ok(1), from_value).ok()?;
    Some(LimitedHold { hold, at_most })
}
