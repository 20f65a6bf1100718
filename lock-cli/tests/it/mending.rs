//! `status --all`, `list --table`, and `release` with `--label` or `--if-token`.

use std::thread::sleep;

use fencelock::Moment;
use lock_testkit::server::RedisServer;
use serde_json::{Value, json};

use crate::common::{SECOND, TABLE};
use crate::operator::Operator;

fn labels(status: &Value) -> Vec<&str> {
    let holders = status["holders"].as_array().unwrap().iter();
    let mut labels: Vec<_> = holders.map(|it| it["label"].as_str().unwrap()).collect();
    labels.sort_unstable();
    labels
}

fn status_shows_the_age_the_end_and_the_waiters(operator: &Operator) {
    operator.sees(
        "status --all --key k --busy-code 3",
        0,
        &["free\nwaiters: 0"],
    );
    let start = Moment::now();
    let _holder = operator.hold("web1", "--key k");
    let held = Moment::now();
    let _waiters = ["w1", "w2"].map(|label| operator.start(label, "--key k"));
    operator.await_waiters(2);
    // Long enough for a renewal.
    sleep(2 * SECOND);
    let least = held.elapsed().as_millis();
    let status = operator.status("--key k");
    let holder = &status["holders"][0];
    let age = u128::from(holder["held_for_ms"].as_u64().unwrap());
    assert!(
        (least - 50..start.elapsed().as_millis() + 50).contains(&age),
        "{status}"
    );
    assert_eq!(holder["since_is_exact"], true);
    assert!(
        holder["since"].as_str() < holder["expires"].as_str(),
        "{status}"
    );
    assert_eq!(holder["fencing_token"], operator.token("web1"));

    let plain = operator.sees("status --json --key k", 0, &[]);
    let plain: Value = serde_json::from_str(&plain).unwrap();
    assert_eq!(plain.as_object().unwrap().len(), 6, "{plain}");
    for field in ["key", "prefix", "held", "label", "fencing_token"] {
        assert_eq!(status[field], plain[field]);
    }
    let parts = [
        "held by 1 holder\nholder \"web1\", exclusive\n  since ",
        " ago\n  expires ",
    ];
    operator.sees("status --all --key k --busy-code 3", 3, &parts);
}

fn one_holder_of_several_is_released_by_its_label(operator: &Operator) {
    let [e1, e2, _e3] = ["e1", "e2", "e3"].map(|it| operator.hold(it, "--key k --at-most 3"));
    let _waiter = operator.start("e4", "--key k --at-most 3");
    operator.await_waiters(1);
    let status = operator.status("--key k");
    assert_eq!(labels(&status), ["e1", "e2", "e3"]);
    assert_eq!(
        (&status["others"], &status["holders"][0]["at_most"]),
        (&json!(2), &json!(3))
    );

    operator.sees("release --force --key k --label e", 75, &["not released"]);
    let parts = ["released; it was held by \"e2\"", "2 other holders remain"];
    operator.sees("release --force --key k --label e2", 0, &parts);
    assert_eq!(operator.token("e4"), operator.token("e1"));
    assert_eq!(labels(&operator.status("--key k")), ["e1", "e3", "e4"]);
    assert_eq!(e2.code(), 79);

    let token = operator.token("e1");
    let text = operator.sees(
        &format!("release --force --key k --if-token {token}"),
        0,
        &[],
    );
    assert_eq!(text.matches("are stale").count(), 3, "{text}");
    assert_eq!(e1.code(), 79);

    let _readers = ["r1", "r2"].map(|label| operator.hold(label, "--key k --shared"));
    operator.sees("release --force --key k --label r1", 0, &["1 other holder"]);
    operator.sees(
        "status --all --key k",
        0,
        &["held by 1 holder\nholder \"r2\", shared"],
    );
}

fn a_token_spares_the_next_holder(operator: &Operator) {
    let old = operator.hold("old", "--key k");
    let _next = operator.start("next", "--key k");
    let release = format!(
        "release --force --key k --if-token {}",
        operator.token("old")
    );
    let token = format!("highest fencing token {};", operator.token("old"));
    operator.sees(
        &release,
        0,
        &["released; it was held by \"old\"", &token, "are stale"],
    );
    assert!(operator.token("next") > operator.token("old"));
    operator.sees(&release, 75, &["not released", "\"next\""]);
    assert_eq!(labels(&operator.status("--key k")), ["next"]);
    assert_eq!(old.code(), 79);
    operator.sees(
        "release --force --key free --if-token 1",
        0,
        &["it was free"],
    );
}

/// The table has all that the second command needs.
fn a_stuck_lock_in_hindi_is_freed_with_two_commands(operator: &Operator) {
    operator.sees("list --table", 0, &["no held lock was found"]);
    let stuck = operator.hold("सर्वर", "--prefix shop: --key नमस्ते");
    operator.sees("list", 0, &["\"shop:नमस्ते\"  held by \"सर्वर\""]);
    let busy = "run --try --prefix shop: --key नमस्ते -- true";
    operator.sees(busy, 75, &["\"shop:नमस्ते\" is busy: held by \"सर्वर\""]);

    let table = operator.sees("list --table", 0, &["KEY", "HELD FOR", "\"सर्वर\""]);
    let row: Vec<_> = table.lines().nth(1).unwrap().split_whitespace().collect();
    let [first, second] = [row[0], row[1]].map(|cell| cell.trim_matches('"'));
    let lock = if table.starts_with("PREFIX") {
        format!("--prefix {first} --key {second}")
    } else {
        format!("--key {first}")
    };
    let release = format!("release --force {lock} --if-token {}", row.last().unwrap());
    operator.sees(&release, 0, &["released; it was held by \"सर्वर\""]);
    assert_eq!(stuck.code(), 79);
}

macro_rules! on_each_store {
    ($($test:ident),+) => {$(
        mod $test {
            use crate::operator::Operator;

            #[test]
            fn on_redis() {
                super::$test(&Operator::on_redis());
            }

            #[test]
            #[cfg(feature = "fred")]
            fn through_fred() {
                super::$test(&Operator::on(|stage| format!("fred+{}", stage.server.url())));
            }

            #[test]
            fn on_postgres() {
                let operator = Operator::on_postgres();
                operator.sees("init", 0, &[]);
                super::$test(&operator);
            }

            #[test]
            #[cfg(feature = "files")]
            fn on_files() {
                let url = |stage: &crate::common::Stage| {
                    format!("file://{}", stage.path("locks").display())
                };
                super::$test(&Operator::on(url));
            }
        }
    )+};
}

on_each_store!(
    status_shows_the_age_the_end_and_the_waiters,
    one_holder_of_several_is_released_by_its_label,
    a_token_spares_the_next_holder,
    a_stuck_lock_in_hindi_is_freed_with_two_commands
);

#[test]
fn a_table_without_the_migration_has_ages_and_tokens_but_no_waiters() {
    let operator = Operator::on_postgres();
    operator.sql(TABLE);
    a_token_spares_the_next_holder(&operator);
    let _holder = operator.hold("web1", "--key j");
    operator.sees("status --all --key j", 0, &[" ago\n", "waiters: unknown"]);
    operator.sql("INSERT INTO fencelock VALUES ('x', 'x', now() + interval '1 day', 1)");
    operator.sees(
        "status --all --key x",
        0,
        &["(no label)", "since    unknown", "23h 59m"],
    );
}

#[test]
fn redis_does_not_guess_an_age() {
    let operator = Operator::on_redis();
    let _holder = operator.hold("counted", "--key c --without-server-clock");
    for options in ["", "--without-server-clock"] {
        let parts = ["since    unknown", "token    1\n"];
        operator.sees(&format!("status --all --key c {options}"), 0, &parts);
    }
    operator.sees(
        "release --force --key c --if-token 1 --without-server-clock",
        0,
        &["below 2"],
    );

    // The counter of an earlier grant says nothing about the lock of another library.
    operator.sees("run --key k -- true", 0, &[]);
    operator.stage.server.cli(&["SET", "k", "other-client"]);
    operator.sees(
        "status --all --key k",
        0,
        &["since    unknown", "expires  never"],
    );

    let _reader = operator.hold("reader", "--prefix shop: --key r --shared");
    operator.sees(
        "status --all --prefix shop: --key r",
        0,
        &["or later, at most"],
    );
    // The command cannot find a prefix that does not end with a separator.
    let _reader = operator.hold("other", "--prefix shop --key r --shared");
    let parts = ["since    unknown", "--prefix", "waiters: unknown"];
    operator.sees("status --all --key shopr", 0, &parts);
    operator.sees("release --force --key shopr --if-token 0", 75, &[]);
}

#[test]
fn redis_counts_the_holders_and_waiters_that_it_does_not_list() {
    let operator = Operator::on_redis();
    let crowd = "local ends = (redis.call('TIME')[1] + 600) * 1000
        redis.call('ZADD', 'k', 0, '#fencelock')
        for i = 1, 1500 do
          local owner, waiter = string.format('%032d:l%d', i, i % 2), '1:c.' .. i
          redis.call('ZADD', 'k', 1e9, '#' .. owner, ends, owner)
          redis.call('ZADD', '{k}:fencelock:queue', 1e15 + i, waiter, ends, '!' .. waiter)
        end";
    operator.stage.server.cli(&["EVAL", crowd, "0"]);
    let parts = [
        "held by 1500 holders",
        "and 500 more holders",
        "waiters: 1500",
    ];
    operator.sees("status --all --key k", 0, &parts);
    operator.sees(
        "release --force --key k --label l1",
        0,
        &["750 other holders"],
    );
}

#[test]
fn a_condition_deletes_no_data() {
    let operator = Operator::on_redis();
    operator.sees("run --key k -- true", 0, &[]);
    operator.stage.server.cli(&["SET", "k", "{}"]);
    let token = &operator.status("--key k")["fencing_token"];
    let release = format!("release --force --key k --if-token {token}");
    operator.sees(&release, 64, &["--delete-data"]);
    operator.sees(&format!("{release} --delete-data"), 0, &["released"]);
    operator.stage.server.cli(&["LPUSH", "k", "item"]);
    operator.sees("status --all --key k", 64, &["holds a list"]);
    operator.sees("release --force --key k --label a", 64, &["holds a list"]);
    operator.sees("release --force --key k --label=", 64, &[]);
}

#[test]
fn the_least_rights_on_redis_are_enough() {
    let mut operator = Operator::on_redis();
    let rights = "~lock:* &lock:* +evalsha +eval +set +get +getrange +type +del +pexpire +pttl \
                  +time +publish +subscribe +unsubscribe +ping";
    operator.stage.server.add_user("app", "pw", rights);
    operator.url = operator.stage.server.url_for("app", "pw");
    let _holder = operator.hold("web1", "--prefix lock: --key k");
    operator.sees(
        "status --all --prefix lock: --key k",
        0,
        &[" ago\n", "waiters: unknown"],
    );
    operator.sees(
        "release --force --prefix lock: --key k --label web1",
        0,
        &["released"],
    );
}

#[test]
fn a_quorum_has_labels_and_a_bound_of_the_age_but_no_tokens() {
    let mut servers = [0, 1, 2].map(|_| RedisServer::start());
    let operator = Operator::on(|_| servers.each_ref().map(RedisServer::url).join(" "));
    let holder = operator.hold("stuck", "--key k");
    crate::common::eventually("all servers have the entry", || {
        servers
            .iter()
            .all(|it| it.cli(&["EXISTS", "k"]).integer() == 1)
    });
    servers[1].cli(&["SET", "k-minority", &"a".repeat(32)]);
    operator.sees("list --table", 0, &["omits locks", "of a quorum"]);
    let table = operator.sees("list --table --prefix k", 0, &["\"stuck\""]);
    assert!(!table.contains("-minority"), "{table}");
    assert!(!table.contains("omits locks"), "{table}");
    servers[0].stop();
    let parts = ["\"stuck\"", "or later", "token    none", "waiters: unknown"];
    operator.sees("status --all --key k", 0, &parts);
    let parts = ["\"stuck\"", "at most", "leaves out \"k-minority\""];
    operator.sees("list --table --prefix k", 0, &parts);
    operator.sees("release --force --key k --if-token 1", 64, &["--label"]);
    operator.sees("release --force --key k --label other", 75, &["\"stuck\""]);
    operator.sees("release --force --key k --label stuck", 0, &["released"]);
    assert_eq!(holder.code(), 79);
    servers[1].stop();
    operator.sees("status --all --key k", 69, &[]);
    operator.sees("list --table", 69, &[]);
}
