//! The options of one lock after validation, with all defaults filled in.

use std::time::Duration;

use super::{GuardPolicy, LocalHandoff, LockOptions, MAX_TTL, MIN_DELAY, MIN_TTL};
use crate::runtime::duration::{divide, nanos};
use crate::telemetry::MetricLabel;
use crate::types::error::LockError;
use crate::types::owner::check_label;

/// The longest default operation timeout.
pub(crate) const MAX_OP_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest [`Timeouts::extended`], and the longest timeout of a renewal.
pub(crate) const MAX_EXTENDED_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a request for a lock may take.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    /// The operation timeout.
    pub(crate) usual: Duration,
    /// The timeout on a slow store, for an attempt, release or read that is retried if it fails.
    pub(crate) extended: Duration,
    /// The timeout of a renewal.
    pub(crate) renewal: Duration,
}

/// Valid options in a compact form, because each held lock stores them.
///
/// Durations are in nanoseconds. More than 500 years count as unlimited.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ResolvedOptions {
    ttl: u64,
    op_timeout: u64,
    min_validity: u64,
    /// `u64::MAX` without a limit.
    hold_at_most: u64,
    /// `u64::MAX` if the holder need not report progress.
    progress: u64,
    handoff_within: u64,
    metric_label: MetricLabel,
    renewals_per_ttl: u16,
    handoff_times: u16,
    /// The time before the deadline in which a renewal is of no use, in percent of the ttl.
    grace_percent: u8,
    guard: GuardPolicy,
    names_key: bool,
    has_default_timeout: bool,
}

impl ResolvedOptions {
    /// Checks `options` and fills in the defaults.
    pub(crate) fn new(options: &LockOptions) -> Result<Self, LockError> {
        let ttl = options.ttl();
        check_ttl("ttl", ttl)?;
        let (renewal, handoff) = (options.renewal(), options.local_handoff());
        renewal.check()?;
        if let Some(label) = options.label() {
            check_label(label)?;
        }
        let longest = validity(ttl);
        let op_timeout = match options.op_timeout() {
            None => MAX_OP_TIMEOUT.min(divide(ttl, 5)),
            Some(timeout) if timeout.is_zero() || timeout >= longest => {
                return Err(LockError::invalid(
                    "operation timeout",
                    format!(
                        "{timeout:?}; use more than zero and less than {longest:?}, \
                         which is the ttl minus clock drift"
                    ),
                ));
            }
            Some(timeout) => timeout,
        };
        handoff.check(op_timeout)?;
        let min_validity = match options.min_validity() {
            None => divide(ttl, 2),
            Some(least) if least >= longest => {
                return Err(LockError::invalid(
                    "minimum validity",
                    format!(
                        "{least:?}; use less than {longest:?}, which is the ttl minus clock drift"
                    ),
                ));
            }
            Some(least) => least,
        };
        Ok(Self {
            ttl: nanos(ttl),
            op_timeout: nanos(op_timeout),
            min_validity: nanos(min_validity),
            hold_at_most: renewal.hold_limit().map_or(u64::MAX, nanos),
            progress: renewal.progress_period().map_or(u64::MAX, nanos),
            handoff_within: nanos(handoff.max_time()),
            metric_label: MetricLabel::new(options.metric_label()),
            // At most 100.
            renewals_per_ttl: u16::try_from(renewal.renewals()).unwrap_or_default(),
            handoff_times: handoff.max_times(),
            grace_percent: percent_of(ttl, options.grace.min(divide(ttl, 2))),
            guard: options.guard(),
            names_key: options.names_key(),
            has_default_timeout: options.op_timeout().is_none(),
        })
    }

    pub(crate) fn ttl(&self) -> Duration {
        Duration::from_nanos(self.ttl)
    }

    pub(crate) fn op_timeout(&self) -> Duration {
        Duration::from_nanos(self.op_timeout)
    }

    pub(crate) fn timeouts(&self) -> Timeouts {
        let usual = self.op_timeout();
        let extended = if self.has_default_timeout {
            MAX_EXTENDED_TIMEOUT.min(divide(self.ttl(), 5))
        } else {
            usual
        };
        let renewal = self.renewal_timeout(self.ttl());
        Timeouts {
            usual,
            extended,
            renewal,
        }
    }

    /// The timeout of a renewal of an entry that lasts `ttl`: 45 % of the time from the renewal's
    /// due time to the entry's expiry. Two such calls fit before the deadline, and a quick third.
    ///
    /// The timeout does not depend on earlier requests. The first slow response may be that of this
    /// renewal, and a shorter timeout would discard it.
    pub(crate) fn renewal_timeout(&self, ttl: Duration) -> Duration {
        let grace = divide(ttl, 100).saturating_mul(self.grace_percent.into());
        let due = self.renewal_interval(ttl).unwrap_or_default();
        let spare = ttl.saturating_sub(due).saturating_sub(grace);
        let longest = if self.has_default_timeout {
            MAX_EXTENDED_TIMEOUT
        } else {
            self.op_timeout()
        };
        divide(spare.saturating_mul(9), 20).min(longest)
    }

    /// The class of a renewal's `timeout`: the timeout rounded up to 10 s, 5 s, 2.5 s and so on.
    ///
    /// Merged renewals of one class share a call, which gets the longest of their timeouts. That is
    /// less than twice the shortest, so each of them can still be retried before its deadline. A
    /// timeout that the user has set is a class of its own, because it must not be increased.
    pub(crate) fn renewal_class(&self, timeout: Duration) -> Duration {
        if !self.has_default_timeout {
            return timeout;
        }
        let mut class = MAX_EXTENDED_TIMEOUT;
        while divide(class, 2) >= timeout.max(MIN_DELAY) {
            class = divide(class, 2);
        }
        class
    }

    pub(crate) fn min_validity(&self) -> Duration {
        Duration::from_nanos(self.min_validity)
    }

    /// The time between two renewals of an entry that lasts `ttl`; `None` without renewal.
    pub(crate) fn renewal_interval(&self, ttl: Duration) -> Option<Duration> {
        ttl.checked_div(self.renewals_per_ttl.into())
    }

    pub(crate) fn hold_limit(&self) -> Option<Duration> {
        limit(self.hold_at_most)
    }

    pub(crate) fn progress_period(&self) -> Option<Duration> {
        limit(self.progress)
    }

    pub(crate) fn guard(&self) -> GuardPolicy {
        self.guard
    }

    /// Whether the log may contain the key at level info.
    pub(crate) fn names_key(&self) -> bool {
        self.names_key
    }

    pub(crate) fn metric_label(&self) -> MetricLabel {
        self.metric_label
    }

    /// The limits of hand-offs, without the linger. A lease has that in its `HandoffChain`.
    pub(crate) fn local_handoff(&self) -> LocalHandoff {
        LocalHandoff::at_most(self.handoff_times).within(Duration::from_nanos(self.handoff_within))
    }
}

/// Checks the ttl of a lease.
pub(crate) fn check_ttl(what: &str, ttl: Duration) -> Result<(), LockError> {
    if (MIN_TTL..=MAX_TTL).contains(&ttl) {
        return Ok(());
    }
    Err(LockError::invalid(
        what,
        format!("{ttl:?}; use {MIN_TTL:?} to 24 h"),
    ))
}

/// How long a holder may rely on a grant of `ttl`, counted from before the request: the ttl minus
/// the allowance for clocks that run at different rates (1 % + 2 ms).
pub(crate) fn validity(ttl: Duration) -> Duration {
    ttl.saturating_sub(divide(ttl, 100))
        .saturating_sub(Duration::from_millis(2))
}

/// Rounds up, and saturates.
fn percent_of(whole: Duration, part: Duration) -> u8 {
    let percent = nanos(part).div_ceil(nanos(divide(whole, 100)).max(1));
    u8::try_from(percent).unwrap_or(u8::MAX)
}

fn limit(nanos: u64) -> Option<Duration> {
    (nanos != u64::MAX).then(|| Duration::from_nanos(nanos))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::__cli::with_grace;
    use crate::policy::RenewalPolicy;

    const MS: Duration = Duration::from_millis(1);
    const SECOND: Duration = Duration::from_secs(1);

    fn resolve(options: &LockOptions) -> Result<ResolvedOptions, LockError> {
        ResolvedOptions::new(options)
    }

    #[test]
    fn a_ttl_out_of_bounds_is_invalid() {
        let bad = [
            Duration::ZERO,
            Duration::from_nanos(1),
            Duration::from_micros(9_990),
            MAX_TTL + MS,
            Duration::MAX,
        ];
        for ttl in bad {
            let error = resolve(&LockOptions::default().with_ttl(ttl)).unwrap_err();
            assert!(error.to_string().contains("10ms to 24 h"), "{error}");
        }
        for ttl in [MIN_TTL, MAX_TTL] {
            assert!(resolve(&LockOptions::default().with_ttl(ttl)).is_ok());
        }
    }

    #[test]
    fn timeouts_must_be_shorter_than_the_validity() {
        let options = LockOptions::default().with_ttl(SECOND);
        for bad in [Duration::ZERO, 988 * MS, 1000 * MS, Duration::MAX] {
            let options = options.clone().with_op_timeout(bad);
            assert!(resolve(&options).is_err(), "{bad:?}");
        }
        assert!(resolve(&options.clone().with_op_timeout(987 * MS)).is_ok());
        assert!(resolve(&options.clone().with_min_validity(988 * MS)).is_err());
        assert!(resolve(&options.with_min_validity(Duration::ZERO)).is_ok());
    }

    #[test]
    fn defaults_depend_on_the_ttl() {
        let resolved = resolve(&LockOptions::default().with_ttl(SECOND)).unwrap();
        assert_eq!(
            (resolved.op_timeout(), resolved.min_validity()),
            (200 * MS, 500 * MS)
        );
        let resolved = resolve(&LockOptions::default()).unwrap();
        assert_eq!(resolved.op_timeout(), 2 * SECOND);
        assert_eq!(validity(SECOND), 988 * MS);
        assert_eq!(validity(MS), Duration::ZERO);
    }

    #[test]
    fn two_renewals_fit_between_the_due_time_and_the_grace() {
        let usual = LockOptions::default;
        let often = || usual().with_renewal(RenewalPolicy::per_ttl(10));
        for (options, millis) in [
            (usual(), 9_000),
            (usual().with_ttl(5 * SECOND), 1_500),
            (usual().with_ttl(600 * SECOND), 10_000),
            (usual().with_op_timeout(SECOND), 1_000),
            (usual().with_op_timeout(20 * SECOND), 9_000),
            (often(), 10_000),
            (with_grace(often(), 15 * SECOND), 5_400),
            (with_grace(usual(), 9 * SECOND), 4_950),
        ] {
            let timeout = resolve(&options).unwrap().renewal_timeout(options.ttl());
            assert!(
                timeout.abs_diff(millis * MS) < MS,
                "{timeout:?}: {options:?}"
            );
        }
    }

    #[test]
    fn resolved_options_equal_the_options() {
        let rare = RenewalPolicy::per_ttl(7)
            .hold_at_most(Duration::MAX)
            .while_progressing(3 * SECOND);
        let often = RenewalPolicy::default().hold_at_most(2 * SECOND);
        let plain = LockOptions::default();
        let resolved = resolve(&plain).unwrap();
        assert_eq!(
            (resolved.guard(), resolved.local_handoff()),
            (plain.guard(), plain.local_handoff())
        );
        for (renewal, interval, limit) in [
            (RenewalPolicy::never(), None, None),
            // A limit of more than 500 years is none.
            (rare, Some(SECOND / 7), None),
            (often, Some(SECOND / 3), Some(2 * SECOND)),
        ] {
            let options = LockOptions::default()
                .with_ttl(90 * SECOND)
                .with_op_timeout(SECOND)
                .with_min_validity(2 * SECOND)
                .with_guard(GuardPolicy::LeaveToExpire)
                .with_renewal(renewal)
                .with_local_handoff(LocalHandoff::at_most(5).within(7 * SECOND));
            let resolved = resolve(&options).unwrap();
            assert_eq!(
                (
                    resolved.ttl(),
                    resolved.op_timeout(),
                    resolved.min_validity()
                ),
                (90 * SECOND, SECOND, 2 * SECOND)
            );
            assert_eq!(resolved.renewal_interval(SECOND), interval);
            assert_eq!(resolved.hold_limit(), limit);
            assert_eq!(resolved.progress_period(), renewal.progress_period());
            assert_eq!(resolved.guard(), options.guard());
            assert_eq!(resolved.local_handoff(), options.local_handoff());
        }
        assert_eq!(size_of::<ResolvedOptions>(), 56 + size_of::<MetricLabel>());
    }
}
