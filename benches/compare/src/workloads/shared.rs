//! One writer among many readers of a shared lock: how long the writer waits.

use std::time::Duration;

use crate::client::{Client, Workload};
use crate::rotation::{Environment, Run, Sample};
use crate::waiters::{Crowd, Grant, Habit, WRITER, longest_wait};

/// The longest wait of the writer.
pub(crate) const WRITER_WAITS: &str = "maximum latency of the writer, ms";

/// The readers take the lock again and again. Each of them, and the writer, has its own process.
pub(crate) struct Shared<'a> {
    pub(crate) environment: &'a Environment,
    pub(crate) readers: usize,
    pub(crate) duration: Duration,
    pub(crate) runs: Vec<Run<'a>>,
}

impl Workload for Shared<'_> {
    fn add<C: Client>(&mut self) {
        if !self.environment.admits(&C::name()) {
            return;
        }
        let (environment, duration) = (self.environment, self.duration);
        let waiters = self.readers + 1;
        let crowd = Crowd {
            waiters,
            processes: waiters,
            habit: Habit::Reading,
            duration,
        };
        let repetition = move || {
            let url = environment.server.url();
            let grants = crowd.compete::<C>(environment, &url).all;
            let (writer, readers): (Vec<Grant>, Vec<Grant>) =
                grants.into_iter().partition(|grant| grant.waiter == WRITER);
            let seconds = duration.as_secs_f64();
            let mut sample = Sample::new();
            sample.set(WRITER_WAITS, longest_wait(&writer));
            sample.set("maximum latency of a reader, ms", longest_wait(&readers));
            sample.set("writes/s", writer.len() as f64 / seconds);
            sample.set("reads/s", readers.len() as f64 / seconds);
            // A figure and not an assertion, because distributed-lock checks for readers and takes
            // the lock in separate commands.
            let meets_reader = |write: &&Grant| readers.iter().any(|read| read.overlaps(write));
            let overlaps = writer.iter().filter(meets_reader).count();
            sample.set("writes that overlap a read", overlaps as f64);
            sample
        };
        self.runs.push(Run::new(C::name(), repetition));
    }
}
