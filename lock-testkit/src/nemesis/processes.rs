//! Child processes that are stopped, killed and restarted.

use std::fmt;
use std::io::{self, Read};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use lock_core::Moment;
use rustix::process::{Pid, Signal, kill_process};

/// Several child processes. Each has an index, its `place`, which its replacement takes over after
/// it is killed. Dropping this kills all processes.
///
/// A process works until its standard input ends, and then exits with code 0. [`end`](Self::end)
/// returns what it wrote to standard output, which should be short.
pub struct Processes {
    command: Box<dyn FnMut(usize, u32) -> Command + Send>,
    places: Vec<ProcessSlot>,
    failures: Vec<String>,
}

/// A place, with its current process.
struct ProcessSlot {
    child: Child,
    /// The number of earlier processes in this place.
    generation: u32,
}

impl Processes {
    /// Starts `count` processes. `command` creates the command for a place and a generation, both
    /// counted from 0.
    ///
    /// # Errors
    ///
    /// If a process cannot be started.
    pub fn start(
        count: usize,
        mut command: impl FnMut(usize, u32) -> Command + Send + 'static,
    ) -> io::Result<Self> {
        let mut processes = Self {
            places: Vec::new(),
            failures: Vec::new(),
            command: Box::new(move |place, generation| {
                let mut command = command(place, generation);
                command.stdin(Stdio::piped()).stdout(Stdio::piped());
                command
            }),
        };
        for place in 0..count {
            let child = (processes.command)(place, 0).spawn()?;
            processes.places.push(ProcessSlot {
                child,
                generation: 0,
            });
        }
        Ok(processes)
    }

    /// Stops the process at `place` (SIGSTOP). It stays alive and does nothing.
    pub fn stop(&mut self, place: usize) {
        self.signal(place, Signal::STOP);
    }

    /// Continues a stopped process (SIGCONT).
    pub fn resume(&mut self, place: usize) {
        self.signal(place, Signal::CONT);
    }

    /// Kills the process at `place` (SIGKILL) and waits until it has exited.
    pub fn kill(&mut self, place: usize) {
        self.check_exit(place, |_| false);
        let child = &mut self.places[place].child;
        // This fails only if the process has already exited. The check above has then recorded
        // that.
        let _ = child.kill();
        let _ = child.wait();
    }

    /// Starts the next process at `place`, after the last one has exited.
    ///
    /// # Errors
    ///
    /// If the process cannot be started.
    pub fn restart(&mut self, place: usize) -> io::Result<()> {
        let generation = self.places[place].generation + 1;
        let child = (self.command)(place, generation).spawn()?;
        self.places[place] = ProcessSlot { child, generation };
        Ok(())
    }

    /// The number of processes that were started so far.
    #[must_use]
    pub fn count(&self) -> usize {
        let generations = self
            .places
            .iter()
            .map(|place| place.generation as usize + 1);
        generations.sum()
    }

    /// Whether each place has a process that has not exited. A stopped process has not.
    pub fn are_running(&mut self) -> bool {
        self.places.iter_mut().all(ProcessSlot::is_running)
    }

    /// Tells all processes to end, and waits for them. Returns their outputs in the order of their
    /// places.
    ///
    /// # Errors
    ///
    /// One line for each process that exited before it was told to, exited with a nonzero code, or
    /// did not exit within `patience`. Processes that were [killed](Self::kill) do not count.
    pub async fn end(mut self, patience: Duration) -> Result<Vec<String>, Vec<String>> {
        for place in 0..self.places.len() {
            self.check_exit(place, |_| false);
            drop(self.places[place].child.stdin.take());
        }
        if !self.failures.is_empty() {
            return Err(std::mem::take(&mut self.failures));
        }
        let start = Moment::now();
        while start.elapsed() < patience && self.places.iter_mut().any(|place| place.is_running()) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let mut outputs = Vec::new();
        for place in 0..self.places.len() {
            if self.places[place].is_running() {
                let failure = format!("process {place} did not exit within {patience:?}");
                self.failures.push(failure);
                continue;
            }
            self.check_exit(place, ExitStatus::success);
            let mut output = String::new();
            if let Some(mut stdout) = self.places[place].child.stdout.take() {
                let _ = stdout.read_to_string(&mut output);
            }
            outputs.push(output);
        }
        if self.failures.is_empty() {
            Ok(outputs)
        } else {
            Err(std::mem::take(&mut self.failures))
        }
    }

    /// Records a failure if the process at `place` has exited with a status that is not expected.
    fn check_exit(&mut self, place: usize, is_expected: fn(&ExitStatus) -> bool) {
        if let Ok(Some(status)) = self.places[place].child.try_wait()
            && !is_expected(&status)
        {
            let generation = self.places[place].generation;
            let failure = format!("process {place}.{generation} exited unexpectedly: {status}");
            self.failures.push(failure);
        }
    }

    fn signal(&mut self, place: usize, signal: Signal) {
        let place = &mut self.places[place];
        // After a process was waited for, its id may belong to another process.
        if place.is_running()
            && let Some(pid) = i32::try_from(place.child.id()).ok().and_then(Pid::from_raw)
        {
            // This fails only if the process has just exited.
            let _ = kill_process(pid, signal);
        }
    }
}

impl ProcessSlot {
    fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }
}

impl fmt::Debug for Processes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Processes")
            .field("places", &self.places.len())
            .finish_non_exhaustive()
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for place in &mut self.places {
            let _ = place.child.kill();
            let _ = place.child.wait();
        }
    }
}
