//! Reports the outcome of each call of a job that has a metric label.

use std::time::UNIX_EPOCH;

use crate::jobs::calendar::period::wall_clock;
use crate::runtime::clock::Moment;
use crate::telemetry::{catch_panic, job_metrics};

/// Reports one outcome: that of the first [`end`](Self::end), or `cancelled` when it is dropped.
#[derive(Debug)]
pub(crate) struct Meter {
    name: Option<&'static str>,
    started: Option<Moment>,
}

impl Meter {
    pub(crate) const DONE: &str = "done";

    pub(crate) const fn new(name: Option<&'static str>) -> Self {
        Self {
            name,
            started: None,
        }
    }

    /// Moves the duty to report the outcome to a new meter, for a run that starts now.
    pub(crate) fn start_run(&mut self) -> Self {
        Self {
            name: self.name.take(),
            started: Some(Moment::now()),
        }
    }

    /// Reports no outcome.
    pub(crate) const fn discard(&mut self) {
        self.name = None;
    }

    pub(crate) fn end(&mut self, outcome: &'static str) {
        let Some(name) = self.name.take() else {
            return;
        };
        catch_panic(|| {
            let succeeded_at = wall_clock()
                .duration_since(UNIX_EPOCH)
                .ok()
                .filter(|_| outcome == Self::DONE);
            job_metrics::ended(
                name,
                outcome,
                self.started.map(|it| it.elapsed()),
                succeeded_at,
            );
        });
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.end("cancelled");
    }
}
