//! The enforcer releases the locks of a `fencelock run` that was killed, once its command is gone.
//!
//! For that, `run` sends the enforcer one line of JSON: its arguments, a password that was read
//! from a pipe, and the owners of its locks. The line goes through the enforcer's standard input,
//! because other users can read a process's arguments.

use std::env;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::time::Duration;

use clap::Parser as _;
use fencelock::{LockKey, Owner};
use tokio::time::{sleep, timeout};
use tracing::level_filters::LevelFilter;

use crate::failure::Failure;
use crate::log::{self, print_error};
use crate::options::args::{Arguments, Task};
use crate::options::run_args::Run;
use crate::store::password::{Credentials, PasswordFile};
use crate::store::{self, Connecting, Store};

/// The timeout for releasing all locks, and the delay before a retry.
const TIME_LIMIT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(250);

/// The arguments, the piped credentials, and the owner of each of the [`keys`].
type Message = (Vec<Vec<u8>>, Option<Credentials>, Vec<Option<String>>);

/// The keys that `run` holds while its command runs. A job's note comes before its lock.
fn keys(run: &Run) -> Vec<LockKey> {
    let keys = run.keys.iter();
    let keys = keys.flat_map(|name| LockKey::with_prefix(&run.store.prefix, name));
    let keys = keys.flat_map(|key| [fencelock::__cli::running_key(&key), Some(key)]);
    keys.flatten().collect()
}

/// The message for the locks that this process holds now.
pub(crate) fn message(run: &Run, store: &Store) -> String {
    let arguments = env::args_os().take_while(|argument| argument != "--");
    let owner = |key| Some(store.backend.owner_of(key)?.expose().to_owned());
    let message: Message = (
        arguments.map(OsString::into_vec).collect(),
        PasswordFile::opened().and_then(|file| file.piped.clone()),
        keys(run).iter().map(owner).collect(),
    );
    serde_json::to_string(&message).unwrap_or_default()
}

/// Releases the entries of `message`, unless the command may have used up a period: another machine
/// would then rerun the job immediately. `outlived_run` is true if the command is known to have
/// exited after `run`.
pub(crate) fn release(message: &str, outlived_run: bool) {
    let Some((run, entries)) = parse(message).filter(|(run, _)| !is_due(run, outlived_run)) else {
        return;
    };
    // `run` has already printed the warnings about this store.
    log::install(LevelFilter::OFF);
    let released = crate::block_on(async {
        let released = timeout(TIME_LIMIT, release_all(&run, &entries)).await;
        released.map_err(|_| Failure::new(crate::exit::UNAVAILABLE, "the store did not respond"))?
    });
    if let Err(failure) = released {
        print_error(&format_args!(
            "cannot release the lock of a killed fencelock process, so the lock stays busy until \
             it expires: {failure}"
        ));
    }
}

fn parse(message: &str) -> Option<(Run, Vec<(LockKey, Owner)>)> {
    let (arguments, piped, owners): Message = serde_json::from_str(message).ok()?;
    let arguments = arguments.into_iter().map(OsString::from_vec);
    let arguments = arguments.chain(["--".into(), "command".into()]);
    let run = match Arguments::try_parse_from(arguments).ok()?.task {
        Task::Run(run) => run,
        Task::Lead(lead) => lead.into(),
        _ => return None,
    };
    if let Some(path) = run.store.password_file() {
        PasswordFile { path, piped }.install();
    }
    let entries = keys(&run).into_iter().zip(owners);
    let entries = entries.filter_map(|(key, owner)| Some((key, Owner::from_exposed(owner?))));
    Some((run, entries.collect()))
}

/// Whether the command may have used up a period that is not recorded.
fn is_due(run: &Run, outlived_run: bool) -> bool {
    // A command that outlives `run` gets SIGTERM. After that, it can only succeed with
    // `--signal-command-only`.
    let may_have_succeeded = !outlived_run || run.hold.signal_command_only;
    match (run.once_per, run.interval()) {
        (Some(_), _) => may_have_succeeded && !run.any_result,
        (None, Some(_)) => may_have_succeeded || run.any_result,
        (None, None) => false,
    }
}

async fn release_all(run: &Run, entries: &[(LockKey, Owner)]) -> Result<(), Failure> {
    let backend = store::open(&run.store, Connecting::ToRelease)
        .await?
        .backend();
    for (key, owner) in entries {
        while backend.release(key, owner).await.is_err() {
            sleep(PAUSE).await;
        }
    }
    backend.idle().await;
    Ok(())
}
