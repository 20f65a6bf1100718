//! An election among five processes on a real server. They are killed and paused at random, and the
//! leader more often than the others.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use fastrand::Rng;
use fencelock::{Connector, Moment, PostgresBackend, Term};
use lock_testkit::nemesis::{Processes, Register, Write, Writer, end_with_parent};
use lock_testkit::server::{PostgresServer, RedisServer};
use lock_testkit::{seed, stall};
use tokio::sync::oneshot;
use tokio::time::sleep;

const TTL: Duration = Duration::from_secs(2);

/// How long a change of the leader takes at most: the ttl, the pause between two requests of a
/// candidate, and the turn of a candidate that is paused.
const HANDOVER: Duration = Duration::from_millis(2000 + 1000 + 250);

/// A time limit that only detects a hang.
const PATIENCE: Duration = Duration::from_secs(60);

/// The variable with name, URL and register of a candidate.
const VARIABLE: &str = "FENCELOCK_TEST_CANDIDATE";

/// Not a test. `run` starts it as a process of its own.
#[tokio::test]
async fn a_candidate() {
    let Ok(settings) = std::env::var(VARIABLE) else {
        return lock_testkit::not_applicable("it is only the child process of another test");
    };
    end_with_parent().unwrap();
    let parts: Vec<_> = settings.split(' ').collect();
    let [name, url, register] = parts[..] else {
        panic!("{settings}");
    };
    let register: SocketAddr = register.parse().unwrap();
    let locks = Connector::new(url).connect_lazy().unwrap().locks();
    let election = locks.election("scheduler").with_ttl(TTL).with_label(name);
    let lead = async |term: Term| -> io::Result<()> {
        let mut writer = Writer::new(register);
        loop {
            // It does not look whether it is still the leader.
            writer.write("jobs", name, term.token()).await?;
            sleep(Duration::from_millis(5)).await;
        }
    };
    let (end, ended) = oneshot::channel();
    std::thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        let _ = end.send(());
    });
    tokio::select! {
        result = election.run(lead) => panic!("{result:?}"),
        _ = ended => {}
    }
    locks.shutdown().await;
}

#[tokio::test]
async fn only_the_latest_leader_writes_while_processes_are_killed_and_paused() {
    let server = RedisServer::start();
    run(server.url()).await;
}

#[tokio::test]
async fn only_the_latest_leader_writes_on_postgresql_too() {
    let server = PostgresServer::start();
    server.sql(PostgresBackend::TABLE);
    run(server.url()).await;
}

/// Runs an election on the server with this URL, and checks the writes of the leaders.
async fn run(url: String) {
    let is_long = std::env::var_os("FENCELOCK_LONG").is_some();
    let duration = Duration::from_secs(if is_long { 120 } else { 15 });
    let register = Register::start().await;
    let address = register.address();
    let program = std::env::current_exe().unwrap();
    let candidate = move |place: usize, generation: u32| {
        let mut command = Command::new(&program);
        command
            .args(["--exact", "election::a_candidate", "--nocapture"])
            .env(VARIABLE, format!("{place}.{generation} {url} {address}"));
        command
    };
    let mut processes = Processes::start(5, candidate).unwrap();
    let mut rng = Rng::with_seed(seed());
    let start = Moment::now();
    let faults = async {
        while start.elapsed() < duration || changes(&register.writes()).len() < 5 {
            assert!(start.elapsed() < duration + 5 * PATIENCE, "too few leaders");
            sleep(TTL.mul_f64(rng.f64())).await;
            let writes = register.writes();
            let last = writes.last().and_then(|write| write.who.split('.').next());
            let place = match last {
                Some(leader) if rng.u8(..4) > 0 => leader.parse().unwrap(),
                _ => rng.usize(..5),
            };
            let pause = TTL.mul_f64(2.0 * rng.f64());
            if rng.bool() {
                processes.kill(place);
                sleep(pause).await;
                processes.restart(place).unwrap();
            } else {
                processes.stop(place);
                sleep(pause).await;
                processes.resume(place);
            }
        }
    };
    let ((), stall) = stall::measure(faults).await;
    processes.end(PATIENCE).await.unwrap();

    let writes = register.writes();
    let mut leaders = HashMap::new();
    for write in &writes {
        let leader = *leaders.entry(write.token).or_insert(&write.who);
        assert_eq!(leader, &write.who, "two leaders in term {}", write.token);
    }
    let accepted = writes.iter().filter(|write| write.admitted);
    let is_sorted = accepted.is_sorted_by_key(|write| write.token);
    assert!(is_sorted, "a stale write was accepted");
    // A process that was paused past the end of its term may write once more.
    let refused = writes.iter().filter(|write| !write.admitted);
    let mut refused: Vec<_> = refused.map(|write| write.token).collect();
    refused.sort_unstable();
    let is_once = refused.is_sorted_by(|one, next| one < next);
    assert!(is_once, "a leader went on after its term: {refused:?}");

    let mut changes = changes(&writes);
    changes.sort_unstable();
    let (usual, longest) = (changes[changes.len() / 2], changes.last());
    let (count, in_time) = (changes.len(), changes.partition_point(|it| *it < HANDOVER));
    println!("{in_time} of {count} changes of the leader took less than {HANDOVER:?}");
    println!("time without a leader: usually {usual:?}, at most {longest:?}");
    // The next leader can be killed or paused too, before its first write.
    assert!(usual < HANDOVER + stall, "{changes:?}, stall: {stall:?}");
}

/// For each change of the leader, the time between the last write and the next one.
fn changes(writes: &[Write]) -> Vec<Duration> {
    let accepted: Vec<_> = writes.iter().filter(|write| write.admitted).collect();
    let pairs = accepted.windows(2);
    let changes = pairs.filter(|pair| pair[0].token < pair[1].token);
    let times = changes.map(|pair| Duration::from_nanos(pair[1].at - pair[0].at));
    times.collect()
}
