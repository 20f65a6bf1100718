//! The options that one lock sets for itself, before it is known which options they replace.

use std::time::Duration;

use super::{GuardPolicy, LocalHandoff, LockOptions, RenewalPolicy, RetryPolicy};

/// Has the setters of [`LockOptions`], so that `option_setters!` can call them. Applying the result
/// has the same effect as calling these setters on the options.
///
/// Each option has a field, so the order of independent setters does not affect equality.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct OptionOverrides {
    /// Replaces all options. The other fields apply afterwards.
    all: Option<LockOptions>,
    ttl: Option<Duration>,
    retry: Option<RetryPolicy>,
    /// The latest time limit, which can also be that of a retry policy.
    wait: Option<Duration>,
    renewal: Option<RenewalPolicy>,
    guard: Option<GuardPolicy>,
    local_handoff: Option<LocalHandoff>,
    label: Option<String>,
    metric_label: Option<&'static str>,
    op_timeout: Option<Duration>,
    min_validity: Option<Duration>,
    key_in_logs: Option<bool>,
}

/// Generates the setters that only store their argument.
macro_rules! plain_setters {
    ($($setter:ident($field:ident: $Value:ty),)+) => {$(
        pub(crate) fn $setter(mut self, $field: $Value) -> Self {
            self.$field = Some($field);
            self
        }
    )+};
}

impl OptionOverrides {
    plain_setters! {
        with_ttl(ttl: Duration),
        with_wait(wait: Duration),
        with_renewal(renewal: RenewalPolicy),
        with_guard(guard: GuardPolicy),
        with_local_handoff(local_handoff: LocalHandoff),
        with_metric_label(metric_label: &'static str),
        with_op_timeout(op_timeout: Duration),
        with_min_validity(min_validity: Duration),
        with_key_in_logs(key_in_logs: bool),
    }

    pub(crate) fn with_retry(mut self, retry: RetryPolicy) -> Self {
        self.retry = Some(retry);
        self.wait = own_wait(retry).or(self.wait);
        self
    }

    pub(crate) fn with_label(mut self, label: impl Into<String>) -> Self {
        self.label = Some(label.into());
        self
    }

    pub(crate) fn ttl(&self) -> Option<Duration> {
        self.ttl.or(self.all.as_ref().map(LockOptions::ttl))
    }

    pub(crate) fn wait(&self) -> Option<Duration> {
        self.wait.or_else(|| own_wait(self.all.as_ref()?.retry()))
    }

    pub(crate) fn apply_to(&self, options: LockOptions) -> LockOptions {
        let mut options = self.all.clone().unwrap_or(options);
        options = set(options, self.ttl, LockOptions::with_ttl);
        options = set(options, self.retry, LockOptions::with_retry);
        options = set(options, self.wait, LockOptions::with_wait);
        options = set(options, self.renewal, LockOptions::with_renewal);
        options = set(options, self.guard, LockOptions::with_guard);
        options = set(options, self.local_handoff, LockOptions::with_local_handoff);
        options = set(options, self.label.as_deref(), LockOptions::with_label);
        options = set(options, self.metric_label, LockOptions::with_metric_label);
        options = set(options, self.op_timeout, LockOptions::with_op_timeout);
        options = set(options, self.min_validity, LockOptions::with_min_validity);
        set(options, self.key_in_logs, LockOptions::with_key_in_logs)
    }
}

impl From<LockOptions> for OptionOverrides {
    fn from(options: LockOptions) -> Self {
        Self {
            all: Some(options),
            ..Self::default()
        }
    }
}

/// The time limit that `retry` sets explicitly. [`Duration::MAX`] means no limit.
fn own_wait(retry: RetryPolicy) -> Option<Duration> {
    (!retry.has_default_wait()).then(|| retry.wait_limit().unwrap_or(Duration::MAX))
}

fn set<T>(
    options: LockOptions,
    value: Option<T>,
    setter: impl FnOnce(LockOptions, T) -> LockOptions,
) -> LockOptions {
    match value {
        Some(value) => setter(options, value),
        None => options,
    }
}
