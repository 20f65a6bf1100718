//! `fencelock completions` and `fencelock man`.

use std::io::{self, Write as _};
use std::path::Path;

use clap::{Command, CommandFactory as _};
use clap_complete::Shell;

use crate::failure::Failure;
use crate::options::args::Arguments;

pub(crate) fn completions(shell: Shell) -> Result<u8, Failure> {
    // Use a buffer, because `generate` panics if standard output is closed.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "fencelock", &mut script);
    printed(io::stdout().write_all(&script))
}

pub(crate) fn man(directory: Option<&Path>) -> Result<u8, Failure> {
    let command = Arguments::command().disable_help_subcommand(true);
    let command = for_man(command).mut_subcommands(|task| {
        // The default synopsis omits `--` and the values of options.
        let usage = task.clone().render_usage().to_string();
        let usage = usage.replacen("Usage:", "fencelock", 1);
        // Otherwise an option that `-h` hides would have no description on the page.
        let task = task.mut_args(|option| option.hide_short_help(false));
        for_man(task).override_usage(usage)
    });
    let Some(directory) = directory else {
        return printed(clap_mangen::Man::new(command).render(&mut io::stdout()));
    };
    let written = std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(command, directory));
    let action = format!("write the manual to {}", directory.display());
    written.map_err(|error| Failure::system(&action, &error))?;
    Ok(0)
}

/// Joins the lines of each paragraph, because `man` wraps them at its own width. Lines that are
/// indented further, or have columns, are not joined.
fn for_man(command: Command) -> Command {
    let Some(help) = command.get_after_long_help().map(ToString::to_string) else {
        return command;
    };
    let is_prose = |line: &str| {
        let text = line.trim_prefix("  ");
        !text.is_empty() && !text.starts_with(' ') && !text.contains("  ")
    };
    let (mut text, mut previous) = (String::new(), "");
    for line in help.lines() {
        if is_prose(previous) && is_prose(line) && !previous.ends_with(':') {
            text = format!("{} {}\n", text.trim_end(), line.trim_start());
        } else {
            text = format!("{text}{line}\n");
        }
        previous = line;
    }
    command.after_long_help(text)
}

/// Converts the result of a write to an exit code. A closed pipe, as with `head`, is not an error.
fn printed(result: io::Result<()>) -> Result<u8, Failure> {
    match result {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Failure::system("print", &error))
        }
        _ => Ok(0),
    }
}
