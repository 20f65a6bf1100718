//! Fault injection for several processes that share locks. A seed determines the faults: processes
//! are stopped and killed, connections are cut, requests are lost, and the server loses its data.
//! (Linux only.)
//!
//! | Part of a run | Role |
//! |---|---|
//! | [`RedisServer`] and [`Proxy`] | the store, and a proxy in front of it |
//! | [`Processes`] | your processes, which take locks through the proxy and record them in a [`History`](crate::History) each |
//! | [`Register`] | a resource that they write to under their locks |
//! | [`Schedule`] | the faults |
//!
//! [`unleash`] runs the schedule. Afterwards, [`Audit`] checks what the processes believed and
//! wrote. The program `nemesis` in the repository's folder `tools` is a complete example.
//!
//! Only faults that [lose data](Fault::loses_data) may break mutual exclusion. The schedule depends
//! only on the seed. The operating system decides when exactly a fault hits a process.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use lock_core::Moment;

use crate::checks::history;
use crate::proxy::{Action, Gate, Match, Proxy};
use crate::server::RedisServer;

mod audit;
mod processes;
mod register;
mod schedule;

pub use audit::{Audit, Breach};
pub use processes::Processes;
pub use register::{Register, Write, Writer};
pub use schedule::{Calls, Fault, Mishap, Schedule, Settings};

/// A fault that was injected. Times are nanoseconds on the clock of
/// [`History::new`](crate::History::new).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Done {
    /// The fault.
    pub fault: Fault,
    /// Just before it began.
    pub from: u64,
    /// Just after it ended.
    pub to: u64,
}

/// Injects all faults of `schedule`, and resets all connections at the end. Returns the faults with
/// their times.
///
/// The thread that polls this starts the processes. It must live as long as they do, because a
/// process that called [`end_with_parent`] is killed when this thread ends.
///
/// # Errors
///
/// If a process cannot be started.
pub async fn unleash(
    schedule: &Schedule,
    processes: &mut Processes,
    proxy: &Proxy,
    server: &Arc<Mutex<RedisServer>>,
) -> io::Result<Vec<Done>> {
    let start = Moment::now();
    let (of_processes, of_network, of_server) = tokio::join!(
        unleash_on_processes(schedule, processes),
        track(start, &schedule.network, async |fault| {
            inject_into_network(fault, proxy).await;
            Ok(())
        }),
        track(start, &schedule.server, async |fault| {
            inject_into_server(fault, server).await;
            Ok(())
        }),
    );
    // This also resets the connections that a fault left silent.
    proxy.reset_all();
    let mut done = [of_processes?, of_network?, of_server?].concat();
    done.sort_by_key(|done| done.from);
    Ok(done)
}

/// Injects only the faults of `schedule` that stop and kill processes, and returns them with their
/// times. It is for a store that is not Redis, or whose server belongs to somebody else.
///
/// The thread that polls this must live as long as the processes do, as for [`unleash`].
///
/// # Errors
///
/// If a process cannot be started.
pub async fn unleash_on_processes(
    schedule: &Schedule,
    processes: &mut Processes,
) -> io::Result<Vec<Done>> {
    track(Moment::now(), &schedule.processes, async |fault| {
        inject_into_processes(fault, processes).await
    })
    .await
}

/// The current time, in nanoseconds on the clock of [`History::new`](crate::History::new).
#[must_use]
pub fn now() -> u64 {
    history::now()
}

/// Makes the system kill this process when the thread that started it ends, even if this process is
/// stopped at that time.
///
/// # Errors
///
/// If prctl(2) fails.
pub fn end_with_parent() -> io::Result<()> {
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    Ok(())
}

async fn track(
    start: Moment,
    faults: &[(Duration, Fault)],
    mut act: impl AsyncFnMut(Fault) -> io::Result<()>,
) -> io::Result<Vec<Done>> {
    let mut done = Vec::new();
    for &(at, fault) in faults {
        tokio::time::sleep(at.saturating_sub(start.elapsed())).await;
        let from = history::now();
        act(fault).await?;
        let to = history::now();
        done.push(Done { fault, from, to });
    }
    Ok(done)
}

async fn inject_into_processes(fault: Fault, processes: &mut Processes) -> io::Result<()> {
    match fault {
        Fault::StopProcess(place, time) => {
            processes.stop(place);
            tokio::time::sleep(time).await;
            processes.resume(place);
        }
        Fault::KillProcess(place, time) => {
            processes.kill(place);
            tokio::time::sleep(time).await;
            processes.restart(place)?;
        }
        _ => unreachable!("{fault} is not a fault of a process"),
    }
    Ok(())
}

async fn inject_into_network(fault: Fault, proxy: &Proxy) {
    match fault {
        Fault::Cut => proxy.reset_all(),
        Fault::Latency { each_way, time } => {
            proxy.set_latency(each_way);
            tokio::time::sleep(time).await;
            proxy.set_latency(Duration::ZERO);
        }
        Fault::BlackHole(time) => {
            proxy.ignore_new().await;
            proxy.blackhole();
            tokio::time::sleep(time).await;
            proxy.serve_new().await;
        }
        Fault::Request(calls, mishap, time) => {
            let requests = match calls {
                Calls::Acquire => Match::acquire(),
                Calls::Renew => Match::renew(),
                Calls::Release => Match::release(),
            };
            let gate = Gate::new();
            let _seen = proxy.on(requests).action(match mishap {
                Mishap::RequestLost => Action::cut_before_forwarding(),
                Mishap::ReplyLost => Action::cut_after_forwarding(),
                Mishap::Silence => Action::stall_replies(),
                Mishap::Zombie => Action::hold_request_and_cut(&gate),
            });
            tokio::time::sleep(time).await;
            proxy.clear();
            gate.open();
        }
        Fault::LoseMessages(time) => {
            proxy.lose_messages(true);
            tokio::time::sleep(time).await;
            proxy.lose_messages(false);
        }
        _ => unreachable!("{fault} is not a fault of the network"),
    }
}

async fn inject_into_server(fault: Fault, server: &Arc<Mutex<RedisServer>>) {
    match fault {
        Fault::FlushScripts => {
            with_server(server, |server| expect_ok(server, &["SCRIPT", "FLUSH"])).await
        }
        Fault::KillClients { subscribers } => {
            let which = if subscribers { "pubsub" } else { "normal" };
            with_server(server, move |server| {
                let _how_many = server.cli(&["CLIENT", "KILL", "TYPE", which]).integer();
            })
            .await;
        }
        Fault::PauseClients { writers, time } => {
            let which = if writers { "WRITE" } else { "ALL" };
            let milliseconds = time.as_millis().to_string();
            with_server(server, move |server| {
                expect_ok(server, &["CLIENT", "PAUSE", &milliseconds, which]);
            })
            .await;
            tokio::time::sleep(time).await;
        }
        Fault::StopServer(time) => {
            with_server(server, |server| server.pause()).await;
            tokio::time::sleep(time).await;
            with_server(server, |server| server.resume()).await;
        }
        Fault::FlushData => with_server(server, |server| expect_ok(server, &["FLUSHALL"])).await,
        Fault::RestartServer => with_server(server, RedisServer::restart_empty).await,
        Fault::RestartFromSnapshot(time) => {
            with_server(server, |server| expect_ok(server, &["SAVE"])).await;
            tokio::time::sleep(time).await;
            with_server(server, RedisServer::restart).await;
        }
        _ => unreachable!("{fault} is not a fault of the server"),
    }
}

fn expect_ok(server: &RedisServer, command: &[&str]) {
    let reply = server.cli(command).text();
    assert_eq!(reply, "OK", "{command:?}");
}

/// Runs an action that blocks, on a thread that may block.
async fn with_server(
    server: &Arc<Mutex<RedisServer>>,
    act: impl FnOnce(&mut RedisServer) + Send + 'static,
) {
    let server = Arc::clone(server);
    let act = move || act(&mut server.lock().unwrap_or_else(PoisonError::into_inner));
    let done = tokio::task::spawn_blocking(act).await;
    if let Err(error) = done {
        std::panic::resume_unwind(error.into_panic());
    }
}
