//! A restart of the API server, which denies all users until it has read their roles.

use std::time::Duration;

use lock_core::{Candidate, LockOptions, Locks};
use lock_kubernetes::KubernetesBackend;
use lock_testkit::eventually;

use crate::server::{self, ApiServer};

#[tokio::test(flavor = "multi_thread")]
async fn candidates_outlast_a_restart_of_the_api_server() {
    if !server::is_here() {
        return;
    }
    let mut server = ApiServer::start("");
    let namespace = server.new_namespace();
    server.allow_only("app", &namespace);
    let mut candidates = Vec::new();
    for _ in 0..6 {
        let url = server.url("app", server.port(), &namespace);
        let backend = KubernetesBackend::builder(url).connect_lazy().unwrap();
        // Frequent attempts meet the short time without roles.
        let locks = Locks::new(backend)
            .with_options(LockOptions::default().with_recheck(Duration::from_millis(100)));
        drop(locks.lock("accepted").acquire().await.unwrap());
        candidates.push(locks.election("leader").spawn());
    }
    server.restart();
    while !candidates.is_empty() {
        let leader = || candidates.iter().position(Candidate::is_leader);
        eventually("a candidate leads", async || {
            assert!(
                !candidates.iter().any(Candidate::has_ended),
                "{candidates:?}"
            );
            leader().is_some()
        })
        .await;
        candidates.remove(leader().unwrap()).stop().await.unwrap();
    }
}
