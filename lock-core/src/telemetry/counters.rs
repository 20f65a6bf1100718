//! Creates the counters of rare events before the first event. Prometheus sees no increase in a
//! counter that first appears with the value 1, so an alert would miss that event.

use std::sync::RwLock;

use super::{MetricLabel, catch_panic, reason_name};
use crate::runtime::mutex::unpoisoned;
use crate::types::error::LossReason::{Absent, HeldTooLong, NoProgress, Taken, Unconfirmed};

/// The metric labels whose counters exist. A program has few, because they are static.
#[derive(Default)]
pub(crate) struct Counters(RwLock<Vec<MetricLabel>>);

impl Counters {
    /// Registers the counters of `label` and of the store, unless an earlier call has done so.
    /// Counters that already exist keep their values.
    pub(crate) fn register(&self, label: MetricLabel) {
        if unpoisoned(self.0.read()).contains(&label) {
            return;
        }
        unpoisoned(self.0.write()).push(label);
        catch_panic(|| {
            for reason in [Absent, Taken, Unconfirmed, HeldTooLong, NoProgress].map(reason_name) {
                lock_metric!(
                    counter("fencelock_losses_total", label, "reason" => reason).increment(0)
                );
            }
            lock_metric!(counter("fencelock_reclaims_total", label).increment(0));
            metric!(counter("fencelock_slow_requests_total").increment(0));
            metric!(counter("fencelock_recovery_pauses_total").increment(0));
        });
    }
}
