//! `--local`: locks in files, in a directory of the user.

use std::path::PathBuf;

use clap::ArgMatches;
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};

use crate::failure::Failure;
use crate::log::print_error;
use crate::options::store_args::StoreArgs;

/// Rejects `--local` together with `--url`. clap's own rule for conflicts would also count
/// `LOCK_URL`.
pub(crate) fn refuse_url(matches: &ArgMatches) -> Result<(), clap::Error> {
    let has_both = matches.subcommand().is_some_and(|(_, task)| {
        matches!(task.try_get_one("local"), Ok(Some(true)))
            && task.value_source("url") == Some(ValueSource::CommandLine)
    });
    if has_both {
        let message = "the argument '--local' cannot be used with '--url <URL>'\n";
        return Err(clap::Error::raw(ErrorKind::ArgumentConflict, message));
    }
    Ok(())
}

/// The URL of the directory.
pub(crate) fn url() -> Result<String, Failure> {
    let directory = directory()?;
    let path = directory.as_os_str().as_encoded_bytes();
    let path = percent_encode(path, NON_ALPHANUMERIC).to_string();
    Ok(format!("file://{}", path.replace("%2F", "/")))
}

/// Prints the directory of `--local`, because each user has a different one.
pub(crate) fn name_directory(args: &StoreArgs) -> Result<(), Failure> {
    if args.local {
        print_error(&format_args!("the locks are in {}", directory()?.display()));
    }
    Ok(())
}

/// Finds the directory, and creates it if it is missing. `HOME` and other variables are ignored,
/// because they differ between cron, sudo and a shell.
#[cfg(unix)]
fn directory() -> Result<PathBuf, Failure> {
    use std::os::unix::fs::DirBuilderExt as _;

    use nix::unistd::{Uid, User};

    let user = User::from_uid(Uid::effective()).ok().flatten();
    let home = user.map(|user| user.dir);
    let home = home.filter(|home| home.is_absolute() && home.is_dir());
    let home = home.ok_or_else(|| unusable("this user has no home directory"))?;
    let directory = home.join(".local/state/fencelock");
    let mut builder = std::fs::DirBuilder::new();
    let created = builder.recursive(true).mode(0o700).create(&directory);
    created.map_err(|why| unusable(&format!("cannot create {}: {why}", directory.display())))?;
    Ok(directory)
}

#[cfg(not(unix))]
fn directory() -> Result<PathBuf, Failure> {
    Err(unusable("this system has no password database"))
}

fn unusable(why: &str) -> Failure {
    Failure::usage(format!(
        "{why}: instead of --local, specify a directory with --url file:///directory"
    ))
}
