//! Connections that the application made itself.

use lock_redis::redis::Client;

use crate::redis_rs::given::*;
use crate::suite::scale::a_hundred_waiters_do_not_delay_releases;
use crate::support::*;

#[tokio::test]
async fn external_connections_work() {
    let server = RedisServer::start();
    let client = Client::open(server.url()).unwrap();
    let (managed, multiplexed) = (managed(&client).await, multiplexed(&client).await);
    let own = Backend::from_client(client);
    for backend in [&multiplexed, &managed, &own] {
        round_trip(backend).await;
    }
    assert!(multiplexed.wakeups().is_none() && !multiplexed.capabilities().wakeups);
    assert!(managed.wakeups().is_none() && !managed.capabilities().resends);
    assert!(own.wakeups().is_some() && own.capabilities().wakeups);
    assert!(own.capabilities().any_runtime && !managed.capabilities().any_runtime);
}

#[tokio::test]
async fn a_hundred_waiters_on_one_connection_do_not_delay_its_releases() {
    let server = RedisServer::start();
    let client = Client::open(server.url()).unwrap();
    let backend = multiplexed(&client).await;
    let clients = [backend.clone(), backend].map(|it| Locks::new(it).with_options(lasting()));
    a_hundred_waiters_do_not_delay_releases(clients, async || sleep(500 * MS).await).await;
    // This one, and that of the test itself.
    eventually("two connections", async || connections(&server) == 2).await;
}

#[tokio::test]
async fn a_lock_survives_a_new_login_of_the_connection() {
    let server = RedisServer::start();
    server.add_user("first", "pw", "~* &* +@all");
    server.add_user("second", "pw", "~* &* +@all");
    let client = Client::open(server.url_for("first", "pw")).unwrap();
    let config = lock_redis::redis::AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None);
    let connection = client.get_multiplexed_async_connection_with_config(&config);
    let mut connection = connection.await.unwrap();
    let backend = Backend::from_connection(connection.clone());
    let mine = owner();
    take(&backend, &key("held"), &mine).await;
    let mut login = lock_redis::redis::cmd("AUTH");
    login.arg("second").arg("pw");
    login.exec_async(&mut connection).await.unwrap();
    server.cli(&["ACL", "DELUSER", "first"]);
    still_held(backend.release(&key("held"), &mine).await);
}

mod deployments {
    use super::*;

    #[tokio::test]
    async fn the_certificates_of_an_external_client_are_used() {
        use lock_testkit::server::{Authority, RedisOptions};

        choose_provider();
        let authority = Authority::new();
        let server = RedisOptions::new().with_tls(authority.localhost()).start();
        let client =
            Client::build_with_tls(server.url(), trusting(&authority.certificate())).unwrap();
        round_trip(&Backend::from_client(client)).await;
    }
}
