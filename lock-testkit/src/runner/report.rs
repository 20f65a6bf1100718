//! Which cases run for a fixture, and which are skipped and why.

use std::any::type_name;
use std::fmt;

use crate::ability::Ability;
use crate::case::Case;
use crate::cases::CASES;
use crate::fixture::{Fixture, has_ability};
use crate::gap::Gap;
use crate::runner::load;
use crate::runner::support::Support;

/// Which cases run for a fixture, and which are skipped. It prints itself as a Markdown table.
///
/// If the fixture pins its gaps, the report needs no running store. Otherwise the kit starts one to
/// find them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    fixture: &'static str,
    is_here: bool,
    rows: Vec<(Case, Vec<Gap>)>,
    /// The cases that [`Fixture::SKIPS_HEAVY_CASES`] skips.
    too_heavy: Vec<Case>,
    /// The abilities that the fixture does not declare. Their cases have no rows.
    not_tested: Vec<Ability>,
}

impl Report {
    /// Creates the report for `F`.
    #[must_use]
    pub fn of<F: Fixture>() -> Self {
        let is_here = F::is_here();
        if is_here {
            Support::of::<F>();
        }
        let cases = CASES.iter().filter(|case| case.is_meant_for::<F>());
        let abilities = Ability::ALL.iter().copied();
        Self {
            fixture: type_name::<F>(),
            is_here,
            rows: cases.map(|case| (*case, case.lacks::<F>())).collect(),
            too_heavy: CASES
                .iter()
                .copied()
                .filter(load::is_skipped::<F>)
                .collect(),
            not_tested: abilities
                .filter(|ability| !has_ability::<F>(*ability))
                .collect(),
        }
    }

    fn runs(&self, case: &Case, lacks: &[Gap]) -> bool {
        self.is_here && lacks.is_empty() && !self.too_heavy.contains(case)
    }

    /// The cases that are run.
    pub fn tested(&self) -> impl Iterator<Item = &Case> {
        self.rows
            .iter()
            .filter(|(case, lacks)| self.runs(case, lacks))
            .map(|(case, _)| case)
    }

    /// The cases that are skipped, and the gaps that cause it. If the store is [not
    /// available](Fixture::is_here), all cases are skipped, even those without gaps.
    ///
    /// The cases of an [`Ability`] that the store is not known to have are neither tested nor
    /// skipped.
    pub fn skipped(&self) -> impl Iterator<Item = (&Case, &[Gap])> {
        self.rows
            .iter()
            .filter(|(case, lacks)| !self.runs(case, lacks))
            .map(|(case, lacks)| (case, lacks.as_slice()))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "`{}`: {} cases tested, {} skipped.\n",
            self.fixture,
            self.tested().count(),
            self.skipped().count()
        )?;
        writeln!(f, "| Case | Needs | |\n|---|---|---|")?;
        for (case, lacks) in &self.rows {
            let needs: Vec<_> = case.needs.iter().map(|need| format!("{need:?}")).collect();
            write!(f, "| `{}` | {} | ", case.path(), needs.join(", "))?;
            if !self.is_here {
                writeln!(f, "**skipped**: the store is not available |")?;
            } else if self.too_heavy.contains(case) {
                writeln!(f, "**skipped**: a heavy case |")?;
            } else if case.name == "a_lock_stays_held_while_its_holder_computes" {
                writeln!(f, "only with `Capabilities::any_runtime` |")?;
            } else if lacks.is_empty() {
                writeln!(f, "tested |")?;
            } else {
                let lacks: Vec<_> = lacks.iter().map(ToString::to_string).collect();
                writeln!(f, "**skipped**: no {} |", lacks.join(", no "))?;
            }
        }
        for ability in &self.not_tested {
            let promise = ability.promise();
            writeln!(
                f,
                "| `{promise}::*` | | not tested: `Fixture::ALSO` lacks `Ability::{ability:?}` |"
            )?;
        }
        Ok(())
    }
}
