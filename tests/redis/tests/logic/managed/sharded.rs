//! One address for several servers that know nothing of each other, as with Envoy and twemproxy.

use std::assert_matches;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use futures_util::future::join_all;
use lock_core::ForceRelease;
use lock_core::backend::force::Verdict;

use crate::support::recovery::{MARKER, pausing_at};
use crate::support::rewriting::{encode, read_request};
use crate::support::*;

/// Two servers, and a proxy that sends each request to the server of its first key.
struct Shards {
    servers: [RedisServer; 2],
    url: String,
}

impl Shards {
    fn start() -> Self {
        let servers = [RedisServer::start(), RedisServer::start()];
        let ports = servers.each_ref().map(RedisServer::port);
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("redis://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for client in listener.incoming() {
                let servers = ports.map(|port| TcpStream::connect(("127.0.0.1", port)));
                if let ([Ok(first), Ok(second)], Ok(client)) = (servers, client) {
                    let servers = [first, second].map(BufReader::new);
                    std::thread::spawn(move || serve(client, servers));
                }
            }
        });
        Self { servers, url }
    }

    fn server_of(&self, key: &str) -> &RedisServer {
        &self.servers[index(key.as_bytes())]
    }
}

/// Which server has `key`. Names that differ only by one in a digit are on different servers.
fn index(key: &[u8]) -> usize {
    key.iter().map(|byte| usize::from(*byte)).sum::<usize>() % 2
}

/// Serves one connection until it or one to the servers ends.
fn serve(client: TcpStream, mut servers: [BufReader<TcpStream>; 2]) {
    let mut back = client.try_clone().unwrap();
    let mut requests = BufReader::new(client);
    while let Some(request) = read_request(&mut requests) {
        let mut reply = Vec::new();
        match (&*request[0].to_ascii_uppercase(), request.get(3)) {
            (b"EVAL" | b"EVALSHA", Some(key)) => {
                let server = &mut servers[index(key)];
                if server.get_mut().write_all(&encode(&request)).is_err()
                    || read_reply(server, &mut reply).is_none()
                {
                    break;
                }
            }
            // In Envoy's words.
            (b"EVAL" | b"EVALSHA", None) => {
                reply.extend(b"-wrong number of arguments for 'eval' command\r\n");
            }
            // Envoy forwards this if its setting `custom_commands` has `client`.
            (b"CLIENT", _) => reply.extend(b":7\r\n"),
            // Envoy handles this itself if its listener has RESP3.
            (b"HELLO", _) => {
                reply.extend(b"%3\r\n$6\r\nserver\r\n$5\r\nredis\r\n");
                reply.extend(b"$5\r\nproto\r\n:3\r\n$2\r\nid\r\n:0\r\n");
            }
            (b"PING", _) => reply.extend(b"+PONG\r\n"),
            _ => reply.extend(b"-ERR unknown command, with args beginning with: \r\n"),
        }
        if back.write_all(&reply).is_err() {
            break;
        }
    }
}

/// Appends one reply to `reply`. `None` if the connection has ended.
fn read_reply(server: &mut BufReader<TcpStream>, reply: &mut Vec<u8>) -> Option<()> {
    let start = reply.len();
    server.read_until(b'\n', reply).ok()?;
    let (&kind, rest) = reply[start..].split_first()?;
    let size = std::str::from_utf8(rest).ok()?.trim_end().parse::<u64>();
    match (kind, size) {
        (b'$', Ok(size)) => {
            server.by_ref().take(size + 2).read_to_end(reply).ok()?;
        }
        (b'*', Ok(size)) => {
            for _ in 0..size {
                read_reply(server, reply)?;
            }
        }
        _ => {}
    }
    Some(())
}

#[tokio::test]
async fn locks_on_several_servers_stay_held() {
    let shards = Shards::start();
    let locks = renewed_often(Locks::new(connected(&shards.url).await));
    let mut guards = Vec::new();
    for (number, (prefix, name)) in [
        ("", "a1"),
        ("", "a2"),
        ("shop:", "order:1"),
        ("shop:", "order:2"),
        ("{tag}:", "1"),
        ("{tag}:", "2"),
        ("", "{user}1"),
        ("", "{user}2"),
    ]
    .into_iter()
    .enumerate()
    {
        let lock = locks.clone().with_prefix(prefix).lock(name);
        let ttl = LASTING + SECOND * u32::try_from(number / 4).unwrap();
        let guard = lock.with_ttl(ttl).acquire().await.unwrap();
        let key = guard.key().as_str();
        assert!(exists(shards.server_of(key), key), "{key}");
        guards.push(guard);
    }
    for _ in 0..2 {
        join_all(guards.iter().map(is_renewed)).await;
    }
    let lost = guards.swap_remove(0);
    let key = lost.key().as_str();
    shards.server_of(key).cli(&["DEL", key]);
    assert_eq!(soon("the loss", lost.lost()).await, LossReason::Absent);
    for guard in guards {
        guard.release().await.unwrap();
    }
    for server in &shards.servers {
        assert_eq!(entries(server), Vec::<String>::new());
    }
}

/// A script for several locks would take some of them on the wrong server.
#[tokio::test]
async fn locks_that_are_taken_at_once_are_on_their_servers() {
    let shards = Shards::start();
    let locks = Locks::new(connected(&shards.url).await).with_options(lasting());
    let names: Vec<_> = (0..9).map(|n| format!("a{n}")).collect();
    works(&locks.lock("warm")).await;
    let locks: Vec<_> = names.iter().map(|name| locks.lock(name)).collect();
    // The first time, the client does not know yet that there is a proxy.
    for _ in 0..3 {
        let guards = join_all(locks.iter().map(|lock| lock.acquire())).await;
        for name in &names {
            assert!(exists(shards.server_of(name), name), "{name}");
        }
        let released = join_all(guards.into_iter().map(|guard| guard.unwrap().release())).await;
        for released in released {
            released.unwrap();
        }
    }
}

/// A script for several notes would miss those on the other server, and a job would run twice.
#[tokio::test]
async fn concurrent_reads_find_the_notes_on_both_servers() {
    let shards = Shards::start();
    let backend = connected(&shards.url).await;
    let notes = ["done1", "done2", "done3"].map(|kind| key("job").__helper(kind).unwrap());
    for note in &notes {
        take(&backend, note, &owner()).await;
    }
    // The first time, the client does not know yet that there is a proxy.
    for _ in 0..3 {
        for holder in join_all(notes.iter().map(|note| backend.inspect(note))).await {
            assert!(holder.unwrap().is_some());
        }
    }
}

/// The marker is on one server, and shows no restart of the other.
#[tokio::test]
async fn a_check_finds_that_the_recovery_pause_does_not_cover_all_servers() {
    let shards = Shards::start();
    let findings = pausing_at(&shards.url).diagnose(&prefixed("check")).await;
    let mut findings = findings.iter();
    let found = findings.find(|it| it.topic == "recovery").unwrap();
    assert_eq!(found.verdict, Verdict::Unknown, "{found:?}");
    assert!(found.text.contains("several servers"), "{found:?}");
}

/// The servers that respond all have one identity, as if there were no proxy.
#[tokio::test]
async fn a_check_does_not_pass_the_recovery_pause_while_the_server_without_the_marker_hangs() {
    let shards = Shards::start();
    let healthy = index(MARKER.as_bytes());
    let mut keys = ["check1", "check2"].map(prefixed).into_iter();
    let key = keys.find(|key| index(key.as_str().as_bytes()) == healthy);
    let builder = Backend::builder(&shards.url).with_recovery_pause(LASTING);
    let backend = builder.with_response_timeout(SECOND).connect_lazy();
    shards.servers[1 - healthy].pause();
    let findings = backend.unwrap().diagnose(&key.unwrap()).await;
    let mut findings = findings.iter();
    let found = findings.find(|it| it.topic == "recovery").unwrap();
    assert_eq!(found.verdict, Verdict::Unknown, "{found:?}");
}

/// The first key of every script is the lock's own.
#[tokio::test]
async fn all_calls_reach_the_server_of_the_lock() {
    let shards = Shards::start();
    let backend = connected(&shards.url).await;
    let (key, mine, heir) = (key("a1"), owner(), owner());
    take(&backend, &key, &mine).await;
    busy(attempt(&backend, &key, &heir).await);
    assert!(backend.inspect(&key).await.unwrap().is_some());
    still_held(renew(&backend, &key, &mine, TTL, Renew::Exactly).await);
    let hand_over = AcquireRequest::new(&key, &heir, TTL).with_from(Some(&mine));
    granted(backend.try_acquire(hand_over).await);
    assert_eq!(backend.release(&key, &heir).await.unwrap(), Ownership::Held);
    take(&backend, &key, &mine).await;
    assert!(backend.force_release(&key).await.unwrap().is_some());
    assert_eq!(entries(shards.server_of("a1")), Vec::<String>::new());
    assert_eq!(shards.server_of("a2").cli(&["DBSIZE"]).integer(), 0);
    // A script without a key has no server.
    assert_eq!(backend.may_evict().await.unwrap(), None);
}

#[tokio::test]
async fn waiters_try_again_by_themselves_if_nothing_can_wake_them() {
    let shards = Shards::start();
    for protocol in ["resp2", "resp3"] {
        let url = format!("{}?protocol={protocol}", shards.url);
        a_waiter_gets_its_turn([connected(&url).await, connected(&url).await]).await;
    }
}

/// The reply to a renewal of two locks that says that the second one is absent.
const HELD_AND_ABSENT: &str = "*2\r\n$7\r\nrenewed\r\n$2\r\nha\r\n";

async fn holding(proxy: &Proxy, renewals: &[RenewRequest<'_>]) -> Backend {
    let builder = unpaused(Backend::builder(proxy.url())).with_response_timeout(LASTING);
    let backend = builder.connect().await.unwrap();
    for renewal in renewals {
        take(&backend, renewal.key, renewal.owner).await;
        // This loads the script.
        let answers = backend.renew(std::slice::from_ref(renewal)).await;
        assert_matches!(answers[..], [Ok(Ownership::Held)], "{answers:?}");
    }
    backend
}

/// A backend that holds the locks `a` and `b`, and has learned to renew each with its own request.
async fn renewing_apart(proxy: &Proxy, renewals: &[RenewRequest<'_>]) -> Backend {
    let backend = holding(proxy, renewals).await;
    let together = proxy.on(Match::renew().key("a").key("b")).always();
    drop(together.action(Action::replace_reply(HELD_AND_ABSENT)));
    eventually("both are renewed", async || {
        let answers = soon("an answer", backend.renew(renewals)).await;
        answers
            .iter()
            .all(|answer| matches!(answer, Ok(Ownership::Held)))
    })
    .await;
    backend
}

fn impatient_renewal<'a>(key: &'a LockKey, owner: &'a Owner) -> RenewRequest<'a> {
    RenewRequest::new(key, owner, TTL, Renew::AtLeast).with_patience(Some(SECOND))
}

#[tokio::test]
async fn a_lock_that_is_asked_again_in_vain_does_not_cost_the_others_their_answers() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let (keys, mine) = ([key("a"), key("b")], owner());
    let renewals = keys.each_ref().map(|key| impatient_renewal(key, &mine));
    let backend = holding(&proxy, &renewals).await;
    let together = proxy.on(Match::renew().key("a").key("b")).always();
    drop(together.action(Action::replace_reply(HELD_AND_ABSENT)));
    let alone = proxy.on(Match::renew().key("b")).always();
    let alone = alone.action(Action::stall_replies());
    let renewed = soon("an answer", backend.renew(&renewals));
    let (answers, _) = tokio::join!(renewed, alone.reach(1));
    assert_matches!(answers[0], Ok(Ownership::Held), "{answers:?}");
    assert!(answers[1].as_ref().unwrap_err().may_have_been_applied());
}

#[tokio::test]
async fn a_renewal_that_failed_in_its_script_stays_unknown_if_the_next_request_is_refused() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let (keys, mine) = ([key("a"), key("b")], owner());
    let renewals = keys
        .each_ref()
        .map(|key| RenewRequest::new(key, &mine, TTL, Renew::AtLeast));
    let backend = holding(&proxy, &renewals).await;
    let together = proxy.on(Match::renew().key("a").key("b")).always();
    drop(together.action(Action::replace_reply("-ERR the script has failed\r\n")));
    let alone = proxy.on(Match::renew().key("b")).always();
    let alone = alone.action(Action::replace_reply("-OOM no memory\r\n"));
    let answers = soon("an answer", backend.renew(&renewals)).await;
    assert!(alone.count() > 0);
    assert_matches!(answers[0], Ok(Ownership::Held), "{answers:?}");
    assert!(answers[1].as_ref().unwrap_err().may_have_been_applied());
}

#[tokio::test]
async fn renewals_are_not_given_up_while_none_of_them_has_an_answer() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let (keys, mine, gate) = ([key("a"), key("b")], owner(), Gate::new());
    let renewals = keys.each_ref().map(|key| impatient_renewal(key, &mine));
    let backend = renewing_apart(&proxy, &renewals).await;
    let slow = proxy.on(Match::renew()).always();
    let slow = slow.action(Action::hold_replies(&gate));
    let (answers, ()) = tokio::join!(soon("an answer", backend.renew(&renewals)), async {
        slow.reach(2).await;
        sleep(SECOND).await;
        gate.open();
    });
    assert_matches!(
        answers[..],
        [Ok(Ownership::Held), Ok(Ownership::Held)],
        "{answers:?}"
    );
}

#[tokio::test]
async fn a_server_that_does_not_answer_does_not_delay_the_results_of_the_others() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port()).await;
    let (keys, mine) = ([key("a"), key("b")], owner());
    let renewals = keys.each_ref().map(|key| impatient_renewal(key, &mine));
    let backend = renewing_apart(&proxy, &renewals).await;
    let silent = proxy.on(Match::renew().key("b")).always();
    let silent = silent.action(Action::stall_replies());
    eventually("one is renewed", async || {
        let answers = soon("an answer", backend.renew(&renewals)).await;
        assert!(answers[1].as_ref().unwrap_err().may_have_been_applied());
        matches!(answers[0], Ok(Ownership::Held))
    })
    .await;
    assert!(silent.count() > 0);
}
