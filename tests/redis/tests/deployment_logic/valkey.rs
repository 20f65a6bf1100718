//! Locks on Valkey.

use crate::setups::valkey::*;
use crate::support::fixture::Deployment;
use crate::support::*;

/// Its scripts, redirections and messages in a cluster are those of Redis.
mod cluster {
    use super::*;
    use crate::setups::steps::stay_held_while_their_slot_moves;
    use crate::support::fixture::shared;

    #[test]
    fn a_cluster_can_be_used_by_many_runtimes_at_once() {
        if Cluster::is_here() {
            let client = async || Cluster::client(shared::<Cluster>().urls()).await;
            runtimes::works_on_many_runtimes_at_once(client);
        }
    }

    #[tokio::test]
    async fn held_locks_are_never_absent_while_their_slot_moves() {
        if Cluster::is_here() {
            let cluster = Cluster::start();
            let backend = Cluster::client(cluster.urls()).await;
            stay_held_while_their_slot_moves(cluster, &backend).await;
        }
    }
}
