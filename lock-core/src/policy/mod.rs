//! Options and policies as plain data, which can be printed, compared and configured.

mod guard;
mod handoff;
mod options;
mod overrides;
mod renewal;
mod resolved;
mod retry;
mod retry_counter;
mod setters;

pub use guard::GuardPolicy;
pub use handoff::LocalHandoff;
pub(crate) use options::{DEFAULT_RECHECK, DEFAULT_TTL};
pub use options::{LockOptions, MAX_TTL, MIN_TTL};
pub(crate) use overrides::OptionOverrides;
pub use renewal::RenewalPolicy;
pub(crate) use resolved::{
    MAX_EXTENDED_TIMEOUT, MAX_OP_TIMEOUT, ResolvedOptions, Timeouts, check_ttl, validity,
};
pub(crate) use retry::MIN_DELAY;
pub use retry::{Delays, RetryPolicy};
pub(crate) use retry_counter::RetryCounter;
pub(crate) use setters::option_setters;
