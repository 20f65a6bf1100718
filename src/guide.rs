//! How to use fencelock, by topic.
//!
//! | Chapter | Content |
//! |---|---|
//! | [`recipes`] | small programs for common tasks: answer 409, run a job once a night, shut down, elect a leader, take several locks, limit how many run |
//! | [`time`] | ttl, wait, renewal, and what happens when many tasks want one lock |
//! | [`sharing`] | shared locks, which have several holders: readers and a writer, semaphores |
//! | [`loss`] | what a lost lock means, and how fencing tokens stop late writes |
//! | [`stores`] | choosing a store, connecting to it, what it needs, and a quorum of several |
//! | [`managed`] | Managed Redis: ElastiCache, MemoryDB, Azure, Memorystore, Upstash, Redis Enterprise, Dragonfly, KeyDB |
//! | [`testing`] | tests without a server and without waiting |
//! | [`operations`] | a checklist, health check, metrics, log events, troubleshooting, seeing and releasing locks |
//! | [`guarantees`] | what is guaranteed under which conditions, what is not, and the terms |
//! | [`migrating`] | coming from redis-py, rslock or a hand-written lock |
//!
//! A store can add a chapter with the name of its feature: what it stores, its connections,
//! failover, and the rights of the user. The feature `fred` adds the chapter `redis`.

// A chapter links to the files of the others. `links.txt` defines the same labels first, as paths
// of rustdoc, and the first definition of a label counts.

pub mod recipes;

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/time.md")]
pub mod time {}

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/sharing.md")]
pub mod sharing {}

#[doc = include_str!("guide/loss.md")]
pub mod loss {}

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/stores.md")]
pub mod stores {}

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
#[doc = include_str!("guide/guarantees.md")]
pub mod guarantees {}

#[doc = include_str!("guide/links.txt")]
#[doc = include_str!("guide/migrating.md")]
pub mod migrating {}

chapters_of_stores!();
