//! A login that gets no response, as behind a load balancer with one dead target.

use crate::support::stalls::{in_time, unless_stalled};
use crate::support::*;

/// One call finds the connection closed. The next one waits for a connection for one second, the
/// default. The second login starts after that time, and serves the third call.
#[tokio::test]
async fn one_hung_login_fails_at_most_two_calls() {
    let server = RedisServer::start();
    unless_stalled(async || {
        let proxy = Proxy::start(server.port()).await;
        let backend = Backend::builder(proxy.url()).connect().await?;
        let locks = Locks::new(backend);
        works(&locks.lock("before")).await;
        let connections = proxy.connections();
        proxy.ignore_new().await;
        proxy.reset_all();
        let serve_the_second_login = async {
            eventually("a login hangs", async || proxy.connections() > connections).await;
            proxy.serve_new().await;
        };
        let start = Moment::now();
        let mut failed_calls = 0;
        let call_until_success = async {
            while failed_calls < 10 && locks.lock("after").status().await.is_err() {
                failed_calls += 1;
            }
        };
        tokio::join!(serve_the_second_login, call_until_success);
        println!("a call succeeded after {:?}", start.elapsed());
        in_time(failed_calls <= 2, &format!("{failed_calls} calls failed"))
    })
    .await;
}
