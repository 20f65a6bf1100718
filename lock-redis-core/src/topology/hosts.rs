//! Checks each sentinel or cluster node of a URL, for operators.

use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use lock_core::backend::force::Finding;

use super::cluster::{Cluster, ClusterInfo};
use super::{Deployment, Server, Topology};

impl Deployment {
    pub(crate) async fn diagnose_hosts(&self) -> Vec<Finding> {
        Finding::of_hosts(match &self.topology {
            Topology::Server(Server::Sentinels(sentinels)) => sentinels.ask_each().await,
            Topology::Cluster(info) if info.seeds.len() > 1 => {
                let asked = info.seeds.iter().map(|seed| async {
                    let cluster = Cluster::new(Arc::new(ClusterInfo {
                        seeds: vec![seed.clone()],
                        template: info.template.clone(),
                        slots: Mutex::default(),
                    }));
                    let owners = cluster.owners().await;
                    let first = owners.map(|_| cluster.slots().least_primary_id());
                    (seed.to_string(), first)
                });
                join_all(asked).await
            }
            _ => Vec::new(),
        })
    }
}
