//! The password or the permissions of a user change while it holds a lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;

use crate::support::*;

const SECRETS: [&str; 2] = ["very-secret-old", "very-secret-new"];

fn assert_no_secret(error: &LockError) {
    let printed = printed(error);
    for secret in SECRETS {
        assert!(!printed.contains(secret), "{printed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_is_lost_at_its_deadline_after_its_user_loses_access() {
    let new = format!(">{}", SECRETS[1]);
    let changes: [&[&str]; 3] = [
        &["ACL", "SETUSER", "app", "resetpass", &new],
        &["ACL", "SETUSER", "app", "off"],
        &["ACL", "DELUSER", "app"],
    ];
    join_all(changes.map(async |change| {
        let server = RedisServer::start();
        let restore_access = || server.add_user("app", SECRETS[0], "~* &* +@all");
        restore_access();
        let url = server.url_for("app", SECRETS[0]);
        let revoke_access = || {
            let accepted = server.cli(change);
            assert!(!matches!(accepted, Reply::Error(_)), "{accepted:?}");
            server.cli(&["CLIENT", "KILL", "USER", "app"]);
        };
        a_lock_is_lost_at_its_deadline(&server, &url, revoke_access, restore_access).await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_is_lost_at_its_deadline_after_the_servers_password_changes() {
    let [old, new] = SECRETS;
    let server = RedisOptions::new().with_password(old).start();
    let change = |from: &str, to: &str| {
        let set = format!("AUTH {from}\nCONFIG SET requirepass {to}");
        let kill = "CLIENT KILL TYPE normal\nCLIENT KILL TYPE pubsub";
        tell(server.port(), &format!("{set}\n{kill}"));
    };
    let (revoke_access, restore_access) = (|| change(old, new), || change(new, old));
    a_lock_is_lost_at_its_deadline(&server, &server.url(), revoke_access, restore_access).await;
}

/// The user of `url` loses access while it holds one lock and waits for another, and gets it back.
async fn a_lock_is_lost_at_its_deadline(
    server: &RedisServer,
    url: &str,
    revoke_access: impl FnOnce(),
    restore_access: impl FnOnce(),
) {
    let client = Locks::new(connected(url).await).with_options(lasting());
    let other = locks(server).await.lock("other");
    let held = other.try_acquire().await.unwrap();
    let lock = client.lock("k").with_ttl(4 * SECOND);
    let guard = lock.with_op_timeout(SECOND).acquire().await.unwrap();
    let waiting = start_waiter(client.lock("other"));
    sleep(300 * MS).await;
    revoke_access();
    let (start, left) = (Moment::now(), guard.remaining());
    // The rejection may pass, so a caller gets its error at the end of its wait.
    let brief = client.lock("free").with_wait(SECOND);
    for result in [brief.acquire().await, brief.try_acquire().await] {
        let error = result.unwrap_err();
        let is_backend = matches!(error, LockError::Backend { .. });
        assert!(is_backend && !error.is_retryable(), "{error}");
        assert!(error.to_string().contains("credentials"), "{error}");
        assert_no_secret(&error);
    }
    assert!(guard.is_held() || start.elapsed() > left, "lost too early");
    let reason = soon("the loss", guard.lost()).await;
    assert_eq!(reason, LossReason::Unconfirmed);
    let took = start.elapsed();
    assert!(took < left + 10 * SECOND, "{took:?} of {left:?}");
    let error = guard.release().await.unwrap_err();
    assert_no_secret(&error);
    restore_access();
    let free = client.lock("free");
    eventually("it has access again", async || free.status().await.is_ok()).await;
    works(&free).await;
    drop(held);
    is_served(waiting).await;
}

#[tokio::test]
async fn the_error_names_a_right_that_was_removed_while_a_lock_is_held() {
    let server = RedisServer::start();
    let all = "~* &* +@all";
    server.add_user("app", "pw", all);
    let client = Locks::new(connected(server.url_for("app", "pw")).await);
    for (right, command) in [("-del", "DEL"), ("-getrange", "GETRANGE")] {
        server.add_user("app", "pw", all);
        let lock = client.lock(right).with_options(lasting());
        let guard = lock.acquire().await.unwrap();
        server.add_user("app", "pw", &format!("{all} {right}"));
        let error = guard.release().await.unwrap_err();
        assert!(!error.is_retryable() && !is_unknown(&error), "{error}");
        let text = error.to_string().to_uppercase();
        assert!(text.contains(command), "{error}");
        // The entry expires.
        assert!(pttl(&server, right) > 0);
    }
}

#[tokio::test]
async fn scripts_need_no_right_to_load_them_and_eval_only_once() {
    let server = RedisServer::start();
    let use_without = async |right: &str| {
        server.add_user("app", "pw", &format!("~* &* +@all -{right}"));
        let locks = Locks::new(connected(server.url_for("app", "pw")).await);
        let lock = locks.lock("k").with_options(lasting());
        let guard = lock.try_acquire().await.unwrap();
        assert!(lock.status().await.unwrap().is_some());
        guard.extend(SECOND).await.unwrap();
        guard.release().await.unwrap();
        lock
    };
    use_without("script").await;
    let lock = use_without("eval").await;
    server.cli(&["SCRIPT", "FLUSH"]);
    let error = soon("a refusal", lock.try_acquire()).await.unwrap_err();
    assert!(!error.is_retryable(), "{error}");
    assert!(error.to_string().contains("'eval'"), "{error}");
}

/// A client that logs in as the user `old` once and as `new` afterwards, and its number of logins.
async fn rotating_client(server: &RedisServer, is_native: bool) -> (Backend, Arc<AtomicUsize>) {
    for user in ["old", "new"] {
        server.add_user(user, "pw", "~* &* +@all");
    }
    let logins = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&logins);
    let mut builder = unpaused(Backend::builder(server.url())).with_credentials(move || {
        let is_first = counter.fetch_add(1, Ordering::SeqCst) == 0;
        let user = if is_first { "old" } else { "new" };
        std::future::ready(Ok::<_, !>((user.to_owned(), "pw".to_owned())))
    });
    if is_native {
        builder = builder.with_native_commands();
    }
    (builder.connect().await.unwrap(), logins)
}

/// The server rejects the script, a command inside the script, or a native command.
#[tokio::test]
async fn a_revoked_permission_causes_a_login_with_the_current_credentials() {
    let server = RedisServer::start();
    server.cli(&["SET", "k", "other"]);
    for (revocation, is_native) in [("resetkeys", false), ("-pttl", false), ("-@all", true)] {
        let (backend, logins) = rotating_client(&server, is_native).await;
        let inspect = async || backend.inspect(&key("k")).await;
        inspect().await.unwrap();
        server.cli(&["ACL", "SETUSER", "old", revocation]);
        let error = inspect().await.unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Permanent, "{error}");
        eventually("the new user works", async || inspect().await.is_ok()).await;
        assert_eq!(logins.load(Ordering::SeqCst), 2, "{revocation}");
    }
}

/// The locks of a rejected request are renewed one by one, which works with the new user.
#[tokio::test]
async fn renewals_still_share_a_request_after_a_revoked_permission() {
    let server = RedisServer::start();
    let (backend, _) = rotating_client(&server, false).await;
    let keys = ["a", "b", "c"].map(key);
    let mine = owner();
    for key in &keys {
        take(&backend, key, &mine).await;
    }
    let renewal = |key| RenewRequest::new(key, &mine, TTL, Renew::AtLeast);
    let renewals = keys.each_ref().map(renewal);
    let are_renewed = async || backend.renew(&renewals).await.iter().all(Result::is_ok);
    server.cli(&["ACL", "SETUSER", "old", "resetkeys"]);
    eventually("the new user renews the locks", &are_renewed).await;
    let before = calls(&server, "evalsha");
    assert!(are_renewed().await);
    assert_eq!(calls(&server, "evalsha") - before, 1);
}

/// The command after a denied `ASKING` gets only a redirection.
#[tokio::test]
async fn a_revoked_permission_for_asking_causes_a_login_with_the_current_credentials() {
    let cluster = RedisCluster::start();
    for node in &cluster.nodes {
        node.add_user("old", "pw", "~* &* +@all");
        node.add_user("new", "pw", "~* &* +@all");
    }
    let user = Arc::new(std::sync::Mutex::new("old"));
    let current = Arc::clone(&user);
    let builder = unpaused(Backend::cluster(cluster.urls())).with_credentials(move || {
        let user = (*current.lock().unwrap()).to_owned();
        std::future::ready(Ok::<_, !>((user, "pw".to_owned())))
    });
    let backend = builder.connect().await.unwrap();
    let lock = key("k");
    let mine = owner();
    take(&backend, &lock, &mine).await;
    let slot = cluster.slot_of("k");
    let target = (cluster.master_of(slot) + 1) % 3;
    cluster.begin_move(slot, target);
    cluster.move_keys(slot, target, 100);
    let renewal = [RenewRequest::new(&lock, &mine, TTL, Renew::AtLeast)];
    let is_renewed = async || backend.renew(&renewal).await[0].is_ok();
    eventually("the old user renews the lock", &is_renewed).await;

    *user.lock().unwrap() = "new";
    cluster.nodes[target].cli(&["ACL", "SETUSER", "old", "-asking"]);
    eventually("the new user renews the lock", &is_renewed).await;
}
