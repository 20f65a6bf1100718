//! Creates the counters of rare events before the first event. Prometheus sees no increase in a
//! counter that first appears with the value 1, so an alert would miss that event.

use super::{catch_panic, reason_name};
use crate::types::error::LossReason::{Absent, HeldTooLong, NoProgress, Taken, Unconfirmed};

/// Registers the counters. Counters that already exist keep their values.
pub(crate) fn register() {
    catch_panic(|| {
        for reason in [Absent, Taken, Unconfirmed, HeldTooLong, NoProgress] {
            metric!(counter("fencelock_losses_total", "reason" => reason_name(reason)).increment(0));
        }
        metric!(counter("fencelock_slow_requests_total").increment(0));
        metric!(counter("fencelock_recovery_pauses_total").increment(0));
        metric!(counter("fencelock_reclaims_total").increment(0));
    });
}
