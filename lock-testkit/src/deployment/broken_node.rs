//! A client abandons a node that returns errors which the client does not recognize.

use super::Servers;
use super::steps::*;

/// The node behind the open connections responds to each request with [an unknown
/// error](super::Deployment::unknown_error), and new connections lead to a healthy one. The client
/// renews its held lock, takes others, and gets wake-ups.
pub async fn a_client_leaves_a_node_that_answers_with_unknown_errors(servers: Servers) {
    let (client, network) = servers.proxied().await;
    let locks = locks(&client);
    let guard = hold_renewed(&locks).await;
    let mut subscriber = Subscriber::new(&client).await;
    use_all_connections(&locks).await;
    is_renewed(&guard).await;

    network.each(|proxy| proxy.answer_with(servers.0.unknown_error()));
    is_renewed(&guard).await;
    use_all_connections(&locks).await;
    let other = servers.direct().await;
    subscriber.hears(&other).await;
    assert_entry_outlives(&other, &guard).await;
}
