//! Warnings and suggestions for arguments that are probably mistakes.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, CommandFactory as _};

use crate::log;
use crate::options::args::Arguments;

/// Warns about a suspicious time zone or key. It does so even with `--busy-code 0`, because the job
/// would otherwise misbehave silently.
pub(crate) fn warn(matches: &ArgMatches) {
    let Some((_, task)) = matches.subcommand() else {
        return;
    };
    let values = |id: &'static str| {
        let values = task.try_get_raw(id).ok().flatten().into_iter().flatten();
        values.map(|value| value.to_string_lossy())
    };
    let variables = ["CRON_TZ", "TZ"].into_iter().flat_map(std::env::var);
    let mut zones = values("time_zone").chain(variables.map(Into::into));
    if let Some(zone) = values("once_per")
        .next()
        .and(zones.find(|zone| !zone.is_empty()))
        && let Some(advice) = fencelock::Period::__zone_warning(&zone)
    {
        log::say(&format_args!("warning: in the time zone {zone}, {advice}"));
    }
    for key in ["prefix", "key", "keys"].into_iter().flat_map(values) {
        if key.ends_with(['\r', '\n']) || key.starts_with('\u{feff}') {
            log::say(&format_args!(
                "warning: {key:?} has a trailing newline or a byte order mark, so it names a \
                 different lock than the same text without that character"
            ));
        }
    }
}

/// Suggests the right option if the user has swapped its letters. clap has no suggestion for short
/// names, such as `--kye`.
pub(crate) fn with_suggestion(mut error: clap::Error) -> clap::Error {
    let sorted = |name: &str| {
        let mut letters: Vec<_> = name.trim_start_matches('-').chars().collect();
        letters.sort_unstable();
        letters
    };
    let command = Arguments::command();
    let task = std::env::args_os().find_map(|word| command.find_subcommand(word));
    if let (Some(task), Some(ContextValue::String(typed))) =
        (task, error.get(ContextKind::InvalidArg))
        && error.kind() == ErrorKind::UnknownArgument
    {
        let mut options = task.get_arguments().filter_map(clap::Arg::get_long);
        if let Some(option) = options.find(|option| sorted(option) == sorted(typed)) {
            error.insert(
                ContextKind::SuggestedArg,
                ContextValue::String(format!("--{option}")),
            );
        }
    }
    error
}

/// Prints a usage error, but hides an argument that looks like a URL. clap would echo that
/// argument, including its password.
pub(crate) fn print_without_secrets(error: &clap::Error) -> std::io::Result<()> {
    use std::io::Write as _;
    let secret = error.context().find_map(|(_, value)| match value {
        ContextValue::String(text)
            if text.contains("://")
                || text.contains(':') && text.contains('@')
                || text.contains("password") && text.contains('=') =>
        {
            Some(text)
        }
        _ => None,
    });
    match secret {
        Some(_) => writeln!(
            std::io::stderr(),
            "error: an unexpected argument looks like a URL: put --url before it"
        ),
        None => error.print(),
    }
}
