//! Measures what a store and its hooks can do. A wrong response fails nothing here: the tests find
//! it, and explain it better.

use std::time::Duration;

use lock_core::{AcquireRequest, LockBackend, LockKey, Owner, Renew, RenewRequest};

use super::Store;
use crate::ability::Ability;
use crate::cases::steps::{HOLD, SECOND, labelled};
use crate::deployment::steps::{ROUNDING, new_key};
use crate::gap::Gap;
use crate::runner::support::{Support, is_supported};
use crate::tcp_proxy::{Interception, TcpProxy};

/// The round trips of an attempt on a record store: a read, a clock sample, and a write of two.
const USUAL_ROUND_TRIPS: usize = 4;

#[derive(Debug)]
pub(super) struct Profile {
    pub(super) is_record_store: bool,
    pub(super) gaps: Vec<Gap>,
    pub(super) abilities: Vec<Ability>,
    pub(super) resolution: Duration,
    pub(super) works_on_any_runtime: bool,
    pub(super) lists: bool,
    pub(super) traffic: Traffic,
}

/// What a proxy sees of the client's requests.
#[derive(Debug)]
pub(super) struct Traffic {
    /// Of an attempt, and at least [`USUAL_ROUND_TRIPS`], because a retry may need a login.
    pub(super) round_trips: u32,
    pub(super) writes_per_renewal: u32,
    /// Whether keys and owners are plain text or hex.
    pub(super) is_readable: bool,
}

impl Profile {
    pub(super) async fn measure(store: &Store, port: u16) -> Self {
        let client = (store.connect)(port).await.expect("a client connects");
        let operator = (store.operator)(port).await.expect("a client connects");
        let record = (store.record_facts)(port).await;
        let record =
            record.unwrap_or_else(|error| panic!("the store cannot read its clock: {error:?}"));
        let lists = match &operator {
            Some(operator) => is_supported(operator.list(new_key().as_str(), 1).await),
            None => false,
        };
        let try_hook = async |gap, key: &LockKey| (store.hook)(gap, port, key).await;
        let Support {
            mut gaps,
            abilities,
        } = Support::measure(&*client, operator, "", try_hook).await;
        let lacks_clock = record.is_some_and(|facts| facts.lateness.is_none());
        gaps.extend(lacks_clock.then_some(Gap::Clock));

        let lateness = record.map(|facts| facts.lateness.unwrap_or_default().max(SECOND / 2));
        let resolution = store.resolution.max(lateness.unwrap_or_default());
        assert!(
            resolution <= ROUNDING,
            "an entry may expire {resolution:?} late, and the tests allow {ROUNDING:?}. Call \
             `with_margin(Duration::ZERO)` in `connect`, and use timestamps of at most a second"
        );
        Self {
            is_record_store: record.is_some(),
            gaps,
            abilities,
            resolution,
            works_on_any_runtime: client.capabilities().any_runtime,
            lists,
            traffic: Traffic::measure(store, port).await,
        }
    }
}

impl Traffic {
    async fn measure(store: &Store, port: u16) -> Self {
        const LABEL: &str = "readable-owner";
        let proxy = TcpProxy::start(port);
        let client = (store.connect)(proxy.port()).await;
        let client = client.expect("a client connects through a proxy");
        let mut is_readable = true;
        let mut round_trips = usize::MAX;
        let mut writes_per_renewal = usize::MAX;
        // The minimum leaves out logins and pings.
        for round in 0..3 {
            let (key, me) = (new_key(), labelled(LABEL));
            let needle = if round == 0 { LABEL } else { key.as_str() };
            let request = proxy.intercept(needle.as_bytes(), 0, Interception::Pause);
            let before = proxy.round_trips();
            let attempt = try_take(&*client, &key, &me);
            is_readable &= request.during(attempt, async |_| {}).await.is_some();
            round_trips = round_trips.min(proxy.round_trips() - before);

            let writes_before = proxy.writes();
            let renewals = [RenewRequest::new(&key, &me, HOLD, Renew::AtLeast)];
            client.renew(&renewals).await;
            writes_per_renewal = writes_per_renewal.min(proxy.writes() - writes_before);
        }
        let narrow = |count| u32::try_from(count).expect("a small count");
        Self {
            round_trips: narrow(round_trips.max(USUAL_ROUND_TRIPS)),
            writes_per_renewal: narrow(writes_per_renewal.max(1)),
            is_readable,
        }
    }
}

async fn try_take(client: &dyn LockBackend, key: &LockKey, me: &Owner) {
    let _ = client.try_acquire(AcquireRequest::new(key, me, HOLD)).await;
}
