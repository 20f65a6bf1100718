//! Whether locks use our connections or the application's. Either way, they are in the database
//! that the application's connection uses, where version 0.1.4 keeps them.

use futures_util::future::join_all;
use lock_core::backend::force::Verdict;

use super::*;

/// Whether a lock of `backend` is taken over the connection of `client`.
async fn shares(server: &RedisServer, client: &Client, backend: &Backend) -> bool {
    let id = command(client, &["CLIENT", "ID"]).await;
    let (key, mine) = (key("any"), owner());
    granted(Ok(known(async || attempt(backend, &key, &mine).await).await));
    still_held(backend.release(&key, &mine).await);
    let connection = server.cli(&["CLIENT", "LIST", "ID", &id]).text();
    connection.contains("cmd=eval")
}

fn markers(server: &RedisServer) -> usize {
    server.cli(&["KEYS", "*probe*"]).array().len()
}

#[tokio::test]
async fn concurrent_first_calls_share_one_check_that_leaves_no_key() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let writes = proxy.on(Match::command(["SET"])).count();
    let (client, backend) = client_and_backend(&proxy.url()).await;
    let backend = &backend;
    join_all((0..50).map(|n| async move { take(backend, &key(&n.to_string()), &owner()).await }))
        .await;
    assert_eq!(writes.count(), 1);
    assert_eq!(markers(&server), 0);
    assert!(!shares(&server, &client, backend).await);
}

#[tokio::test]
async fn a_database_that_was_selected_after_init_has_the_locks() {
    let server = RedisServer::start();
    let (client, backend) = client_and_backend(&server.url()).await;
    let before = connections(&server);
    command(&client, &["SELECT", "3"]).await;
    take(&backend, &key("k"), &owner()).await;
    assert_eq!(entries(&server), Vec::<String>::new());
    eventually("our connection is closed", async || {
        connections(&server) <= before
    })
    .await;
    let other = connected(format!("{}/3", server.url())).await;
    busy(attempt(&other, &key("k"), &owner()).await);

    let findings = backend.diagnose(&key("check")).await;
    let finding = findings.iter().find(|it| it.topic == "connection");
    assert_eq!(finding.unwrap().verdict, Verdict::Warning);
}

#[tokio::test]
async fn sharing_the_applications_connection_is_a_warning_without_a_secret() {
    let server = RedisOptions::new().with_password("very-secret").start();
    let client = client(&server.url()).await;
    let (log, _listening) = log::Log::start(tracing::Level::WARN);
    round_trip(&Backend::from_client(client.clone()).unwrap()).await;
    assert_eq!(log.text(), "");
    sharing_client(&client).await;
    let log = log.text();
    assert!(
        log.contains("a different database") && log.contains("`Config`"),
        "{log}"
    );
    assert!(!log.contains("very-secret"), "{log}");
}

#[tokio::test]
async fn a_client_that_logs_in_after_init_keeps_its_locks() {
    // The user of the settings cannot log in any more, or lacks a permission, or may lose one.
    for rules in [
        "off",
        "-@scripting",
        "resetkeys",
        "resetchannels",
        "-acl",
        "on",
    ] {
        let server = RedisServer::start();
        server.add_user("first", "pw", "~* &* +@all");
        server.add_user("second", "pw", "~* &* +@all");
        let (client, backend) = client_and_backend(&server.url_for("first", "pw")).await;
        command(&client, &["AUTH", "second", "pw"]).await;
        server.cli(&["ACL", "SETUSER", "first", rules]);
        take(&backend, &key("k"), &owner()).await;
        busy(attempt(&connected(server.url()).await, &key("k"), &owner()).await);
        assert!(shares(&server, &client, &backend).await, "{rules}");
        assert_eq!(markers(&server), 0);
    }
}

#[tokio::test]
async fn the_least_permissions_for_a_prefix_suffice_for_our_connections() {
    let server = RedisServer::start();
    server.add_user("least", "pw", &format!("{LEAST_RIGHTS} {RIGHTS_TO_ASK}"));
    server.add_user(
        "asks",
        "pw",
        &format!("{LEAST_RIGHTS} {RIGHTS_TO_ASK} +acl|whoami"),
    );
    for user in ["asks", "least"] {
        assert_eq!(refusals(&server), Vec::<String>::new());
        let (client, backend) = client_and_backend(&server.url_for(user, "pw")).await;
        take(&backend, &prefixed(user), &owner()).await;
        let id = command(&client, &["CLIENT", "ID"]).await;
        take(&backend, &prefixed(&id), &owner()).await;
        let connection = server.cli(&["CLIENT", "LIST", "ID", &id]).text();
        assert!(!connection.contains("cmd=eval"), "{connection}");
    }
}

#[tokio::test]
async fn a_refused_connection_or_a_timeout_chooses_no_route() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let (client, backend) = client_and_backend(&proxy.url()).await;
    let lock = Locks::new(backend.clone()).lock("k");
    let lock = lock.with_options(LockOptions::default().with_op_timeout(200 * MS));
    let fails_unsent = async || {
        let error = lock.try_acquire().await.unwrap_err();
        assert!(error.is_retryable() && !is_unknown(&error), "{error}");
        assert!(!exists(&server, "k"));
    };
    proxy.refuse_new().await;
    fails_unsent().await;
    proxy.serve_new().await;
    let gate = Gate::new();
    proxy
        .on(Match::command(["SET"]))
        .action(Action::hold_request(&gate));
    fails_unsent().await;
    gate.open();
    assert!(!shares(&server, &client, &backend).await);
}

#[tokio::test]
async fn a_marker_that_the_server_loses_chooses_no_route() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let (client, backend) = client_and_backend(&proxy.url()).await;
    let gate = Gate::new();
    proxy
        .on(Match::command(["EVAL"]))
        .nth(1)
        .action(Action::hold_request(&gate));
    let (key, mine) = (key("k"), owner());
    let (first, ()) = tokio::join!(attempt(&backend, &key, &mine), async {
        eventually("the marker is written", async || markers(&server) == 1).await;
        server.cli(&["FLUSHALL"]);
        gate.open();
    });
    assert_eq!(first.unwrap_err().kind(), BackendErrorKind::Transient);
    assert!(!shares(&server, &client, &backend).await);
}

#[tokio::test]
async fn a_full_server_is_inspected_and_chooses_no_route() {
    let server = RedisServer::start();
    let mine = owner();
    take(&connected(server.url()).await, &key("k"), &mine).await;
    let (client, backend) = client_and_backend(&server.url()).await;
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    assert!(backend.inspect(&key("k")).await.unwrap().is_some());
    still_held(backend.release(&key("k"), &mine).await);
    let error = attempt(&backend, &key("k"), &owner()).await.unwrap_err();
    assert_error(&error, BackendErrorKind::Transient, "OOM");
    server.cli(&["CONFIG", "SET", "maxmemory", "0"]);
    assert!(!shares(&server, &client, &backend).await);
}

#[tokio::test]
async fn a_proxy_without_the_acl_command_gets_our_connections() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let unsupported = Action::inject("-unsupported command 'ACL'\r\n");
    let questions = proxy.on(Match::command(["ACL"]));
    questions.always().action(unsupported);
    let (client, backend) = client_and_backend(&proxy.url()).await;
    round_trip(&backend).await;
    assert!(!shares(&server, &client, &backend).await);
}

#[tokio::test]
async fn a_silent_or_demoted_connection_of_the_application_is_named_as_the_cause() {
    let case = async |fault: Action, op_timeout: Duration| {
        let server = RedisServer::start();
        let proxy = Proxy::start(server.port()).await;
        let (client, backend) = client_and_backend(&proxy.url()).await;
        let mut connections = client.reconnect_rx();
        let markers = proxy.on(Match::command(["SET"])).always().action(fault);
        let options = LockOptions::default().with_op_timeout(op_timeout);
        let lock = Locks::new(backend).lock("k").with_options(options);
        let (first, ()) = tokio::join!(lock.try_acquire(), markers.reach(1));
        first.unwrap_err();
        let error = lock.try_acquire().await.unwrap_err();
        assert!(error.is_retryable() && !is_unknown(&error), "{error}");
        let text = printed(&error);
        assert!(text.contains("application's client"), "{text}");
        assert!(text.contains("with a URL"), "{text}");
        assert!(connections.try_recv().is_err(), "the client reconnected");
    };
    let demoted = Action::inject("-READONLY You can't write against a read only replica.\r\n");
    tokio::join!(
        case(Action::stall_replies(), 200 * MS),
        case(Action::stall_replies(), 20 * SECOND),
        case(demoted, 20 * SECOND),
    );
}
