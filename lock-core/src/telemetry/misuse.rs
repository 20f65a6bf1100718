//! Warnings about calls that work, but do not do what they seem to.

use std::sync::atomic::{AtomicU8, Ordering};

use crate::telemetry;

/// A mistake of the application. Each is one bit.
#[derive(Clone, Copy)]
pub(crate) enum Misuse {
    /// A forked child uses the locks of its parent.
    Forked = 4,
    #[cfg(feature = "calendar")]
    JobWithoutTimestamps = 8,
}

/// Warns once about each mistake.
#[derive(Default)]
pub(crate) struct MisuseLog(AtomicU8);

impl MisuseLog {
    pub(crate) fn warn(&self, misuse: Misuse) {
        let bit = misuse as u8;
        if self.0.fetch_or(bit, Ordering::Relaxed) & bit != 0 {
            return;
        }
        telemetry::misuse(match misuse {
            #[cfg(feature = "calendar")]
            Misuse::JobWithoutTimestamps => {
                "with without_stamps, a new process does not see that the old notes of a job have \
                 expired, so once_per fails after six periods; remove without_stamps"
            }
            Misuse::Forked => {
                "these locks were created before a fork, and may report the locks of the parent as \
                 held; create a backend and a Locks in the child"
            }
        });
    }
}
