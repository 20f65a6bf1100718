//! Output on standard error: errors, the library's warnings, and the steps of `--verbose`.
//!
//! Once this process holds a lock, a background thread writes the lines, so that a slow reader of
//! standard error cannot delay renewals.

use std::fmt::{self, Display};
use std::io::{self, Write as _};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, SyncSender};
use std::thread;

use fencelock::backend::kit::Quoted;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber, span};

use crate::failure::TABLE;
use crate::store::password::hide_user;

/// The capacity of the queue of unwritten lines. Further lines are dropped.
const MAX_WAITING: usize = 1000;

/// The fields that identify the library's warnings about a lost lock and an overdue job. These
/// events are suppressed, because the CLI prints its own messages for them.
const REPORTED_FIELDS: [&str; 2] = ["held", "running"];

/// The queue of the writer thread. Both are created for the first queued line.
static QUEUE: OnceLock<SyncSender<Item>> = OnceLock::new();

static MAY_WAIT: AtomicBool = AtomicBool::new(true);

enum Item {
    Line(String),
    /// Dropped when all earlier lines are written.
    Flush(#[expect(dead_code, reason = "only dropped")] mpsc::Sender<()>),
}

/// Prints the events of the library and those of [`step`] up to `level`.
pub(crate) fn install(level: LevelFilter) {
    let _ = tracing::subscriber::set_global_default(Printer(level));
}

pub(crate) fn is_verbose() -> bool {
    LevelFilter::current() >= LevelFilter::INFO
}

/// Logs a step, which only `--verbose` shows.
pub(crate) fn step(text: &impl Display) {
    tracing::info!(target: "fencelock", "{text}");
}

/// Makes all later calls of [`say`] non-blocking.
pub(crate) fn stop_waiting() {
    MAY_WAIT.store(false, Ordering::Relaxed);
}

/// Prints a line.
pub(crate) fn say(text: &impl Display) {
    if MAY_WAIT.load(Ordering::Relaxed) {
        return write(text);
    }
    let queue = QUEUE.get_or_init(|| {
        let (queue, items) = mpsc::sync_channel(MAX_WAITING);
        let _ = thread::Builder::new().spawn(|| {
            for item in items {
                if let Item::Line(line) = item {
                    write(&line);
                }
            }
        });
        queue
    });
    let _ = queue.try_send(Item::Line(text.to_string()));
}

/// Prints a line after all earlier ones, and blocks until it is written.
pub(crate) fn print_error(text: &impl Display) {
    flush();
    write(text);
}

/// Waits until all lines are written.
pub(crate) fn flush() {
    if let Some(queue) = QUEUE.get() {
        let (done, flushed) = mpsc::channel();
        let _ = queue.send(Item::Flush(done)).map_err(drop);
        let _ = flushed.recv();
    }
}

/// Writes a line with a single call, so that it does not interleave with the command's output.
/// Unlike `eprintln!`, this does not panic if standard error is closed.
fn write(text: &impl Display) {
    let _ = io::stderr().write_all(line(text).as_bytes());
}

/// Formats `text` as a line of this program's output.
pub(crate) fn line(text: &impl Display) -> String {
    format!("fencelock: {}\n", printable(&text.to_string()))
}

/// Prepares a message for a terminal or a log. A path or a server's error can contain control
/// characters, which could forge a line or manipulate the terminal, so they are escaped.
pub(crate) fn printable(text: &str) -> String {
    let text = hide_user(text);
    // The user copies this statement, so it keeps its lines.
    let statement = format!("\n{TABLE}");
    let (message, statement) = match text.strip_suffix(&statement) {
        Some(message) => (message, statement.as_str()),
        None => (text.as_str(), ""),
    };
    let escape = |character: char| match character {
        ' '..='~' => character.to_string(),
        _ => Quoted(&character.to_string()).to_string().replace('"', ""),
    };
    message.chars().map(escape).collect::<String>() + statement
}

/// Prints events as lines. It has no spans, and ignores other libraries, which may log secrets.
struct Printer(LevelFilter);

impl Subscriber for Printer {
    fn enabled(&self, event: &Metadata<'_>) -> bool {
        let is_reported = |name: &&str| event.fields().field(name).is_some();
        event.target() == "fencelock"
            && *event.level() <= self.0
            && !REPORTED_FIELDS.iter().any(is_reported)
            // Latency warnings need `--verbose`: they are not failures, and cron mails all output.
            && (self.0 >= LevelFilter::INFO || event.fields().field("latency").is_none())
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(self.0)
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = Line::default();
        event.record(&mut line);
        let is_warning = *event.metadata().level() <= Level::WARN;
        let kind = if is_warning { "warning: " } else { "" };
        say(&format_args!("{kind}{line}"));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

/// The text of an event: its message, and the other fields in parentheses.
#[derive(Default)]
struct Line {
    message: String,
    fields: Vec<String>,
}

impl Visit for Line {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            name => self.fields.push(format!("{name}: {value:?}")),
        }
    }
}

impl Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        if !self.fields.is_empty() {
            write!(f, " ({})", self.fields.join(", "))?;
        }
        Ok(())
    }
}
