//! The named pipes that carry wake-ups: one for each client that waits.
//!
//! A waiter's place in the queue has the form `TIME.CLIENT.NUMBER`, and a wake-up is that text in
//! the pipe `CLIENT.wake`.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use lock_core::backend::kit::{Subscribers, Subscription, lock};
use lock_core::backend::{BackendError, Place};
use nix::libc::ENXIO;
use nix::sys::stat::Mode;

use crate::clock::Reading;
use crate::directory::{Directory, is_hex};
use crate::error::failed;
use crate::os;

pub(crate) const CLIENT_DIGITS: usize = 16;
pub(crate) const ENDING: &str = ".wake";

/// The receiving end of one client.
pub(crate) struct Inbox {
    client: String,
    places: AtomicU64,
    subscribers: Subscribers,
    pipe: Mutex<Option<Pipe>>,
}

/// A pipe with a thread that reads it. The thread ends when `writer` is closed.
struct Pipe {
    path: PathBuf,
    writer: File,
}

/// What a sender learns about the client of a pipe.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Receiver {
    /// The client is alive, or an error prevents finding out.
    Alive,
    /// The pipe has no reader, so its client has died.
    Dead,
    /// The client has exited, or could not create its pipe.
    Missing,
}

impl Inbox {
    pub(crate) fn new() -> Result<Self, BackendError> {
        let client = getrandom::u64().map_err(|error| {
            BackendError::transient(format!("cannot generate random numbers: {error}"))
        })?;
        Ok(Self {
            client: format!("{client:016x}"),
            places: AtomicU64::new(0),
            subscribers: Subscribers::default(),
            pipe: Mutex::new(None),
        })
    }

    /// A new place. The wall clock only orders the queue.
    pub(crate) fn new_place(&self, now: &Reading) -> Place {
        let number = self.places.fetch_add(1, Ordering::Relaxed);
        let (time, client) = (now.wall_before, &self.client);
        Place::new(format!("{time:016x}.{client}.{number:x}"))
    }

    pub(crate) fn subscribe(
        &self,
        directory: &Directory,
        place: &Place,
    ) -> Result<Subscription, BackendError> {
        let mut pipe = lock(&self.pipe);
        let has_name = |pipe: &Pipe| pipe.writer.metadata().is_ok_and(|it| os::names(&it) > 0);
        if !pipe.as_ref().is_some_and(has_name) {
            // Drop the old pipe first, because that deletes its path.
            *pipe = None;
            let path = directory.path.join(format!("{}{ENDING}", self.client));
            let started = Pipe::start(&path, &directory.prepare()?, self.subscribers.clone());
            *pipe = Some(started.map_err(|error| failed("create", &path, error))?);
        }
        Ok(self.subscribers.subscribe([place.as_str()], ()))
    }
}

impl Pipe {
    fn start(path: &Path, directory: &fs::Metadata, subscribers: Subscribers) -> io::Result<Self> {
        let _ = fs::remove_file(path);
        nix::unistd::mkfifo(path, Mode::S_IRUSR | Mode::S_IWUSR)?;
        let pipe = Self {
            writer: os::open_options().read(true).write(true).open(path)?,
            path: path.to_owned(),
        };
        os::share_with_group(&pipe.writer, directory)?;
        let reader = BufReader::new(File::open(path)?);
        let thread = thread::Builder::new().name("fencelock-files".to_owned());
        thread.spawn(move || {
            for line in reader.split(b'\n').map_while(Result::ok) {
                subscribers.wake(&String::from_utf8_lossy(&line));
            }
        })?;
        Ok(pipe)
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// Opens the pipe at `path` for writing, without waiting.
pub(crate) fn connect(path: &Path) -> Result<File, Receiver> {
    match os::open_options().write(true).open(path) {
        Ok(pipe) if pipe.metadata().is_ok_and(|it| it.file_type().is_fifo()) => Ok(pipe),
        Ok(_) => Err(Receiver::Missing),
        Err(error) if error.raw_os_error() == Some(ENXIO) => Err(Receiver::Dead),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(Receiver::Missing),
        Err(_) => Err(Receiver::Alive),
    }
}

/// The pipe of the client of `place`. A place comes from a file, so it must not be able to select
/// an arbitrary path.
pub(crate) fn pipe_of(directory: &Directory, place: &Place) -> Option<PathBuf> {
    let client = place.as_str().split('.').nth(1)?;
    is_hex(client, CLIENT_DIGITS).then(|| directory.path.join(format!("{client}{ENDING}")))
}

/// Wakes the subscriber of `place`. A full pipe loses the wake-up, which is only a hint.
pub(crate) fn wake(directory: &Directory, place: &Place) -> Receiver {
    let Some(path) = pipe_of(directory, place) else {
        return Receiver::Missing;
    };
    let mut pipe = match connect(&path) {
        Ok(pipe) => pipe,
        Err(receiver) => return receiver,
    };
    // With a reader of its own, this process gets no SIGPIPE if the client dies now.
    if let Ok(_reader) = os::open_options().read(true).open(&path) {
        let _ = pipe.write(format!("{}\n", place.as_str()).as_bytes());
    }
    Receiver::Alive
}
