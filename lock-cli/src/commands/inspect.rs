//! The subcommands `status`, `list` and `candidates`.

use std::io::{self, Write as _};

use fencelock::backend::kit::Quoted;
use fencelock::{BackendError, BackendErrorKind, Holder, LockError, LockKey};
use serde_json::{Value, json};

use crate::commands::job::Job;
use crate::commands::pause::{Pause, free, with_pause};
use crate::commands::prefix::{find_token, name_key, options, other_splits};
use crate::commands::report::{Report, as_json};
use crate::commands::table;
use crate::failure::Failure;
use crate::log::print_error;
use crate::options::args::{Candidates, List, Status};
use crate::options::store_args::StoreArgs;
use crate::store::local;
use crate::store::{Connecting, Store, expect_one, only_member, open};

/// How many locks `list` prints at most.
pub(super) const MAX_LISTED: usize = 10_000;

/// Prints the state of the lock.
pub(crate) async fn status(status: &Status) -> Result<u8, Failure> {
    if status.all {
        return status_of_all(status).await;
    }
    let lock = &status.lock;
    let store = Store::connect(&lock.store).await?;
    local::name_directory(&lock.store)?;
    let key = LockKey::with_prefix(&lock.store.prefix, &lock.key)?;
    let state = LockState::read(&store, &key).await?;
    print_line(&if status.json {
        state.json().to_string()
    } else {
        state.line()
    })?;
    if status.is_for_people() {
        name_key(&key, state.holder.is_some());
    }
    Ok(state.holder.map_or(0, |_| status.busy_code))
}

/// What `status` and `watch` print.
pub(super) struct LockState {
    /// With the prefix that the holder seems to use.
    pub(super) key: LockKey,
    pub(super) holder: Option<Holder>,
    /// It is read only for a lock without a holder.
    pub(super) pause: Option<Pause>,
}

impl LockState {
    pub(super) async fn read(store: &Store, key: &LockKey) -> Result<Self, LockError> {
        let holder = store.locks.lock(key.name()).status().await?;
        let (key, holder) = match find_token(&*store.servers.backend(), key, holder.as_ref()).await
        {
            Some((split, holder)) => (split, Some(holder)),
            None => (key.clone(), holder),
        };
        let pause = match holder {
            Some(_) => None,
            None => Pause::read(&store.servers, key.prefix(), Some(key.name())).await,
        };
        Ok(Self { key, holder, pause })
    }

    /// Scripts may rely on the first word: `free` or `held`.
    pub(super) fn line(&self) -> String {
        match &self.holder {
            Some(holder) => describe(Some(holder)),
            None => free(self.pause),
        }
    }

    pub(super) fn json(&self) -> Value {
        with_pause(as_json(&self.key, self.holder.as_ref()), self.pause)
    }
}

/// Prints all holders and waiters of the lock.
async fn status_of_all(status: &Status) -> Result<u8, Failure> {
    let args = &status.lock.store;
    let key = LockKey::with_prefix(&args.prefix, &status.lock.key)?;
    let store = open(args, Connecting::ReadOnly).await?;
    local::name_directory(args)?;
    let mut report = read_report(&store, &key)
        .await
        .map_err(|error| match error.kind() {
            // A conflict error only describes the stored value, so add the context.
            BackendErrorKind::Conflict => Failure::usage(format!(
                "the key {key} holds {error}, which is not a lock: check --key and --prefix"
            )),
            _ => error.into(),
        })?;
    if !report.is_held() {
        report.pause = Pause::read(&store, key.prefix(), Some(key.name())).await;
    }
    let key = &report.key;
    let job = Job::read(&store.locks().with_prefix(key.prefix()).lock(key.name())).await;
    print_lines(&if status.json {
        format!("{}\n", job.add_to(report.json()))
    } else {
        [report.lines(), job.lines()].concat().join("\n") + "\n"
    })?;
    if status.is_for_people() {
        name_key(key, report.is_held() || job.is_known());
    }
    job.suggest_prefix(&store.locks(), key).await;
    Ok(if report.is_held() {
        status.busy_code
    } else {
        0
    })
}

/// Reads the lock with the prefix that its holder seems to use.
async fn read_report(store: &fencelock::Store, key: &LockKey) -> Result<Report, BackendError> {
    let report = Report::read(store, key.clone()).await?;
    let holder = report.details.holders.first().map(|entry| &entry.holder);
    match find_token(&*store.backend(), key, holder).await {
        Some((split, _)) => Report::read(store, split).await,
        None => Ok(report),
    }
}

/// Prints the candidates of an election, one on each line.
pub(crate) async fn candidates(args: &Candidates) -> Result<u8, Failure> {
    let store = Store::connect(&args.lock.store).await?;
    local::name_directory(&args.lock.store)?;
    let election = store.locks.election(&args.lock.key);
    let labels = election.candidates().await?;
    let leader = election.leader().await?.map(|leader| leader.label);
    let leads = |label: &String| leader.iter().flatten().any(|leader| leader == label);
    let lines = labels.iter().map(|label| match leads(label) {
        leads if args.json => format!("{}\n", json!({"label": label, "leads": leads})),
        true => format!("{}  leader\n", Quoted(label)),
        false => format!("{}  standby\n", Quoted(label)),
    });
    print_lines(&lines.collect::<String>())?;
    match &leader {
        Some(Some(label)) if !labels.contains(label) => {
            print_error(&format_args!(
                "the leader {} is missing from this list of candidates",
                Quoted(label)
            ));
        }
        Some(None) => print_error(
            &"the election has a leader, but this list of candidates omits \
             it because it has no label",
        ),
        _ => {}
    }
    if labels.is_empty() {
        let key = LockKey::with_prefix(&args.lock.store.prefix, &args.lock.key)?;
        explain_empty_list(&store, &key).await;
    }
    Ok(0)
}

async fn explain_empty_list(store: &Store, key: &LockKey) {
    for split in other_splits(key) {
        let locks = store.locks.clone().with_prefix(split.prefix());
        let labels = locks.election(split.name()).candidates().await;
        if labels.is_ok_and(|labels| !labels.is_empty()) {
            return print_error(&format_args!(
                "the election {key} has another prefix: use {}",
                options(&split)
            ));
        }
    }
    print_error(&format_args!(
        "no candidate is listed for {key}: to list a candidate, start it with `fencelock lead \
         --listed`"
    ));
}

/// Prints the locks that are held, one on each line.
pub(crate) async fn list(list: &List) -> Result<u8, Failure> {
    if !list.table {
        expect_one(&list.store)?;
    }
    let store = open(&list.store, Connecting::ReadOnly).await?;
    local::name_directory(&list.store)?;
    let prefix = &list.store.prefix;
    let (text, count) = if list.table {
        list_as_table(&store, prefix).await?
    } else {
        list_as_lines(&store, list).await?
    };
    if !print_lines(&text)? {
        return Ok(0);
    }
    if let Some(pause) = Pause::read(&store, prefix, None).await {
        print_error(&format_args!(
            "the store may have lost locks whose holders are still running: {pause}"
        ));
    }
    if list.store.prefix.is_empty() && is_redis(&list.store) {
        print_error(
            &"without --prefix, this list omits locks that have no fencing counter, such as most \
             locks of a quorum",
        );
    }
    if count > MAX_LISTED {
        print_error(&format_args!(
            "there are more than {MAX_LISTED} locks: use a longer --prefix to see the others"
        ));
    }
    Ok(0)
}

/// Whether one of the URLs names Redis or Valkey.
fn is_redis(store: &StoreArgs) -> bool {
    const SCHEMES: [&str; 6] = ["redis", "valkey", "fred+", "sentinel:", "unix:", "socket:"];
    let mut urls = store.url.iter().flat_map(|urls| urls.split_whitespace());
    !store.local && urls.any(|url| SCHEMES.iter().any(|scheme| url.starts_with(scheme)))
}

/// Returns the output and the number of locks found.
async fn list_as_lines(store: &fencelock::Store, list: &List) -> Result<(String, usize), Failure> {
    let store = only_member(store)?;
    let prefix = &list.store.prefix;
    let locks = store.list(prefix, MAX_LISTED.saturating_add(1)).await?;
    let lines = locks.iter().take(MAX_LISTED).map(|(key, holder)| {
        if list.json {
            format!("{}\n", as_json(key, Some(holder)))
        } else {
            format!("{key}  {}\n", describe(Some(holder)))
        }
    });
    Ok((lines.collect(), locks.len()))
}

/// Returns the output and the number of locks found.
async fn list_as_table(store: &fencelock::Store, prefix: &str) -> Result<(String, usize), Failure> {
    let mut keys = table::keys(store, prefix, MAX_LISTED.saturating_add(1)).await?;
    let count = keys.len();
    keys.truncate(MAX_LISTED);
    Ok((table::table(store, &keys).await?, count))
}

/// The state of a lock in one line. Scripts may rely on its first word: `free` or `held`.
pub(crate) fn describe(holder: Option<&Holder>) -> String {
    let Some(holder) = holder else {
        return "free".into();
    };
    let end = match holder.remaining {
        Some(_) => "",
        None if holder.blocker().is_some() => "",
        None => ", without an end",
    };
    let token = match holder.fencing {
        Some(token) => format!(", fencing token {token} at most"),
        None => String::new(),
    };
    format!("{holder}{end}{token}")
}

pub(crate) fn print_line(line: &str) -> Result<(), Failure> {
    print(&format!("{line}\n")).map_err(|error| cannot_print(&error))
}

/// Prints `text`. Returns `false` if the reader has closed the pipe, as `head` does.
pub(super) fn print_lines(text: &str) -> Result<bool, Failure> {
    match print(text) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(cannot_print(&error)),
    }
}

/// Prints to standard output and flushes it, because a program may be reading.
fn print(text: &str) -> io::Result<()> {
    let mut output = io::stdout().lock();
    output.write_all(escaped(text).as_bytes())?;
    output.flush()
}

/// Escapes the same characters as [`Quoted`], in JSON notation. JSON allows unescaped non-ASCII
/// control and bidirectional characters, with which a label could manipulate a terminal.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if character > '~' && Quoted(&character.to_string()).to_string().contains('\\') {
            escaped.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

fn cannot_print(error: &io::Error) -> Failure {
    Failure::system("write to standard output", error)
}
