//! # The programs
//!
//! These are the files of the folder `examples` to which the recipes link.
//!
//! ## Example: `payment`
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/payment.rs")]
#![doc = "```"]
//!
//! ## Example: `nightly`
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/nightly.rs")]
#![doc = "```"]
//!
//! ## Example: `shutdown`
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/shutdown.rs")]
#![doc = "```"]
//!
//! ## Example: `leader`
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/leader.rs")]
#![doc = "```"]
//!
//! ## Example: `transfer`
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/transfer.rs")]
#![doc = "```"]
//!
//! ## Example: `refresh`
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/refresh.rs")]
#![doc = "```"]
//!
//! ## Example: `single_flight`
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/single_flight.rs")]
#![doc = "```"]
//!
//! ## Example: `readers`
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/readers.rs")]
#![doc = "```"]
//!
//! ## Example: `exports`
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/exports.rs")]
#![doc = "```"]
//!
//! ## Example: `shards`
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/shards.rs")]
#![doc = "```"]
//!
//! ## Example: `in_order`
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/in_order.rs")]
#![doc = "```"]
//!
//! ## Example: `blocking_code`
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/blocking_code.rs")]
#![doc = "```"]
//!
//! ## Example: `bank`
//!
#![cfg_attr(feature = "postgres-sqlx-0_9", doc = "```no_run")]
#![cfg_attr(not(feature = "postgres-sqlx-0_9"), doc = "```text")]
#![doc = include_str!("../../examples/bank.rs")]
#![doc = "```"]
//!
//! ## Example: `two_locks`
//!
#![doc = "```text"]
#![doc = include_str!("../../examples/two_locks/mod.rs")]
#![doc = "```"]
//!
#![doc = "```text"]
#![doc = include_str!("../../examples/two_locks/advisory.rs")]
#![doc = "```"]
//!
#![doc = "```text"]
#![doc = include_str!("../../examples/two_locks/lease_row.rs")]
#![doc = "```"]
//!
#![doc = "```text"]
#![doc = include_str!("../../examples/two_locks/redis_key.rs")]
#![doc = "```"]
//!
//! # A whole service
//!
//! [One whole service](crate::guide::service) runs this program. The files after it deploy it.
//!
#![doc = "```no_run"]
#![doc = include_str!("../../examples/service.rs")]
#![doc = "```"]
//!
//! ## A systemd unit
//!
#![doc = "```ini"]
#![doc = include_str!("../../examples/service/shop.service")]
#![doc = "```"]
//!
//! ## A Dockerfile
//!
#![doc = "```dockerfile"]
#![doc = include_str!("../../examples/service/Dockerfile")]
#![doc = "```"]
//!
//! ## A Kubernetes Deployment
//!
#![doc = "```yaml"]
#![doc = include_str!("../../examples/service/kubernetes.yaml")]
#![doc = "```"]
//!
//! ## A crontab line
//!
#![doc = "```text"]
#![doc = include_str!("../../examples/service/crontab")]
#![doc = "```"]
//!
//! ## Alert rules
//!
#![doc = "```yaml"]
#![doc = include_str!("../../examples/service/alerts.yaml")]
#![doc = "```"]
