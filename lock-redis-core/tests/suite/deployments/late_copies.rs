//! Late copies behind Sentinel and on a cluster, which open connections in their own ways.

use super::sentinel::{monitor, start};
use crate::suite::late_copies::{self, Stage};
use crate::suite::support::*;

/// The port and the parameters in the URL of a stage's proxy.
fn port_and_parameters(url: &str) -> (u16, &str) {
    let (address, parameters) = url.split_once('?').unwrap();
    let (_, port) = address.rsplit_once(':').unwrap();
    (port.parse().unwrap(), parameters)
}

/// The sentinel names the proxy as the primary.
async fn behind_sentinel(case: impl AsyncFn(&Stage<'_>)) {
    let sentinel = start();
    let sentinel = &sentinel.sentinels[0];
    let connect = async |url: String| {
        let (port, parameters) = port_and_parameters(&url);
        monitor(sentinel, &format!("p{port}"), port);
        let builder = Backend::sentinel([sentinel.url()], format!("redis://p{port}?{parameters}"));
        patient(builder).connect().await.unwrap()
    };
    late_copies::run_with(&RedisServer::start(), connect, case).await;
}

/// Each variant has a cluster of one node, which announces the port of the proxy.
#[cfg(feature = "cluster")]
async fn on_a_cluster(case: impl AsyncFn(&Stage<'_>)) {
    let clusters = late_copies::VARIANTS
        .map(|variant| (variant, RedisCluster::with(&RedisOptions::new(), 1, 0)));
    let runs = clusters.iter().map(async |(variant, cluster)| {
        let connect = async |url: String| {
            super::steps::announce(cluster, vec![port_and_parameters(&url).0]).await;
            patient(Backend::cluster([url])).connect().await.unwrap()
        };
        late_copies::run_variant(&cluster.nodes[0], *variant, &connect, &case).await;
    });
    futures_util::future::join_all(runs).await;
}

macro_rules! cases {
    ($run:ident) => {
        use super::*;

        #[tokio::test]
        async fn a_late_attempt_changes_no_held_lock() {
            $run(async |stage| late_copies::attempts(stage, 1, 1).await).await;
        }

        #[tokio::test]
        async fn a_late_release_leaves_the_next_holder_alone() {
            $run(late_copies::release).await;
        }

        #[tokio::test]
        async fn a_late_renew_for_ends_no_entry_before_its_guard() {
            $run(late_copies::renew_for).await;
        }
    };
}

mod sentinel {
    cases!(behind_sentinel);
}

#[cfg(feature = "cluster")]
mod cluster {
    cases!(on_a_cluster);
}
