//! Flaws in what an operator sees, in a forced release with a condition, and in its report.

use super::Row;
use crate::broken::Flaw::*;

pub(super) const MENDING: &[Row] = &[
    (
        AgeCountsFromTheRenewal,
        &["mending::the_age_of_a_holder_counts_from_its_grant"],
    ),
    (HidesTheWaiters, &["mending::details_list_the_waiters"]),
    (ListsOneHolder, &["each_holder::details_list_each_holder"]),
    (
        ForceIgnoresTheToken,
        &["mending::force_with_a_token_spares_the_next_holder"],
    ),
    (
        ForceMatchesAPartOfTheLabel,
        &["mending::force_with_a_label_compares_the_whole_label"],
    ),
    (
        ForceGivesNoTokenWithACondition,
        &["mending::tokens_rise_across_force_with_a_condition"],
    ),
    (
        ForceSendsNoWakeUpsWithACondition,
        &["mending::force_with_a_condition_wakes_the_waiters"],
    ),
    (
        ForceIgnoresTheLabel,
        &["each_holder::force_with_a_label_leaves_the_other_holders"],
    ),
    (
        RevokeDeletes,
        &["revoking::the_next_holder_starts_after_the_deadline_of_a_revoked_one"],
    ),
    (
        RevokeReadsThenWrites,
        &["revoking::a_revocation_keeps_the_last_renewal"],
    ),
    (
        RevokeIgnoresTheLabel,
        &[
            "revoking::a_revocation_marks_the_label",
            "revoking::a_revocation_leaves_the_other_readers",
        ],
    ),
    (
        DoubtsLateReleases,
        &["past_loss::run_reports_a_loss_after_other_holders_came_and_went"],
    ),
];
