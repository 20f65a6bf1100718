//! Derives the gaps and abilities of a store from its capabilities, and by trying its hooks. A
//! wrong response fails nothing here: the cases find it, and explain it better.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;

use lock_core::backend::force::ForceCondition;
use lock_core::{
    AcquireRequest, BackendError, BackendErrorKind, ForceRelease, LockBackend, LockKey,
};

use crate::ability::Ability;
use crate::case::Case;
use crate::cases::hooks::hook;
use crate::cases::steps::{HOLD, owner};
use crate::fixture::Fixture;
use crate::gap::{Declaration, Gap};
use crate::runner::block_on;

/// What a store and its fixture can do.
#[derive(Debug)]
pub(crate) struct Support {
    pub(crate) gaps: Vec<Gap>,
    pub(crate) abilities: Vec<Ability>,
}

/// The start of a fixture for [`Support::of`]. The order of the hooks lets each one find a store
/// that runs.
const PROBE: Case = Case {
    promise: "lifecycle",
    name: "declared_gaps_match_what_the_store_lacks",
    needs: &[Gap::CutConnections, Gap::Stall, Gap::Restart, Gap::Stop],
};

impl Support {
    /// The support of `F`, unless it pins its gaps. The first call starts a fixture.
    pub(crate) fn of<F: Fixture>() -> Option<&'static Self> {
        let search = || {
            let mut support = None;
            let probe = async { support = Some(Self::probe(F::start_for(&PROBE).await).await) };
            block_on(&"the search for gaps", F::PAUSED, Box::pin(probe));
            support.expect("the search for gaps has finished")
        };
        // The caller's thread may already run a runtime.
        let on_new_thread = || {
            let result = thread::spawn(search).join();
            result.unwrap_or_else(|panic| resume_unwind(panic))
        };
        (F::GAPS == [Gap::__Derived]).then(|| cell_of::<F>().get_or_init(on_new_thread))
    }

    /// The result of an earlier call of [`of`](Self::of).
    pub(crate) fn known<F: Fixture>() -> Option<&'static Self> {
        cell_of::<F>().get()
    }

    async fn probe<F: Fixture>(fixture: F) -> Self {
        let (client, operator) = (fixture.client().await, fixture.operator().await);
        let try_hook = async |gap, key: &LockKey| hook(&fixture, gap, key).await;
        let mut support = Self::measure(&client, operator, fixture.prefix(), try_hook).await;
        let key = new_key(fixture.prefix());
        for &gap in [Gap::Processes, Gap::Signals].iter().chain(PROBE.needs) {
            if !hook(&fixture, gap, &key).await {
                support.gaps.push(gap);
            } else if gap == Gap::Stall {
                fixture.stall(false).await;
            }
        }
        support
    }

    /// Finds all gaps but those of other processes, and of the hooks that disturb the store.
    pub(crate) async fn measure(
        client: &dyn LockBackend,
        operator: Option<Arc<dyn ForceRelease>>,
        prefix: &str,
        try_hook: impl AsyncFn(Gap, &LockKey) -> bool,
    ) -> Self {
        let capabilities = client.capabilities();
        let is_undeclared =
            |gap: &Gap| gap.declaration_in(&capabilities) == Declaration::Unsupported;
        let mut gaps: Vec<_> = Gap::ALL.iter().copied().filter(is_undeclared).collect();
        for gap in [Gap::Evict, Gap::Expire, Gap::Obstruct] {
            let key = new_key(prefix);
            if gap != Gap::Obstruct {
                try_take(client, &key).await;
            }
            if !try_hook(gap, &key).await {
                gaps.push(gap);
            }
        }
        gaps.extend(operator.is_none().then_some(Gap::ForceRelease));
        gaps.extend(capabilities.watched_expiry.then_some(Gap::Clock));

        let mut mends = false;
        let mut revokes = false;
        if let Some(operator) = operator {
            let key = new_key(prefix);
            let condition = ForceCondition::new().with_label("nobody");
            mends = is_supported(operator.force_release_if(&key, &condition).await);
            revokes = is_supported(operator.revoke(&key, &condition).await);
            try_take(client, &key).await;
            let details = operator.details(&key).await;
            let holder = details.ok().and_then(|mut details| details.holders.pop());
            let lacks_age = mends && holder.is_some_and(|holder| holder.age.is_none());
            gaps.extend(lacks_age.then_some(Gap::HolderAge));
        }
        let has_ability = |ability: &Ability| match ability {
            Ability::Mending | Ability::EachHolder if !mends => false,
            Ability::Revoking => revokes,
            _ => ability.is_declared_in(&capabilities),
        };
        let abilities = Ability::ALL.iter().copied().filter(has_ability).collect();
        Self { gaps, abilities }
    }
}

/// A static in a generic function is shared by all types, so this one is a map.
fn cell_of<F: Fixture>() -> &'static OnceLock<Support> {
    static CELLS: Mutex<BTreeMap<TypeId, &OnceLock<Support>>> = Mutex::new(BTreeMap::new());
    let mut cells = CELLS.lock().unwrap();
    let cell = cells.entry(TypeId::of::<F>());
    cell.or_insert_with(|| Box::leak(Box::default()))
}

fn new_key(prefix: &str) -> LockKey {
    let name = format!("probe-{}", &owner().expose()[..12]);
    LockKey::with_prefix(prefix, name).expect("a valid key")
}

async fn try_take(client: &dyn LockBackend, key: &LockKey) {
    let me = owner();
    let _ = client
        .try_acquire(AcquireRequest::new(key, &me, HOLD))
        .await;
}

pub(crate) fn is_supported<T>(result: Result<T, BackendError>) -> bool {
    !result.is_err_and(|error| error.kind() == BackendErrorKind::Unsupported)
}
