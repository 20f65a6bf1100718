//! The description of one deployment case.

use std::fmt;

use super::{Deployment, Servers};
use crate::runner::load::Load;
use crate::runner::table::{self, Function, ROWS, Row};
use crate::runner::{self, Plan};

/// One deployment case. It prints itself as `topic::name`.
#[derive(Debug, Clone, Copy)]
pub struct Case(&'static Row);

impl Case {
    /// The cases of every topic.
    pub fn of_every_topic() -> impl Iterator<Item = Self> {
        ROWS.iter().filter_map(Self::of_row)
    }

    fn of_row(row: &'static Row) -> Option<Self> {
        matches!(row.function, Function::Deployment(_)).then_some(Self(row))
    }

    /// The case `topic::name`.
    ///
    /// # Panics
    ///
    /// If there is none.
    #[must_use]
    pub fn named(name: &str) -> Self {
        let case = table::find(name).and_then(Self::of_row);
        case.unwrap_or_else(|| panic!("there is no deployment case {name}"))
    }

    /// Starts a deployment of type `D`, and runs this case on a runtime of its own.
    ///
    /// # Panics
    ///
    /// If the backend breaks the case's promise, or the case takes longer than two minutes.
    pub fn run<D: Deployment>(self) {
        let Function::Deployment(function) = self.0.function else {
            unreachable!("`of_row` has checked it");
        };
        let topic = self.0.case.promise;
        runner::run(&self.0.case, D::is_here, || {
            if let Some((_, reason)) = D::TOPIC_GAPS.iter().find(|(gap, _)| *gap == topic) {
                return Err((*reason).to_owned());
            }
            let mut plan = Plan::new(&self.0.case, async move {
                function(Servers::new(D::start().await)).await;
            });
            if D::HAS_COSTLY_REQUESTS && topic == "late_copies" {
                plan.load = Load::Heavy;
            }
            Ok(plan)
        });
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.case.path())
    }
}
