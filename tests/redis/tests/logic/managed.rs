//! Managed services, proxies and other servers than Redis, by what they do differently.

mod sharded;

use std::assert_matches;

use lock_core::ForceRelease as _;
use lock_core::backend::force::{Finding, Verdict};

use crate::support::rewriting::rewriting;
use crate::support::*;

/// Renews two locks with one call.
async fn renew_both(backend: &Backend, keys: &[LockKey; 2], owner: &Owner) {
    let renewal = |key| RenewRequest::new(key, owner, TTL, Renew::AtLeast);
    let renewals = keys.each_ref().map(renewal);
    for (key, answer) in keys.iter().zip(backend.renew(&renewals).await) {
        assert_eq!(answer.unwrap(), Ownership::Held, "{key}");
    }
}

/// Envoy and twemproxy send a script to the server of its first key, which may not have the others.
#[tokio::test]
async fn locks_behind_a_proxy_for_several_servers_are_renewed() {
    let (server, proxy, backend) = server_behind_proxy().await;
    let (keys, mine) = ([key("a"), key("b")], owner());
    for key in &keys {
        take(&backend, key, &mine).await;
    }
    let batches = proxy.on(Match::renew().key("a").key("b")).always();
    let split = Action::replace_reply("*2\r\n$7\r\nrenewed\r\n$2\r\nha\r\n");
    let batches = batches.action(split);
    for _ in 0..3 {
        renew_both(&backend, &keys, &mine).await;
    }
    assert_eq!(batches.count(), 1, "the client remembers it");
    server.cli(&["DEL", "b"]);
    let lost = renew(&backend, &keys[1], &mine, TTL, Renew::AtLeast).await;
    assert_eq!(lost.unwrap(), Ownership::Absent);
}

/// Puts `lua` in front of each script.
fn run_behind(lua: &str, request: &mut [Vec<u8>]) {
    match &*request[0] {
        // Now the client sends the source.
        b"EVALSHA" => request[1] = vec![b'0'; 40],
        b"EVAL" => request[1] = [lua.as_bytes(), &request[1]].concat(),
        _ => {}
    }
}

/// Lua after which `command` is "not allowed from script", although the user has the permission.
fn forbidding(command: &str) -> String {
    format!(
        "local server = redis
        local function guarded(run)
            return function(command, ...)
                if command == '{command}' then return run('MULTI') end
                return run(command, ...)
            end
        end
        local redis = {{call = guarded(server.call), pcall = guarded(server.pcall)}}
        setmetatable(redis, {{__index = server}})\n"
    )
}

/// What `fencelock check` says about eviction. No other check but `tls` may find a problem.
async fn eviction_finding(backend: &Backend) -> Finding {
    let mut findings = backend.diagnose(&key("check")).await;
    findings.retain(|finding| finding.verdict != Verdict::Passed && finding.topic != "tls");
    assert_eq!(findings.len(), 1, "{findings:?}");
    assert_eq!(findings[0].topic, "eviction");
    findings.remove(0)
}

/// Redis Cloud, Redis Enterprise and Azure Managed Redis forbid it, and no permission changes that.
#[tokio::test]
async fn the_eviction_policy_is_unknown_if_scripts_may_not_call_info() {
    let server = server_with_eviction("100mb", "volatile-lru");
    let port = rewriting(&server.url(), |request| {
        run_behind(&forbidding("INFO"), request);
    });
    let backend = connected(format!("redis://127.0.0.1:{port}")).await;
    round_trip(&backend).await;
    assert_eq!(backend.may_evict().await.unwrap(), None);
    let finding = eviction_finding(&backend).await;
    assert_eq!(finding.verdict, Verdict::Unknown);
    let advice = finding.advice.unwrap();
    assert!(advice.contains("noeviction"), "{advice}");
    assert!(!advice.contains("+info"), "{advice}");
}

#[tokio::test]
async fn the_check_advises_the_permission_for_info_to_a_user_who_lacks_it() {
    let server = RedisServer::start();
    server.add_user("locks", "pw", "~* &* +@all -info");
    let backend = connected(server.url_for("locks", "pw")).await;
    let advice = eviction_finding(&backend).await.advice.unwrap();
    assert!(advice.contains("+info"), "{advice}");
}

/// Dragonfly has Lua 5.4 and returns numbers.
#[tokio::test]
async fn the_servers_time_can_be_numbers() {
    const NUMBERS: &str = "
        local server = redis
        local function numbers(command, reply)
            if command ~= 'TIME' then return reply end
            return {tonumber(reply[1]), tonumber(reply[2])}
        end
        local redis = {
            call = function(command, ...) return numbers(command, server.call(command, ...)) end,
            pcall = function(command, ...) return numbers(command, server.pcall(command, ...)) end,
        }\n";
    let server = RedisServer::start();
    let port = rewriting(&server.url(), |request| run_behind(NUMBERS, request));
    let backend = connected(format!("redis://127.0.0.1:{port}")).await;
    let (key, mut last) = (key("k"), 0);
    for _ in 0..3 {
        let mine = owner();
        let token = take(&backend, &key, &mine).await.first().get();
        assert_eq!(token.to_string().len(), 16, "microseconds: {token}");
        assert!(token > last);
        last = token;
        assert_eq!(backend.release(&key, &mine).await.unwrap(), Ownership::Held);
    }
}

/// In Lua 5.4, floats are another type than integers, which `math.floor` returns. Dragonfly returns
/// both as they are. Text is not compared with numbers.
#[tokio::test]
async fn scripts_return_integers_and_compare_numbers() {
    const BEFORE: &str = "
        local floor, min, integers, is_text = math.floor, math.min, {}, false
        local function note(number)
            local integer = floor(number)
            integers[integer] = true
            return integer
        end
        local function compare(...)
            for _, number in ipairs({...}) do is_text = is_text or type(number) ~= 'number' end
            return min(...)
        end
        local math = setmetatable({floor = note, min = compare}, {__index = math})
        local function run()\n";
    const BEHIND: &str = "
        end
        local reply = run()
        if is_text then return {'text'} end
        if reply[1] ~= 'busy' or integers[reply[3]] and integers[reply[6]] then return reply end
        return {'float'}";
    let server = RedisServer::start();
    let port = rewriting(&server.url(), |request| {
        run_behind(BEFORE, request);
        if request[0] == b"EVAL" {
            request[1].extend(BEHIND.as_bytes());
        }
    });
    let backend = connected(format!("redis://127.0.0.1:{port}")).await;
    let (key, mine) = (key("k"), owner());
    let shared = AcquireRequest::new(&key, &mine, TTL).with_at_most(2);
    granted(backend.try_acquire(shared).await);
    let place = busy(attempt(&backend, &key, &owner()).await).place.unwrap();
    let theirs = owner();
    let queued = AcquireRequest::new(&key, &theirs, TTL).with_place(Some(&place));
    busy(backend.try_acquire(queued).await);
    still_held(backend.release(&key, &mine).await);
}

#[tokio::test]
async fn tokens_are_counted_without_a_clock_if_the_server_allows_no_time() {
    let server = RedisServer::start();
    server.add_user("locks", "pw", "~* &* +@all -time");
    let backend = connected(server.url_for("locks", "pw")).await;
    let (key, mine) = (key("k"), owner());
    let error = attempt(&backend, &key, &mine).await.unwrap_err();
    let advice = "`without_server_clock`";
    assert_error(&error, BackendErrorKind::Permanent, advice);

    let backend = backend.without_server_clock();
    for expected in 1..4 {
        let mine = owner();
        assert_eq!(take(&backend, &key, &mine).await.first().get(), expected);
        still_held(renew(&backend, &key, &mine, TTL, Renew::AtLeast).await);
        assert_eq!(pttl(&server, "{k}:fencelock:fence"), -1, "it stays");
        assert_eq!(backend.release(&key, &mine).await.unwrap(), Ownership::Held);
    }
}

#[tokio::test]
async fn the_first_error_names_a_command_that_the_server_does_not_have() {
    if !has_redis_7() {
        return;
    }
    for (command, is_optional) in [
        ("SUBSCRIBE", true),
        ("PUBLISH", true),
        ("PING", true),
        ("PEXPIRE", false),
        ("GETRANGE", false),
    ] {
        let server = server_without(command);
        let backend = connected(server.url()).await;
        let error = attempt(&backend, &key("k"), &owner()).await.unwrap_err();
        let refused = format!("rejected {command}: ");
        assert_error(&error, BackendErrorKind::Permanent, &refused);
        let text = error.to_string();
        assert_eq!(text.contains("`without_wakeups`"), is_optional, "{text}");
        if is_optional {
            take(&backend.without_wakeups(), &key("k"), &owner()).await;
        }
    }
    let server = server_without("INFO");
    let backend = connected(server.url()).await;
    assert_eq!(backend.may_evict().await.unwrap(), None);
}

/// Redis 8.6 checks the number of arguments in a question about a right. Later versions may find
/// other faults in it.
#[tokio::test]
async fn a_question_about_rights_that_fails_for_an_unknown_reason_refuses_no_lock() {
    const FAILS: &str = "
        local function fail() error('ERR a reason that no version has yet', 0) end
        local redis = {call = redis.call, pcall = redis.pcall, acl_check_cmd = fail}\n";
    let server = RedisServer::start();
    let port = rewriting(&server.url(), |request| run_behind(FAILS, request));
    let backend = connected(format!("redis://127.0.0.1:{port}")).await;
    round_trip(&backend).await;
    let (key, mine) = (key("k"), owner());
    let shared = AcquireRequest::new(&key, &mine, TTL).with_at_most(2);
    granted(backend.try_acquire(shared).await);
    let writer = busy(attempt(&backend, &key, &owner()).await);
    assert!(writer.place.is_some(), "waiters are still served in order");
    still_held(backend.release(&key, &mine).await);
    assert_eq!(backend.may_evict().await.unwrap(), Some(false));
}

/// Scripts cannot ask for the user's permissions, and errors in them have no codes.
const BEFORE_REDIS_7: &str = "
    local server = redis
    local function pcall_server(...)
        local reply = server.pcall(...)
        if type(reply) == 'table' and reply.err then
            reply.err = '@user_script: 17: ' .. reply.err:gsub('^ERR ', '')
        end
        return reply
    end
    local function call_server(...)
        local reply = pcall_server(...)
        if type(reply) == 'table' and reply.err then error(reply.err, 0) end
        return reply
    end
    local redis = {call = call_server, pcall = pcall_server}\n";

#[tokio::test]
async fn servers_before_redis_7_name_a_missing_command_too() {
    for command in ["PUBLISH", "PEXPIRE", "GETRANGE", "TIME", "DEL"] {
        let server = server_without(command);
        let port = rewriting(&server.url(), |request| run_behind(BEFORE_REDIS_7, request));
        let backend = connected(format!("redis://127.0.0.1:{port}")).await;
        let error = attempt(&backend, &key("k"), &owner()).await.unwrap_err();
        let refused = format!("rejected {command}: ");
        assert_error(&error, BackendErrorKind::Permanent, &refused);
    }
}

/// Upstash says it in other words than Redis, and others may too.
#[tokio::test]
async fn native_commands_are_tried_until_one_is_available() {
    for text in [
        "Command is not available: 'DELIFEQ'. See the documentation",
        "command 'DELIFEQ' is not for normal users",
    ] {
        let server = RedisServer::start();
        let proxy = Proxy::start(server.port()).await;
        let always = |command, reply: &str| {
            let requests = proxy.on(Match::command([command])).always();
            requests.action(Action::inject(reply))
        };
        always("DELIFEQ", &format!("-ERR {text}\r\n"));
        let delete = always("DELEX", ":1\r\n");
        let nameless = proxy.on(Match::command([""])).count();
        let builder = unpaused(Backend::builder(proxy.url())).with_native_commands();
        let backend = builder.connect().await.unwrap().without_wakeups();
        let (key, mine) = (key("k"), owner());
        let answer = attempt(&backend, &key, &mine).await.unwrap();
        assert_matches!(answer, Attempt::Granted(_));
        still_held(backend.release(&key, &mine).await);
        assert_eq!(delete.count(), 2);
        // A release without a wake-up sends nothing for it.
        assert_eq!(nameless.count(), 0);
    }
}

mod deployments {
    use futures_util::future::join_all;
    use lock_testkit::server::{Program, RedisCluster};

    use super::*;
    use crate::logic::batches::send_batches;

    fn one_node(args: &[&'static str]) -> RedisCluster {
        RedisCluster::with(&RedisOptions::new().with_args(args.iter().copied()), 1, 0)
    }

    /// Azure Managed Redis and Redis Enterprise have one address for several shards.
    #[tokio::test]
    async fn locks_behind_one_address_of_a_cluster_are_taken_and_renewed() {
        let cluster = one_node(&[]);
        let server = &cluster.nodes[0];
        let backend = connected(server.url()).await;
        let (keys, mine) = ([key("a"), key("b")], owner());
        let same = [key("{a}1"), key("{a}2")];
        send_batches(&backend, &same).await;
        take(&backend, &keys[0], &mine).await;
        // The second and the third share a request, which the server rejects.
        let others = [&same[0], &keys[1], &same[1]];
        join_all(others.map(|key| take(&backend, key, &mine))).await;
        renew_both(&backend, &keys, &mine).await;
        renew_both(&backend, &keys, &mine).await;
        let before = calls(server, "evalsha");
        renew_both(&backend, &same, &mine).await;
        let requests = calls(server, "evalsha") - before;
        assert_eq!(requests, 1, "one slot, one request");
    }

    /// Before Redis 7 there are no messages in shards. `ASKING` is only for slots that move.
    #[tokio::test]
    async fn a_cluster_works_without_the_commands_for_wakeups_and_moves() {
        if !has_redis_7() {
            return;
        }
        let missing = ["SPUBLISH", "SSUBSCRIBE", "SUNSUBSCRIBE", "ASKING"];
        let args = missing.map(|command| ["--rename-command", command, ""]);
        let options = RedisOptions::new().with_args(args.concat());
        let cluster = RedisCluster::with(&options, 1, 0);
        waiters_get_their_turn(unpaused(Backend::cluster(cluster.urls()))).await;
        let server = &cluster.nodes[0];
        let port = rewriting(&server.url(), |request| run_behind(BEFORE_REDIS_7, request));
        let port = port.to_string();
        let announced = server.cli(&["CONFIG", "SET", "cluster-announce-port", &port]);
        assert_eq!(announced.text(), "OK");
        let older = Backend::cluster([format!("redis://127.0.0.1:{port}")]);
        waiters_get_their_turn(unpaused(older)).await;
        if Program::Valkey.find().is_some() {
            let options = options.with_program(Program::Valkey);
            let cluster = RedisCluster::with(&options, 1, 0);
            let builder = unpaused(Backend::cluster(cluster.urls()));
            waiters_get_their_turn(builder.with_native_commands()).await;
        }
    }

    async fn waiters_get_their_turn(builder: BackendBuilder) {
        let backend = builder.connect().await.unwrap();
        a_waiter_gets_its_turn([backend.clone(), backend]).await;
    }

    /// ElastiCache Serverless rejects `TIME` in scripts, and scripts without keys.
    #[tokio::test]
    async fn a_cluster_that_forbids_time_in_scripts_works_without_the_server_clock() {
        if !has_redis_7() {
            return;
        }
        let cluster = one_node(&[]);
        let server = &cluster.nodes[0];
        let port = rewriting(&server.url(), |request| {
            run_behind(&forbidding("TIME"), request);
            if request[0] == b"EVAL" && request[2] == b"0" {
                request[1] = b"return {err = 'ERR scripts without keys are not supported'}".into();
            }
        });
        let announced = server.cli(&["CONFIG", "SET", "cluster-announce-port", &port.to_string()]);
        assert_eq!(announced.text(), "OK");
        let builder = unpaused(Backend::cluster([format!("redis://127.0.0.1:{port}")]));
        let backend = builder.connect().await.unwrap();
        let error = attempt(&backend, &key("k"), &owner()).await.unwrap_err();
        let advice = "`without_server_clock`";
        assert_error(&error, BackendErrorKind::Permanent, advice);

        let backend = backend.without_server_clock();
        a_waiter_gets_its_turn([backend.clone(), backend.clone()]).await;
        assert_eq!(backend.may_evict().await.unwrap(), None);
        let advice = eviction_finding(&backend).await.advice.unwrap();
        assert!(!advice.contains("+info"), "{advice}");
    }

    /// ElastiCache Serverless allows reads meanwhile.
    #[tokio::test]
    async fn a_cluster_that_is_briefly_down_delays_locks() {
        let cluster = one_node(&["--cluster-allow-reads-when-down", "yes"]);
        let server = &cluster.nodes[0];
        let builder = unpaused(Backend::cluster(cluster.urls()));
        let backend = builder.connect().await.unwrap();
        let (held, mine) = (key("held"), owner());
        take(&backend, &held, &mine).await;
        server.cli(&["CONFIG", "SET", "cluster-require-full-coverage", "yes"]);
        let other = ((cluster.slot_of("held") + 1) % 16384).to_string();
        assert_ne!(cluster.slot_of("k").to_string(), other);
        server.cli(&["CLUSTER", "DELSLOTS", &other]);
        eventually("the cluster is down", async || {
            let status = server.cli(&["CLUSTER", "INFO"]).text();
            status.contains("cluster_state:fail")
        })
        .await;
        let renewed = renew(&backend, &held, &mine, TTL, Renew::Exactly).await;
        for error in [
            attempt(&backend, &key("k"), &owner()).await.unwrap_err(),
            renewed.unwrap_err(),
            backend.release(&held, &mine).await.unwrap_err(),
        ] {
            assert_eq!(error.kind(), BackendErrorKind::Transient, "{error}");
        }
        let lock = Locks::new(backend).lock("k").with_options(lasting());
        let waiting = start_waiter(lock);
        sleep(100 * MS).await;
        server.cli(&["CLUSTER", "ADDSLOTS", &other]);
        is_served(waiting).await;
    }
}
