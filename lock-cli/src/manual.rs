//! `fencelock completions` and `fencelock man`.

use std::io::{self, Write as _};
use std::path::Path;

use clap::CommandFactory as _;
use clap_complete::Shell;

use crate::args::Arguments;
use crate::failure::Failure;

pub(crate) fn completions(shell: Shell) -> Result<u8, Failure> {
    // Not into standard output, because `generate` panics if that is closed.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "fencelock", &mut script);
    printed(io::stdout().write_all(&script))
}

pub(crate) fn man(directory: Option<&Path>) -> Result<u8, Failure> {
    let command = Arguments::command().disable_help_subcommand(true);
    let Some(directory) = directory else {
        return printed(clap_mangen::Man::new(command).render(&mut io::stdout()));
    };
    let written = std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(command, directory));
    let action = format!("write the manual to {}", directory.display());
    written.map_err(|error| Failure::system(&action, &error))?;
    Ok(0)
}

/// A reader that has had enough, such as `head`, is no error.
fn printed(result: io::Result<()>) -> Result<u8, Failure> {
    match result {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Failure::system("print", &error))
        }
        _ => Ok(0),
    }
}
