//! Errors and suggestions for arguments that are probably mistakes.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory as _};

use crate::log;
use crate::options::args::Arguments;

/// Rejects a key or a prefix with an invisible character that a file has probably added. The
/// subcommands that acquire no lock only warn, because an operator must be able to reach any key.
pub(crate) fn check_keys(matches: &ArgMatches) -> Result<(), clap::Error> {
    let Some((name, task)) = matches.subcommand() else {
        return Ok(());
    };
    let values = |id: &'static str| {
        let values = task.try_get_raw(id).ok().flatten().into_iter().flatten();
        values.map(|value| value.to_string_lossy())
    };
    for key in ["prefix", "key", "keys"].into_iter().flat_map(values) {
        if key.ends_with(['\r', '\n']) || key.starts_with('\u{feff}') {
            let problem = format!(
                "{key:?} has a trailing newline or a byte order mark, so it names a different \
                 lock than the same text without that character"
            );
            if matches!(name, "run" | "lead") {
                let message = format!("{problem}: remove the character\n");
                return Err(clap::Error::raw(ErrorKind::InvalidValue, message));
            }
            log::say(&format_args!("warning: {problem}"));
        }
    }
    Ok(())
}

/// Where the prefix comes from, if the subcommand has one.
pub(crate) fn prefix_source(matches: &ArgMatches) -> Option<ValueSource> {
    let (_, task) = matches.subcommand()?;
    let has_prefix = matches!(task.try_contains_id("prefix"), Ok(true));
    has_prefix.then(|| task.value_source("prefix"))?
}

/// Warns if `LOCK_PREFIX` is set for a subcommand that has not read it. Its lock would not exclude
/// the locks that the other subcommands show.
pub(crate) fn warn_of_ignored_prefix() {
    if std::env::var_os("LOCK_PREFIX").is_some_and(|prefix| !prefix.is_empty()) {
        log::say(&"warning: run and lead ignore LOCK_PREFIX: add --prefix, which can be \"\"");
    }
}

/// Suggests the right option if the user has swapped its letters. clap has no suggestion for short
/// names, such as `--kye`. Also replaces clap's tip for the option `-c` of flock(1).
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
        if matches!(task.get_name(), "run" | "lead") && matches!(&**typed, "-c" | "--command") {
            let tip = "for a shell command, use `-- sh -c 'COMMAND'`";
            error.remove(ContextKind::SuggestedArg);
            error.insert(
                ContextKind::Suggested,
                ContextValue::StyledStrs(vec![tip.into()]),
            );
            return error;
        }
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
