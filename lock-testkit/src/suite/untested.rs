//! Which tests do not apply to a store, and what its author can add so that they do.

use super::profile::Profile;
use crate::ability::Ability;
use crate::case::Case;
use crate::gap::Gap;
use crate::runner::table::{ROWS, is_group};

/// Why a test does not apply.
pub(super) struct Lack {
    /// It follows the word "no".
    pub(super) what: String,
    pub(super) remedy: &'static str,
}

const NOT_FOR_RECORDS: &str = "nothing to add: a `RecordBackend` does not have it";

/// The cases that need only a server and a client.
pub(super) fn cases() -> impl Iterator<Item = &'static Case> {
    let cases = ROWS.iter().map(|row| &row.case);
    cases.filter(|case| !is_group(case.promise, &["operations"]))
}

/// The first thing that `case` needs and the store lacks.
pub(super) fn lack(profile: &Profile, case: &Case) -> Option<Lack> {
    let lack_of_gap = |gap: &Gap| {
        profile.gaps.contains(gap).then(|| Lack {
            what: gap.to_string(),
            remedy: remedy_for_gap(*gap, profile.is_record_store),
        })
    };
    if let Some(lack) = case.needs.iter().find_map(lack_of_gap) {
        return Some(lack);
    }
    let is_missing = |ability: &Ability| !profile.abilities.contains(ability);
    if let Some(ability) = case.ability().filter(is_missing) {
        return Some(lack_of_ability(ability));
    }
    let (what, remedy) = match (case.promise, case.name) {
        ("contract", _) if !profile.is_record_store => (
            "`RecordBackend`",
            "if your backend wraps one, call its `check_contract` in a test",
        ),
        ("extended", name) if name.starts_with("a_list_") && !profile.lists => {
            ("list of locks", "implement `list`")
        }
        (_, "a_lock_stays_held_while_its_holder_computes") if !profile.works_on_any_runtime => (
            "client that works on any runtime",
            "declare `Capabilities::any_runtime`, if no connection belongs to one runtime",
        ),
        ("late_copies", _) if !profile.traffic.is_readable => (
            "protocol with keys and owners in plain text",
            "connect without TLS or compression, if the store allows that",
        ),
        _ => return None,
    };
    Some(Lack {
        what: what.to_owned(),
        remedy,
    })
}

const fn remedy_for_gap(gap: Gap, is_record_store: bool) -> &'static str {
    match gap {
        Gap::Order | Gap::Expire if is_record_store => NOT_FOR_RECORDS,
        Gap::Wakeups if is_record_store => {
            "implement `RecordStore::wakeups`. Waiters poll until then"
        }
        Gap::Clock => {
            "implement `RecordStore::now` and `Stored::written`, without `without_stamps`"
        }
        Gap::Fencing => "implement and declare `Capabilities::fencing`",
        Gap::Wakeups => "implement and declare `Capabilities::wakeups`",
        Gap::Order => "implement and declare `Capabilities::order`",
        Gap::HandOver => "implement and declare `Capabilities::hand_over`",
        Gap::AnyTtl => "implement and declare `Capabilities::any_ttl`",
        Gap::SurvivesRestart => {
            "declare `Capabilities::survives_restart`, if the store keeps its data"
        }
        Gap::SendsOnce => "nothing to add: the client declares `Capabilities::resends`",
        Gap::Evict => "implement `TcpFixture::evict`",
        Gap::Expire => "implement `TcpFixture::expire`",
        Gap::Obstruct => "implement `TcpFixture::obstruct`",
        Gap::HolderAge => "return it from `ForceRelease::details`, if the store knows it",
        Gap::ForceRelease => "implement `ForceRelease`",
        Gap::Restart
        | Gap::Stop
        | Gap::Stall
        | Gap::CutConnections
        | Gap::Processes
        | Gap::Signals
        | Gap::__Derived => "nothing to add: the kit derives it",
    }
}

fn lack_of_ability(ability: Ability) -> Lack {
    let (what, remedy) = match ability {
        Ability::Shared => (
            "shared lock",
            "implement and declare `Capabilities::shared`",
        ),
        Ability::Counted => ("semaphore", "implement and declare `Capabilities::counted`"),
        Ability::Mending => (
            "forced release with a condition",
            "implement `force_release_if` and `details` of `ForceRelease`",
        ),
        Ability::EachHolder => (
            "forced release of one holder of a semaphore",
            "implement semaphores, and `force_release_if` and `details` of `ForceRelease`",
        ),
        Ability::Revoking => ("revocation", "implement `ForceRelease::revoke`"),
        Ability::PastLoss => (
            "report of an earlier loss",
            "nothing to add: the kit tests it on each store",
        ),
    };
    Lack {
        what: what.to_owned(),
        remedy,
    }
}
