//! How to use fencelock. In your first hour, read these pages in this order:
//!
//! 1. [How it works](crate::guide::how_it_works): lease, deadline, loss and fencing token.
//! 2. [Which call to use](crate::guide::which_call): a closure, a guard, a job or an election.
//! 3. [One whole service](crate::guide::service): a tutorial with a test and two replicas.
//! 4. [Production](crate::guide::production): a deployment checklist, and the graceful stop.
//!
//! The other pages are for looking things up. If something goes wrong, start with
//! [Troubleshooting](crate::guide::troubleshooting). To run the guide's examples, enable the
//! feature `memory`.

#![allow(
    rustdoc::redundant_explicit_links,
    reason = "the pages need their link definitions outside rustdoc too"
)]

// A page links to the files of the others. `links.txt` defines the same labels first, as paths
// of rustdoc, and the first definition of a label counts.

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/how-it-works.md")]
pub mod how_it_works {}

#[doc = include_str!("guide/links.txt")]
#[cfg_attr(doctest, doc = fixtures::page!("src/guide/which-call.md"))]
#[cfg_attr(not(doctest), doc = include_str!("guide/which-call.md"))]
pub mod which_call {}

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/service.md")]
pub mod service {}

#[doc = include_str!("guide/links.txt")]
#[cfg_attr(doctest, doc = fixtures::page!("src/guide/production.md"))]
#[cfg_attr(not(doctest), doc = include_str!("guide/production.md"))]
pub mod production {}

// The module's own documentation follows the page, and shows the programs.
#[doc = include_str!("guide/links.txt")]
#[cfg_attr(doctest, doc = fixtures::page!("src/guide/recipes.md"))]
#[cfg_attr(not(doctest), doc = include_str!("guide/recipes.md"))]
pub mod recipes;

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/options.md")]
pub mod options {}

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/fairness.md")]
pub mod fairness {}

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/leader-election.md")]
pub mod leader_election {}

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/read-write-locks.md")]
pub mod read_write_locks {}

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/redlock.md")]
pub mod redlock {}

#[doc = include_str!("guide/links.txt")]
#[cfg_attr(doctest, doc = fixtures::page!("src/guide/scheduled-jobs.md"))]
#[cfg_attr(not(doctest), doc = include_str!("guide/scheduled-jobs.md"))]
pub mod scheduled_jobs {}

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/timeouts.md")]
pub mod timeouts {}

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/loss.md")]
pub mod loss {}

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/stores.md")]
pub mod stores {}

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/managed.md")]
pub mod managed {}

#[doc = include_str!("guide/testing.md")]
#[doc = "```no_run"]
#[doc = include_str!("../examples/testing.rs")]
#[doc = "```"]
#[cfg_attr(feature = "mock", doc = include_str!("guide/mock.md"))]
pub mod testing {}

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/operations.md")]
pub mod operations {}

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/troubleshooting.md")]
pub mod troubleshooting {}

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/guarantees.md")]
pub mod guarantees {}

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/migrating.md")]
pub mod migrating {}

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/upgrades.md")]
pub mod upgrades {}

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/why.md")]
pub mod why {}

pages_of_stores!();
