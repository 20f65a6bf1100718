//! FIFO order, wake-ups, and the connections that they need.

use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use lock_core::{LockBackend as _, LockGuard, Locks, Moment};
use lock_mysql::MysqlBackend;
use lock_testkit::eventually;
use lock_testkit::server::MysqlServer;
use lock_testkit::stall::{fail_unless_stalled, measure_store};
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

use crate::support::*;

async fn backend(port: u16) -> MysqlBackend {
    MysqlBackend::connect(url(port)).await.unwrap()
}

fn patient(backend: MysqlBackend) -> Locks {
    let locks = Locks::new(backend).with_op_timeout(10 * SECOND);
    locks.with_ttl(300 * SECOND).with_wait(120 * SECOND)
}

async fn client(port: u16) -> Locks {
    patient(backend(port).await)
}

fn wait_for(locks: &Locks, name: &str) -> JoinHandle<LockGuard> {
    let lock = locks.lock(name);
    Handle::current().spawn(async move { lock.acquire().await.unwrap() })
}

/// The number of the clients' sessions that meet a condition.
fn sessions(server: &MysqlServer, condition: &str) -> usize {
    let text = format!(
        "SELECT COUNT(*) FROM information_schema.processlist WHERE user = 'app' AND {condition}"
    );
    server.sql(&text).parse().unwrap()
}

const WAITS_FOR_TURN: &str = "state = 'User lock' AND info NOT LIKE '%fence:b:%'";
const WAITS_FOR_SIGNAL: &str = "state = 'User lock' AND info LIKE '%fence:b:%'";

/// The name of the turn of the lock `k`. Clients of all versions must agree on it.
const TURN: &str = "CONCAT('fence:t:', SHA2('shop/fencelock/k', 224))";

/// Waits until a waiter has the turn of the lock `k`, and `behind` others wait for it.
async fn until_queued(server: &MysqlServer, behind: usize) {
    eventually("the waiter is queued", async || {
        server.sql(&format!("SELECT IS_FREE_LOCK({TURN})")) == "0"
            && sessions(server, WAITS_FOR_TURN) == behind
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nine_waiters_are_served_in_order_and_write_nothing_meanwhile() {
    let (server, served) = (start(), Arc::new(Mutex::new(Vec::new())));
    // With a recovery pause, the holder's checks would count as writes.
    let client = async |port| {
        let backend = MysqlBackend::connect(url(port) + "&recovery_pause=0");
        patient(backend.await.unwrap())
    };
    let holder = client(server.port()).await.lock("k");
    let (guard, mut waiters) = (holder.acquire().await.unwrap(), Vec::new());
    let writes = || status(&server, "Com_update") + status(&server, "Com_insert");
    let before = writes();
    for number in 0..9 {
        let (lock, served) = (client(server.port()).await.lock("k"), Arc::clone(&served));
        waiters.push(Handle::current().spawn(async move {
            let guard = lock.acquire().await.unwrap();
            served.lock().unwrap().push(number);
            sleep(SECOND / 2).await;
            guard.release().await.unwrap();
        }));
        until_queued(&server, number).await;
        sleep(SECOND).await;
    }
    assert_eq!(writes(), before);
    guard.release().await.unwrap();
    // The holder knows the row, so its next attempt could be a write without a read.
    let _again = holder.acquire().await.unwrap();
    assert_eq!(*served.lock().unwrap(), Vec::from_iter(0..9));
    // A waiter that sees other holders come and go needs no claim.
    assert_eq!(server.sql(LOCK_NAMES), "k");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_or_killed_waiter_delays_the_next_by_at_most_five_seconds() {
    for (fault, is_first) in [
        (TcpProxy::silence as fn(&TcpProxy), true),
        (TcpProxy::silence, false),
        (TcpProxy::cut, true),
    ] {
        let server = start();
        let (port, proxy) = (server.port(), TcpProxy::start(server.port()));
        let mut guard = client(port).await.lock("k").acquire().await.unwrap();
        let mut ahead = None;
        if !is_first {
            ahead = Some(wait_for(&client(port).await, "k"));
            until_queued(&server, 0).await;
        }
        let victim = wait_for(&client(proxy.port()).await, "k");
        until_queued(&server, usize::from(!is_first)).await;
        let next = wait_for(&client(port).await, "k");
        until_queued(&server, 1 + usize::from(!is_first)).await;
        fault(&proxy);
        victim.abort();
        if let Some(ahead) = ahead {
            guard.release().await.unwrap();
            guard = ahead.await.unwrap();
        }
        let (observer, start) = (backend(port).await, Moment::now());
        guard.release().await.unwrap();
        let (next, stall) = measure_store(&observer, next).await;
        assert!(next.unwrap().is_held());
        if start.elapsed() > 5 * SECOND {
            fail_unless_stalled(stall, SECOND, format!("{:?}", start.elapsed()));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_waiter_waits_in_the_server_for_a_holder_that_had_to_wait() {
    let server = start();
    let port = server.port();
    let guard = client(port).await.lock("k").acquire().await.unwrap();
    let locks = client(port).await;
    let second = wait_for(&locks, "k");
    until_queued(&server, 0).await;
    guard.release().await.unwrap();
    let second = second.await.unwrap();
    let third = wait_for(&client(port).await, "k");
    let listens = async || sessions(&server, WAITS_FOR_SIGNAL) == 1;
    eventually("the waiter listens", listens).await;
    second.release().await.unwrap();
    let third = third.await.unwrap();
    let token = third.fencing_token().unwrap().get();
    let signal = format!("CONCAT('fence:b:', SHA2(CONCAT({TURN}, {token}), 224))");
    let is_free = async || server.sql(&format!("SELECT IS_FREE_LOCK({signal})")) == "1";
    eventually("the holder has its release signal", async || {
        !is_free().await
    })
    .await;
    third.release().await.unwrap();
    eventually("the release signal is released", is_free).await;
    assert!(locks.lock("k").try_acquire().await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_turn_that_is_never_passed_on_does_not_block_the_lock() {
    let server = Arc::new(start());
    let lock = client(server.port()).await.lock("k");
    let guard = lock.acquire().await.unwrap();
    let stuck = Arc::clone(&server);
    let stuck = Handle::current()
        .spawn_blocking(move || stuck.sql(&format!("DO GET_LOCK({TURN}, 0), SLEEP(25)")));
    until_queued(&server, 0).await;
    guard.release().await.unwrap();
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    let _guard = lock.acquire().await.unwrap();
    assert!(!stuck.is_finished());
}

/// Lets `backend` wait for 50 locks of another client. Returns the number of its sessions that are
/// in the queue of a lock meanwhile.
async fn lines_of_fifty_waits(server: &MysqlServer, backend: MysqlBackend) -> usize {
    server.sql("CREATE USER other IDENTIFIED BY 'secret'; GRANT ALL ON shop.* TO other");
    let other = url(server.port()).replace("app:", "other:");
    let holder = patient(MysqlBackend::connect(other).await.unwrap());
    let names = Vec::from_iter((0..50).map(|number| format!("k{number}")));
    let take = async |name: &String| holder.lock(name).acquire().await.unwrap();
    let guards = join_all(names.iter().map(take)).await;
    let locks = patient(backend);
    let own = locks.lock("own").with_op_timeout(4 * SECOND);
    let own = own.with_ttl(12 * SECOND).acquire().await.unwrap();
    let waits = Vec::from_iter(names.iter().map(|name| wait_for(&locks, name)));
    sleep(13 * SECOND).await;
    let turn = |name| TURN.replace("/k'", &format!("/{name}'"));
    let is_used = |name| format!("(NOT IS_FREE_LOCK({}))", turn(name));
    let used = Vec::from_iter(names.iter().map(is_used)).join(" + ");
    let lines = server.sql(&format!("SELECT {used}")).parse().unwrap();
    assert!(own.is_held());
    drop(guards);
    for wait in join_all(waits).await {
        assert!(wait.unwrap().is_held());
    }
    lines
}

#[tokio::test(flavor = "multi_thread")]
async fn any_number_of_waits_needs_five_more_connections_which_end_with_the_backend() {
    let server = start();
    let backend = backend(server.port()).await;
    assert_eq!(lines_of_fifty_waits(&server, backend).await, 5);
    assert!(sessions(&server, "TRUE") <= 8 + 5);
    eventually("all are closed", async || sessions(&server, "TRUE") == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_wakeups_waiters_need_no_connection() {
    let server = start();
    let backend = backend(server.port()).await.without_wakeups();
    assert!(backend.wakeups().is_none());
    assert_eq!(lines_of_fifty_waits(&server, backend).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn at_a_limit_of_connections_waiters_give_theirs_up_and_locks_stay_held() {
    for limit in [1, 3] {
        let server = start();
        server.sql(&format!("ALTER USER app WITH MAX_USER_CONNECTIONS {limit}"));
        let backend = backend(server.port()).await;
        assert_eq!(lines_of_fifty_waits(&server, backend).await, 0, "{limit}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_distant_waiter_without_a_place_is_served_beside_a_busy_queue() {
    let (server, mut greedy) = (start(), JoinSet::new());
    for _ in 0..3 {
        let port = server.port();
        greedy.spawn(async move {
            loop {
                // As with commands, each turn has a new client, which reads no claim by itself.
                let lock = client(port).await.lock("k");
                let guard = lock.acquire().await.unwrap();
                sleep(SECOND / 4).await;
                guard.release().await.unwrap();
            }
        });
    }
    until_queued(&server, 1).await;
    let proxy = TcpProxy::start(server.port());
    let distant = patient(backend(proxy.port()).await.without_wakeups());
    proxy.set_delay(SECOND / 10);
    assert!(distant.lock("k").acquire().await.unwrap().is_held());
    assert!(greedy.try_join_next().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_whose_statement_is_killed_does_not_overtake() {
    let server = start();
    let port = server.port();
    let guard = client(port).await.lock("k").acquire().await.unwrap();
    let first = wait_for(&client(port).await, "k");
    until_queued(&server, 0).await;
    let second = wait_for(&client(port).await, "k");
    until_queued(&server, 1).await;
    let find = format!("SELECT id FROM information_schema.processlist WHERE {WAITS_FOR_TURN}");
    server.sql(&format!("KILL QUERY {}", server.sql(&find)));
    sleep(SECOND).await;
    until_queued(&server, 1).await;
    guard.release().await.unwrap();
    let guard = first.await.unwrap();
    assert!(!second.is_finished() && guard.is_held());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_writer_goes_before_later_readers_which_then_hold_together() {
    let server = start();
    let port = server.port();
    let reader = client(port).await.lock("k").shared();
    let guard = reader.acquire().await.unwrap();
    let writer = wait_for(&client(port).await, "k");
    until_queued(&server, 0).await;
    assert!(reader.try_acquire().await.unwrap_err().is_busy());
    let mut readers = JoinSet::new();
    for behind in 1..=3 {
        let lock = client(port).await.lock("k").shared();
        readers.spawn(async move { lock.acquire().await.unwrap() });
        until_queued(&server, behind).await;
    }
    guard.release().await.unwrap();
    let writer = writer.await.unwrap();
    assert!(readers.try_join_next().is_none());
    writer.release().await.unwrap();
    assert!(readers.join_all().await.iter().all(LockGuard::is_held));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_that_gives_up_frees_its_connection_and_its_place() {
    let server = start();
    let port = server.port();
    let _guard = client(port).await.lock("k").acquire().await.unwrap();
    let _first = wait_for(&client(port).await, "k");
    until_queued(&server, 0).await;
    let lock = client(port).await.lock("k");
    tokio::select! {
        _ = lock.acquire() => panic!("the lock is held"),
        () = until_queued(&server, 1) => {}
    }
    until_queued(&server, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn candidates_run_no_long_statement_and_take_over() {
    let server = start();
    let port = server.port();
    let guard = client(port).await.lock("k").acquire().await.unwrap();
    let candidate = async || client(port).await.election("k").spawn();
    let candidates = [candidate().await, candidate().await];
    for _ in 0..10 {
        sleep(SECOND / 4).await;
        assert_eq!(sessions(&server, "state = 'User lock'"), 0);
    }
    guard.release().await.unwrap();
    let leaders = || candidates.iter().filter(|it| it.is_leader()).count();
    eventually("one candidate leads", async || leaders() == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn five_short_and_five_long_waits_get_places_in_either_order() {
    let server = start();
    let holder = client(server.port()).await;
    for waits in [[60, 600], [600, 60]] {
        let locks = client(server.port()).await;
        let mut held = Vec::new();
        for (wait, number) in waits
            .iter()
            .flat_map(|wait| (0..5).map(move |n| (*wait, n)))
        {
            let name = format!("{}-{wait}-{number}", waits[0]);
            let guard = holder.lock(&name).acquire().await.unwrap();
            held.push((
                guard,
                wait_for(&locks.clone().with_wait(wait * SECOND), &name),
            ));
            let turn = TURN.replace("/k'", &format!("/{name}'"));
            let is_queued = async || server.sql(&format!("SELECT IS_FREE_LOCK({turn})")) == "0";
            eventually(&format!("the waiter for {name} is queued"), is_queued).await;
        }
    }
}
