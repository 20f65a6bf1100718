//! The check that each process is served on each kind of lock while there are no faults.
//!
//! Each place of a process has a file. A process appends one byte to it for each plan that it has
//! carried out without an error: the number of its [`Kind`]. Another file exists during a quiet
//! period, and tells the processes to wait patiently for their locks.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use fencelock::Moment;
use lock_testkit::nemesis::Processes;
use tokio::time::sleep;

use super::plan::Kind;

/// How often each process must be served on each kind in one quiet period.
pub(super) const SERVED: usize = 3;

/// The interval for polling the files.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// The name of the file that exists during a quiet period. Its length is the period's number.
const QUIET: &str = "quiet";

/// The worker's side of the progress files.
pub(super) struct Reporter {
    file: File,
    quiet: PathBuf,
}

/// The nemesis's side of the progress files.
pub(super) struct Progress {
    kinds: Vec<Kind>,
    files: Vec<File>,
    quiet: PathBuf,
    /// How often all processes together were served on each kind.
    pub(super) served: BTreeMap<Kind, usize>,
    /// How often they were served during storms.
    pub(super) served_in_storms: usize,
    /// How long each quiet period has lasted.
    pub(super) quiet_periods: Vec<Duration>,
}

fn path(folder: &Path, place: usize) -> PathBuf {
    folder.join(format!("{place}.served"))
}

impl Reporter {
    pub(super) fn open(folder: &Path, place: usize) -> io::Result<Self> {
        Ok(Self {
            file: File::options().append(true).open(path(folder, place))?,
            quiet: folder.join(QUIET),
        })
    }

    /// The number of the current quiet period. `None` during a storm.
    pub(super) fn quiet_period(&self) -> Option<u64> {
        self.quiet.metadata().ok().map(|file| file.len())
    }

    pub(super) fn report(&self, kind: Kind) -> io::Result<()> {
        (&self.file).write_all(&[kind as u8])
    }
}

impl Progress {
    /// Creates the files of all places.
    pub(super) fn create(folder: &Path, places: usize, kinds: Vec<Kind>) -> io::Result<Self> {
        let files = (0..places).map(|place| File::create_new(path(folder, place)));
        Ok(Self {
            kinds,
            files: files.collect::<io::Result<_>>()?,
            quiet: folder.join(QUIET),
            served: BTreeMap::new(),
            served_in_storms: 0,
            quiet_periods: Vec::new(),
        })
    }

    /// Waits until each process was served on each kind from now on, at most for `patience` and
    /// while all processes run. Describes those that were not.
    pub(super) async fn await_service(
        &mut self,
        processes: &mut Processes,
        patience: Duration,
    ) -> io::Result<Vec<String>> {
        let in_storm = self.read()?.len();
        self.served_in_storms = self.served_in_storms.saturating_add(in_storm);
        fs::write(&self.quiet, ".".repeat(self.quiet_periods.len()))?;
        let (start, mut counts) = (Moment::now(), BTreeMap::<_, usize>::new());
        for place in 0..self.files.len() {
            counts.extend(self.kinds.iter().map(|kind| ((place, *kind), 0)));
        }
        while !counts.is_empty() && start.elapsed() < patience && processes.are_running() {
            sleep(PAUSE).await;
            for served in self.read()? {
                let count = counts.entry(served);
                count.and_modify(|count| *count = count.saturating_add(1));
            }
            counts.retain(|_, count| *count < SERVED);
        }
        fs::remove_file(&self.quiet)?;
        let time = start.elapsed();
        self.quiet_periods.push(time);
        let describe = |((place, kind), count)| {
            format!(
                "no progress: process {place} was served {count} of {SERVED} times on {kind}, \
                 in {time:.0?} without faults"
            )
        };
        Ok(counts.into_iter().map(describe).collect())
    }

    /// The reports since the last call, each with the place of its process.
    fn read(&mut self) -> io::Result<Vec<(usize, Kind)>> {
        let mut reports = Vec::new();
        for (place, file) in self.files.iter_mut().enumerate() {
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes)?;
            for byte in bytes {
                let kind = self.kinds.iter().find(|kind| **kind as u8 == byte);
                let kind = *kind.ok_or(io::ErrorKind::InvalidData)?;
                let count = self.served.entry(kind).or_default();
                *count = count.saturating_add(1);
                reports.push((place, kind));
            }
        }
        Ok(reports)
    }
}
