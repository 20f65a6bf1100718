//! Tests of the example `shop` over HTTP. Each route is called while its lock is free and while it
//! is busy, in one process with locks in memory and in two processes on one server. 200
//! simultaneous requests show that the locks protect the data.
#![allow(clippy::disallowed_methods, reason = "real time")]

#[allow(dead_code, reason = "what starts it is here")]
#[path = "../../examples/shop.rs"]
mod example;
mod processes;

use std::collections::BTreeMap;
use std::io::Read as _;
use std::process::Command;
use std::time::{Duration, Instant};

use lock_testkit::server::RedisServer;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::processes::{Reply, Server, Shop, send, try_send};

/// Time limit of a test.
const PATIENCE: Duration = Duration::from_secs(60);

/// Long enough for a second request during the work, also on a busy machine.
const LONG: u64 = 4500;

const WITH_LOCK: &str = "with lock";
const WITHOUT_LOCK: &str = "without lock";

/// Not a test. The tests below start it as a process of its own.
#[tokio::test(flavor = "multi_thread")]
async fn a_server() {
    if let Ok(locks) = std::env::var("LOCK_SHOP_SERVER") {
        // Ends with the process that started it.
        std::thread::spawn(|| {
            let _ = std::io::stdin().read_to_end(&mut Vec::new());
            std::process::exit(0);
        });
        example::serve(locks == WITHOUT_LOCK).await.unwrap();
    } else {
        lock_testkit::not_applicable("it is only the child process of another test");
    }
}

#[tokio::test]
async fn the_shop_does_not_start_without_a_url() {
    if std::env::var_os("LOCK_SHOP_SERVER").is_some() {
        let result = timeout(PATIENCE, example::serve(false)).await;
        let error = result.unwrap().unwrap_err();
        return assert!(error.to_string().contains("LOCK_URL"), "{error}");
    }
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "shop::the_shop_does_not_start_without_a_url"])
        .envs([("LOCK_SHOP_SERVER", WITH_LOCK), ("PORT", "0")])
        .env_remove("LOCK_URL")
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

// Every route.

#[tokio::test]
async fn every_route_is_served_free_and_busy_in_memory() {
    let shop = Shop::new();
    let server = shop.start("memory://", LONG, WITH_LOCK);
    every_route(&server, &server).await;
}

#[tokio::test]
async fn every_route_is_served_free_and_busy_on_redis_by_two_processes() {
    let server = RedisServer::start();
    every_route_by_two_processes(server.url(), server).await;
}

#[cfg(feature = "fred")]
#[tokio::test]
async fn every_route_is_served_free_and_busy_on_fred_by_two_processes() {
    let server = RedisServer::start();
    every_route_by_two_processes(fred(&server), server).await;
}

#[cfg(feature = "postgres")]
#[tokio::test]
async fn every_route_is_served_free_and_busy_on_postgresql_by_two_processes() {
    let server = postgres();
    every_route_by_two_processes(server.url(), server).await;
}

#[cfg(feature = "files")]
#[tokio::test]
async fn every_route_is_served_free_and_busy_on_files_by_two_processes() {
    let shop = Shop::new();
    let url = format!("file://{}/locks", shop.directory.path().display());
    let [one, other] = [(); 2].map(|()| shop.start(&url, LONG, WITH_LOCK));
    every_route(&one, &other).await;
    shop.assert_payments(&["7"]);
    assert_eq!((shop.stock("mug"), shop.sold("mug")), (97, 3));
}

/// `url` is the value of `LOCK_URL`. At the end, `server` is dropped, which stops it.
async fn every_route_by_two_processes(url: String, server: impl Sized) {
    let shop = Shop::new();
    let one = shop.start(&url, LONG, WITH_LOCK);
    let other = shop.start(&url, LONG, WITH_LOCK);
    every_route(&one, &other).await;
    shop.assert_payments(&["7"]);
    assert_eq!((shop.stock("mug"), shop.sold("mug")), (97, 3));

    drop(server);
    for route in [
        "process-payment/8",
        "reports/daily/tomorrow",
        "batch/process",
    ] {
        assert_eq!(
            send(&one.address, "POST", route).await.status,
            503,
            "{route} without its store"
        );
    }
}

#[cfg(feature = "fred")]
fn fred(redis: &RedisServer) -> String {
    format!("fred+{}", redis.url().replace("redis://", "valkey://"))
}

/// With the table: the shop creates it too, but tries only once, and the machine may be busy.
#[cfg(feature = "postgres")]
fn postgres() -> lock_testkit::server::PostgresServer {
    let server = lock_testkit::server::PostgresServer::start();
    server.sql(fencelock::PostgresBackend::TABLE);
    server
}

async fn every_route(one: &Server, other: &Server) {
    tokio::join!(
        process_payment(one, other),
        decrease_stock(one, other),
        refresh_cache(one, other),
        daily_report(one, other),
        user_report(one, other),
        schedule_task(one, other),
        rate_limit(one, other),
        process_batch(one, other),
        nonsense(one),
    );
}

/// Returns two answers: to a request that is served, and to one that comes while the lock is held.
async fn both(one: &Server, other: &Server, route: &str, key: &str) -> (Reply, Reply) {
    let (free, busy) = tokio::join!(one.post(route), async {
        let holder = other.wait_until_held(key).await;
        assert_eq!(holder["holder"], format!("shop-{}", one.pid), "{holder}");
        other.post(route).await
    });
    assert_eq!(free.status, 200, "{route}: {free:?}");
    (free, busy)
}

async fn process_payment(one: &Server, other: &Server) {
    let (paid, busy) = both(one, other, "process-payment/7", "payment:7").await;
    assert_eq!(paid.body["status"], "paid");
    assert!(paid.body["fencing_token"].is_u64(), "{paid:?}");
    assert_eq!(busy.status, 409, "{busy:?}");
    assert!((1..=5).contains(&busy.retry_after()), "{busy:?}");
    let again = other.post("process-payment/7").await;
    assert_eq!(
        (again.status, &again.body["status"]),
        (200, &Value::from("already_paid"))
    );
}

async fn decrease_stock(one: &Server, other: &Server) {
    let (sold, busy) = both(one, other, "inventory/decrease/mug?quantity=3", "stock:mug").await;
    assert_eq!(
        (&sold.body["sold"], &sold.body["left"]),
        (&Value::from(3), &Value::from(97))
    );
    assert_eq!(busy.status, 503, "{busy:?}");
    assert!(busy.retry_after() >= 1, "{busy:?}");
    let too_much = other.post("inventory/decrease/mug?quantity=98").await;
    assert_eq!(too_much.status, 400, "{too_much:?}");
    for quantity in ["", "?quantity=0", "?quantity=-1", "?quantity=x"] {
        let route = format!("inventory/decrease/mug{quantity}");
        assert_eq!(one.post(&route).await.status, 400, "{route}");
    }
}

async fn refresh_cache(one: &Server, other: &Server) {
    let (refreshed, busy) = both(one, other, "cache/refresh/a%3Ab", "cache:a%253Ab").await;
    assert_eq!(
        (&refreshed.body["key"], &refreshed.body["status"]),
        (&"a:b".into(), &"refreshed".into())
    );
    assert_eq!(busy.status, 503, "{busy:?}");
}

async fn daily_report(one: &Server, other: &Server) {
    let (written, busy) = both(one, other, "reports/daily/today", "report:daily:today").await;
    assert_eq!(written.body["status"], "written");
    assert_eq!(busy.status, 503, "{busy:?}");
}

async fn user_report(one: &Server, other: &Server) {
    let (written, busy) = both(one, other, "reports/user/5", "report:user:5").await;
    let [before, after] = [0, 1].map(|at| written.body["remaining_ms"][at].as_u64().unwrap());
    // 10 s at first. Then three times 5 s were added, and some time has passed.
    assert!(
        before <= 10_000 && after <= before + 15_000 - 3 * LONG,
        "{written:?}"
    );
    assert!(after > 0, "{written:?}");
    assert_eq!(busy.status, 503, "{busy:?}");
}

async fn schedule_task(one: &Server, other: &Server) {
    let (scheduled, busy) = both(one, other, "tasks/schedule/5", "task:5").await;
    assert_eq!(scheduled.body["status"], "scheduled");
    assert_eq!(
        (busy.status, &busy.body["status"]),
        (200, &Value::from("skipped"))
    );
}

async fn rate_limit(one: &Server, other: &Server) {
    let start = Instant::now();
    // On a busy machine, the lock of a request without an answer may have to be released first.
    wait_until_allowed(one).await;
    let limited = other.post("api/rate-limit/5").await;
    if limited.status != 429 {
        // A busy machine may need the whole period.
        let (took, period) = (start.elapsed(), Duration::from_secs(5));
        return lock_testkit::stall::fail_unless_stalled(took, period, format!("{limited:?}"));
    }
    assert!((1..=5).contains(&limited.retry_after()), "{limited:?}");
    assert_eq!(other.post("api/rate-limit/6").await.status, 200);
    wait_until_allowed(other).await;
    assert!(
        start.elapsed() >= Duration::from_secs(5),
        "allowed again after {:?}",
        start.elapsed()
    );
}

async fn wait_until_allowed(server: &Server) {
    let start = Instant::now();
    loop {
        let reply = server.post("api/rate-limit/5").await;
        if reply.status == 200 {
            assert_eq!(reply.body["status"], "allowed");
            return;
        }
        assert!(start.elapsed() < PATIENCE, "never allowed: {reply:?}");
        sleep(Duration::from_millis(50)).await;
    }
}

async fn process_batch(one: &Server, other: &Server) {
    let (processed, busy) = both(one, other, "batch/process", "batch").await;
    assert_eq!(processed.body["status"], "processed");
    assert_eq!(
        (busy.status, &busy.body["status"]),
        (200, &Value::from("already_processing"))
    );
}

async fn nonsense(server: &Server) {
    let free = server.get("locks/nobody").await;
    assert_eq!(
        (free.status, &free.body["held"], &free.body["holder"]),
        (200, &false.into(), &Value::Null)
    );
    let long = "x".repeat(600);
    assert_eq!(server.get(&format!("locks/{long}")).await.status, 400);
    assert_eq!(
        server.post(&format!("cache/refresh/{long}")).await.status,
        400
    );
    assert_eq!(server.post("process-payment/..%2Fpasswd").await.status, 400);
    assert_eq!(server.get("process-payment/7").await.status, 405);
}

// Data that only the locks protect.

/// Sends all `requests` at once, to both servers in turn. Repeats each one while its lock is busy.
async fn rush(servers: [&Server; 2], requests: Vec<String>) -> Vec<(String, Reply)> {
    let mut rush = JoinSet::new();
    for (request, server) in requests.into_iter().zip(servers.into_iter().cycle()) {
        let address = server.address.clone();
        rush.spawn(async move {
            loop {
                let reply = send(&address, "POST", &request).await;
                if !matches!(reply.status, 409 | 503) {
                    return (request, reply);
                }
                sleep(Duration::from_millis(20)).await;
            }
        });
    }
    let all = timeout(2 * PATIENCE, rush.join_all());
    all.await.unwrap()
}

#[tokio::test]
async fn no_order_is_paid_twice_by_200_requests_to_two_processes() {
    no_order_is_paid_twice([RedisServer::url; 2]).await;
}

#[cfg(feature = "fred")]
#[tokio::test]
async fn no_order_is_paid_twice_by_200_requests_to_a_process_on_each_client() {
    no_order_is_paid_twice([RedisServer::url, fred]).await;
}

async fn no_order_is_paid_twice(urls: [fn(&RedisServer) -> String; 2]) {
    let (shop, redis) = (Shop::new(), RedisServer::start());
    let servers = urls.map(|url| shop.start(&url(&redis), 20, WITH_LOCK));
    let orders: Vec<_> = (0..20).map(|order| order.to_string()).collect();
    // Ten times each, one after the other, so that both servers are asked for each.
    let requests = (0..10).flat_map(|_| {
        orders
            .iter()
            .map(|order| format!("process-payment/{order}"))
    });
    let mut requests: Vec<_> = requests.collect();
    requests[100..].rotate_left(1);

    let mut paid = BTreeMap::new();
    for (request, reply) in rush([&servers[0], &servers[1]], requests).await {
        assert_eq!(reply.status, 200, "{request}: {reply:?}");
        let paid: &mut u32 = paid.entry(request).or_default();
        *paid += u32::from(reply.body["status"] == "paid");
    }
    assert_eq!(paid.len(), orders.len());
    assert!(paid.values().all(|times| *times == 1), "{paid:?}");
    shop.assert_payments(&orders.iter().map(String::as_str).collect::<Vec<_>>());
}

#[tokio::test]
async fn no_more_than_the_stock_is_sold_by_200_requests_to_two_processes() {
    let redis = RedisServer::start();
    no_more_than_the_stock_is_sold(redis.url()).await;
}

#[cfg(feature = "postgres")]
#[tokio::test]
async fn no_more_than_the_stock_is_sold_while_one_of_three_lock_servers_is_down() {
    let mut redis = [0, 1].map(|_| RedisServer::start());
    let postgres = postgres();
    redis[0].stop();
    let urls = [redis[0].url(), redis[1].url(), postgres.url()];
    no_more_than_the_stock_is_sold(urls.join(" ")).await;
}

async fn no_more_than_the_stock_is_sold(urls: String) {
    let shop = Shop::new();
    let servers = [0, 1].map(|_| shop.start(&urls, 5, WITH_LOCK));
    let requests = vec!["inventory/decrease/mug?quantity=1".to_owned(); 200];
    let replies = rush([&servers[0], &servers[1]], requests).await;
    let sold = replies
        .iter()
        .filter(|(_, reply)| reply.status == 200)
        .count();
    let refused = replies
        .iter()
        .filter(|(_, reply)| reply.status == 400)
        .count();
    assert_eq!((sold, refused), (100, 100));
    assert_eq!((shop.stock("mug"), shop.sold("mug")), (0, 100));
}

/// Shows that the two tests above would notice missing locks.
#[tokio::test]
async fn without_locks_orders_are_paid_twice_and_too_much_is_sold() {
    let (shop, redis) = (Shop::new(), RedisServer::start());
    // Long enough for all requests to read before one of them writes, also on a busy machine.
    let servers = [0, 1].map(|_| shop.start(&redis.url(), LONG, WITHOUT_LOCK));
    let mut requests = vec!["inventory/decrease/mug?quantity=20".to_owned(); 20];
    requests.extend(vec!["process-payment/7".to_owned(); 20]);
    rush([&servers[0], &servers[1]], requests).await;
    assert!(shop.sold("mug") > 100, "{}", shop.sold("mug"));
    assert!(shop.sold("mug") + shop.stock("mug") != 100);
    assert!(shop.lines("payments").len() > 1);
}

#[tokio::test]
async fn another_process_can_take_over_from_a_killed_one_after_the_ttl() {
    let (shop, redis) = (Shop::new(), RedisServer::start());
    let mut killed = shop.start(&redis.url(), 60_000, WITH_LOCK);
    let other = shop.start(&redis.url(), 20, WITH_LOCK);
    // Connects, which may take several attempts on a busy machine. The next request has only one.
    killed.get("locks/payment:7").await;
    let address = killed.address.clone();
    let asking = tokio::spawn(async move { try_send(&address, "POST", "process-payment/7").await });
    other.wait_until_held("payment:7").await;
    killed.child.kill().unwrap();
    assert!(asking.await.unwrap().is_err());

    assert_eq!(other.post("process-payment/7").await.status, 409);
    let replies = rush([&other, &other], vec!["process-payment/7".to_owned()]).await;
    assert_eq!(replies[0].1.body["status"], "paid");
    shop.assert_payments(&["7"]);
}

#[tokio::test]
async fn a_payment_whose_lock_is_lost_is_cancelled() {
    let (shop, redis) = (Shop::new(), RedisServer::start());
    let server = shop.start(&redis.url(), 60_000, WITH_LOCK);
    let (reply, _) = tokio::join!(server.post("process-payment/7"), async {
        server.wait_until_held("payment:7").await;
        redis.cli(&["DEL", "payment:7"])
    });
    assert_eq!(reply.status, 500, "{reply:?}");
    assert!(
        reply.body["error"].as_str().unwrap().contains("lost"),
        "{reply:?}"
    );
    shop.assert_payments(&[]);
}

#[tokio::test]
async fn a_process_that_stops_finishes_its_requests_and_releases_its_locks() {
    tokio::join!(stopped_by("-INT"), stopped_by("-TERM"));
}

async fn stopped_by(signal: &str) {
    let (shop, redis) = (Shop::new(), RedisServer::start());
    let mut server = shop.start(&redis.url(), LONG, WITH_LOCK);
    let (reply, ()) = tokio::join!(server.post("process-payment/7"), async {
        server.wait_until_held("payment:7").await;
        let kill = format!("kill {signal} {}", server.pid);
        let told = Command::new("sh").args(["-c", &kill]).status().unwrap();
        assert!(told.success());
    });
    assert_eq!(
        (reply.status, &reply.body["status"]),
        (200, &Value::from("paid"))
    );
    let start = Instant::now();
    let ended = loop {
        if let Some(status) = server.child.try_wait().unwrap() {
            break status;
        }
        assert!(start.elapsed() < PATIENCE, "it never ends");
        sleep(Duration::from_millis(10)).await;
    };
    assert!(ended.success(), "{ended}");
    assert_eq!(redis.cli(&["EXISTS", "payment:7"]).integer(), 0);
}
