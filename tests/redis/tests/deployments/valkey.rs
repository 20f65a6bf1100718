//! Locks on Valkey.

use lock_testkit::server::Program;

use crate::setups::valkey::*;
use crate::support::fixture::Deployment;
use crate::support::*;

#[tokio::test]
async fn a_server_says_whether_it_may_evict_locks() {
    if !Program::Valkey.is_here() {
        return;
    }
    let evicting = ["--maxmemory", "100mb", "--maxmemory-policy", "volatile-lru"];
    let server = Valkey::options().with_args(evicting).start();
    server.add_user("least", "pw", LEAST_RIGHTS);
    for (url, answer) in [
        (server.url(), Some(true)),
        (server.url_for("least", "pw"), None),
    ] {
        let backend = connected(url).await;
        assert_eq!(backend.may_evict().await.unwrap(), answer);
    }
    assert_eq!(refusals(&server), Vec::<String>::new());
}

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
