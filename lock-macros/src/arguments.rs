//! Parses the arguments of `#[locked(..)]`: the keys and the options.

use std::time::Duration;

use proc_macro2::Span;
use quote::ToTokens;
use syn::ext::IdentExt;
use syn::parse::{Parse, ParseStream};
use syn::{Error, Expr, Ident, LitBool, LitInt, LitStr, Path, Result, Token, parse_quote};

use crate::duration;
use crate::template::Template;

/// The limits of `lock-core`. A test checks that they are the same.
const TTL_BOUNDS: (Duration, Duration) = (Duration::from_millis(10), Duration::from_hours(24));

const OPTIONS: &str = "ttl, wait, renew, shared, permits, every, once_per, any_result, metric_label, on_busy, locks, guard or crate";

pub(crate) struct Arguments {
    /// One for each lock.
    pub(crate) templates: Vec<Template>,
    pub(crate) ttl: Option<Duration>,
    pub(crate) wait: Option<Duration>,
    pub(crate) renew: Option<bool>,
    /// Whether the lock is taken as a reader.
    pub(crate) shared: bool,
    /// How many calls may hold the lock at the same time.
    pub(crate) at_most: Option<u32>,
    /// How long the lock is kept, counted from the grant.
    pub(crate) every: Option<Duration>,
    /// The variant of `Per`, at the position of the option's value.
    pub(crate) once_per: Option<Ident>,
    /// Whether a call uses up its period even if it fails.
    pub(crate) any_result: bool,
    pub(crate) metric_label: Option<LitStr>,
    /// The position of `on_busy = "skip"`, if it is there.
    pub(crate) skip: Option<Span>,
    pub(crate) locks: Option<Expr>,
    /// The name of the guard in the body.
    pub(crate) guard: Option<Ident>,
    /// The path of the crate `fencelock`.
    pub(crate) krate: Path,
}

impl Parse for Arguments {
    fn parse(input: ParseStream<'_>) -> Result<Self> {
        let mut arguments = Self {
            templates: vec![key(input)?],
            ttl: None,
            wait: None,
            renew: None,
            shared: false,
            at_most: None,
            every: None,
            once_per: None,
            any_result: false,
            metric_label: None,
            skip: None,
            locks: None,
            guard: None,
            krate: parse_quote!(::fencelock),
        };
        let mut seen: Vec<Ident> = Vec::new();
        while !input.is_empty() {
            input.parse::<Token![,]>()?;
            if input.is_empty() {
                break;
            }
            if seen.is_empty() && input.peek(LitStr) {
                arguments.templates.push(key(input)?);
                continue;
            }
            let option = input.call(Ident::parse_any).map_err(|error| {
                Error::new(
                    error.span(),
                    format!("expected an option, such as `ttl = \"300s\"`: use {OPTIONS}"),
                )
            })?;
            if seen.contains(&option) {
                return Err(Error::new(
                    option.span(),
                    format!("`{option}` is given twice"),
                ));
            }
            arguments.option(&option, input)?;
            seen.push(option);
        }
        let limit = seen
            .iter()
            .find(|option| *option == "permits" || *option == "at_most" || *option == "every");
        if let Some(limit) = limit.filter(|_| arguments.shared) {
            return Err(Error::new(
                limit.span(),
                format!(
                    "`{limit}` contradicts `shared`: a shared lock lets any number of readers \
                     run together, so remove one of the two options"
                ),
            ));
        }
        arguments.check_once_per(&seen)?;
        Ok(arguments)
    }
}

impl Arguments {
    /// Whether the function needs a `Locks`, because a `LockProvider` has no sets, no jobs and no
    /// `keep_for`.
    pub(crate) fn needs_locks(&self) -> bool {
        self.templates.len() > 1 || self.every.is_some() || self.once_per.is_some()
    }

    /// Rejects options that conflict with `once_per`, or that require it when it is missing. `seen`
    /// has the names of the given options.
    fn check_once_per(&self, seen: &[Ident]) -> Result<()> {
        let find = |names: &[&str]| seen.iter().find(|it| names.iter().any(|name| *it == name));
        let Some(per) = &self.once_per else {
            let alone = |it: &Ident| Err(Error::new(it.span(), format!("`{it}` needs `once_per`")));
            return find(&["any_result"]).map_or(Ok(()), alone);
        };
        if let Some(other) = find(&["shared", "permits", "at_most", "every"]) {
            let message = format!("`{other}` contradicts `once_per`: remove one of them");
            return Err(Error::new(other.span(), message));
        }
        if self.templates.len() > 1 {
            let message = "`once_per` takes one key, which names the job: acquire any other locks \
                 in the function's body";
            return Err(Error::new(per.span(), message));
        }
        Ok(())
    }

    fn option(&mut self, option: &Ident, input: ParseStream<'_>) -> Result<()> {
        let name = option.to_string();
        match &*name {
            "guard" if !input.peek(Token![=]) => {
                self.guard = Some(option.clone());
                return Ok(());
            }
            "shared" | "any_result" if input.peek(Token![=]) => {
                return Err(Error::new(
                    option.span(),
                    format!("`{name}` takes no value"),
                ));
            }
            "any_result" => {
                self.any_result = true;
                return Ok(());
            }
            "shared" => {
                self.shared = true;
                return Ok(());
            }
            "ttl" | "wait" | "renew" | "permits" | "at_most" | "every" | "once_per" | "on_busy"
            | "locks" | "metric_label" | "guard" | "crate" => {}
            _ => {
                return Err(Error::new(
                    option.span(),
                    format!("unknown option `{name}`: use {OPTIONS}"),
                ));
            }
        }
        let has_equals = input.parse::<Option<Token![=]>>()?.is_some();
        if !has_equals || input.is_empty() || input.peek(Token![,]) {
            return Err(Error::new(
                option.span(),
                format!("`{name}` needs a value: `{name} = ..`"),
            ));
        }
        match &*name {
            "ttl" => self.ttl = Some(ttl(input)?),
            "wait" => self.wait = Some(wait(input)?),
            "once_per" => self.once_per = Some(per(input)?),
            "metric_label" => {
                self.metric_label = Some(literal(input, "`metric_label` must be a string")?)
            }
            "every" => self.every = Some(duration(input, "every = \"24h\"")?.0),
            "renew" => {
                const ADVICE: &str = "`renew` must be `true` or `false`, without quotation marks";
                let renew: LitBool = literal(input, ADVICE)?;
                self.renew = Some(renew.value);
            }
            "permits" | "at_most" if self.at_most.is_some() => {
                let message = "`permits` and `at_most` are the same option: remove one of them";
                return Err(Error::new(option.span(), message));
            }
            "permits" | "at_most" => {
                let advice =
                    format!("`{name}` must be a whole number above 0, without quotation marks");
                let number: LitInt = literal(input, &advice)?;
                let at_most = number.base10_parse::<u32>().ok();
                if at_most.unwrap_or_default() == 0 {
                    return Err(Error::new(number.span(), advice));
                }
                self.at_most = at_most;
            }
            "on_busy" => {
                const ADVICE: &str = "`on_busy` must be \"skip\" or \"error\"";
                let text: LitStr = literal(input, ADVICE)?;
                self.skip = match &*text.value() {
                    "skip" => Some(text.span()),
                    "error" => None,
                    _ => return Err(Error::new(text.span(), ADVICE)),
                };
            }
            "locks" => self.locks = Some(input.parse()?),
            "guard" => {
                let name = input.parse::<Ident>();
                let advice = |error: Error| {
                    Error::new(
                        error.span(),
                        "`guard` must be a new variable name, without quotation marks: `guard = held`",
                    )
                };
                self.guard = Some(name.map_err(advice)?);
            }
            _ => {
                let path = input.call(Path::parse_mod_style);
                let advice = |error: Error| {
                    Error::new(
                        error.span(),
                        "`crate` must be a path, without quotation marks",
                    )
                };
                self.krate = path.map_err(advice)?;
            }
        }
        Ok(())
    }
}

fn key(input: ParseStream<'_>) -> Result<Template> {
    const ADVICE: &str =
        "the first argument must be the key, a string literal: #[locked(\"order:{id}\")]";
    if input.is_empty() {
        return Err(Error::new(Span::call_site(), ADVICE));
    }
    Template::parse(&literal(input, ADVICE)?)
}

fn ttl(input: ParseStream<'_>) -> Result<Duration> {
    let (ttl, span) = duration(input, "ttl = \"300s\"")?;
    let (least, most) = TTL_BOUNDS;
    if ttl < least || ttl > most {
        return Err(Error::new(span, "the ttl must be 10ms to 24h"));
    }
    Ok(ttl)
}

fn wait(input: ParseStream<'_>) -> Result<Duration> {
    if input
        .fork()
        .parse::<LitStr>()
        .is_ok_and(|text| text.value() == "forever")
    {
        return input.parse::<LitStr>().map(|_| Duration::MAX);
    }
    Ok(duration(input, "wait = \"10s\"")?.0)
}

fn per(input: ParseStream<'_>) -> Result<Ident> {
    const ADVICE: &str = "`once_per` must be \"minute\", \"hour\", \"day\", \"week\", \"month\", \
         or a duration that divides an hour or a day evenly, such as \"15m\" or \"6h\": for any \
         other interval, use `every`";
    let text: LitStr = literal(input, ADVICE)?;
    let mut words = ["Minute", "Hour", "Day", "Week", "Month"].into_iter();
    let value = text.value().to_ascii_lowercase();
    let value = match &*value {
        "hourly" => "hour",
        "daily" => "day",
        "weekly" | "1w" => "week",
        "monthly" => "month",
        other => other,
    };
    let word = words.find(|it| it.eq_ignore_ascii_case(value));
    let length = crate::duration::parse(&text.value()).ok();
    let length = length.filter(|it| it.as_nanos().is_multiple_of(60_000_000_000));
    let variant = match (word, length.map(|it| it.as_secs() / 60)) {
        (Some(word), _) => word.to_owned(),
        (_, Some(1)) => "Minute".to_owned(),
        (_, Some(60)) => "Hour".to_owned(),
        (_, Some(1440)) => "Day".to_owned(),
        (_, Some(10_080)) => "Week".to_owned(),
        (_, Some(minutes)) if 60_u64.is_multiple_of(minutes) => format!("Minutes{minutes}"),
        (_, Some(minutes)) if minutes.is_multiple_of(60) && 1440_u64.is_multiple_of(minutes) => {
            format!("Hours{}", minutes / 60)
        }
        _ => return Err(Error::new(text.span(), ADVICE)),
    };
    Ok(Ident::new(&variant, text.span()))
}

fn duration(input: ParseStream<'_>, example: &str) -> Result<(Duration, Span)> {
    let text: LitStr = literal(
        input,
        &format!("write the duration as a string with a unit: {example}"),
    )?;
    match duration::parse(&text.value()) {
        Ok(duration) => Ok((duration, text.span())),
        Err(advice) => Err(Error::new(text.span(), advice)),
    }
}

/// Parses a literal of one type. If there is another expression, the error points to all of it.
fn literal<T: Parse>(input: ParseStream<'_>, advice: &str) -> Result<T> {
    let mut expression: Expr = input.parse()?;
    // Tokens that come from another macro are in an invisible group.
    while let Expr::Group(group) = expression {
        expression = *group.expr;
    }
    syn::parse2(expression.to_token_stream()).map_err(|_| Error::new_spanned(&expression, advice))
}
