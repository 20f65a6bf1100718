//! The parts of the nemesis.

use std::io;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_testkit::nemesis::{
    Audit, Breach, Calls, Done, Fault, Mishap, Processes, Register, Schedule, Settings, Write,
    Writer, end_with_parent, unleash,
};
use lock_testkit::proxy::Proxy;
use lock_testkit::server::RedisServer;
use lock_testkit::{History, Hold, Violation};

use crate::{is, returns, sends};

types! {
    Audit: Clone, Default;
    Breach: Clone, Eq, std::fmt::Display;
    Calls: Copy, Eq;
    Done: Copy, Eq;
    Fault: Copy, Eq, std::fmt::Display;
    Mishap: Copy, Eq;
    Register: ;
    Schedule: Clone, Eq;
    Settings: Copy, Eq;
    Write: Clone, Eq, std::fmt::Display;
    Writer: ;
}

const _: fn() -> io::Result<()> = end_with_parent;

fields! {
    Audit { breaches: Vec<Breach>, explained: Vec<Breach>, }
    Done { fault: Fault, from: u64, to: u64, }
    Settings {
        seed: u64,
        time: Duration,
        processes: usize,
        longest_entry: Duration,
        lose_data: bool,
    }
    Write { key: String, who: String, token: u64, at: u64, admitted: bool, }
}

functions! {
    Audit {
        of: fn(&History, &[Write], &[(u64, u64)]) -> Audit,
        at_the_register: fn(&Audit) -> usize,
        overlaps: fn(&Audit) -> usize,
    }
    Processes {
        stop: fn(&mut Processes, usize),
        resume: fn(&mut Processes, usize),
        kill: fn(&mut Processes, usize),
        restart: fn(&mut Processes, usize) -> io::Result<()>,
        count: fn(&Processes) -> usize,
        are_running: fn(&mut Processes) -> bool,
    }
    Register {
        writes: fn(&Register) -> Vec<Write>,
    }
    Schedule {
        new: fn(&Settings) -> Schedule,
        faults: fn(&Schedule) -> Vec<(Duration, Fault)>,
    }
}

constant! {
    Register {
        address(it: &Register) -> SocketAddr;
    }
    Writer {
        new(register: SocketAddr) -> Writer;
    }
    Settings {
        new(seed: u64, time: Duration, processes: usize) -> Settings;
        with_longest_entry(it: Settings, longest: Duration) -> Settings;
        with_lost_data(it: Settings, lose_data: bool) -> Settings;
    }
    Fault {
        time(it: &Fault) -> Duration;
        loses_data(it: &Fault) -> bool;
        kind(it: &Fault) -> &'static str;
    }
}

fn run(schedule: &Schedule, proxy: &Proxy, server: &Arc<Mutex<RedisServer>>) -> io::Result<()> {
    let mut processes = Processes::start(1_usize, |_: usize, _: u32| Command::new("true"))?;
    sends::<Register>(Register::start());
    returns::<io::Result<Vec<Done>>>(unleash(schedule, &mut processes, proxy, server));
    returns::<Result<Vec<String>, Vec<String>>>(processes.end(Duration::ZERO));
    Ok(())
}

fn faults(calls: Calls, mishap: Mishap, time: Duration) -> [Fault; 13] {
    let (Calls::Acquire | Calls::Renew | Calls::Release) = calls;
    let (Mishap::RequestLost | Mishap::ReplyLost | Mishap::Silence | Mishap::Zombie) = mishap;
    [
        Fault::StopProcess(0_usize, time),
        Fault::KillProcess(0_usize, time),
        Fault::Cut,
        Fault::Latency {
            each_way: time,
            time,
        },
        Fault::BlackHole(time),
        Fault::Request(calls, mishap, time),
        Fault::LoseMessages(time),
        Fault::FlushScripts,
        Fault::KillClients { subscribers: true },
        Fault::PauseClients {
            writers: true,
            time,
        },
        Fault::StopServer(time),
        Fault::FlushData,
        Fault::RestartServer,
    ]
}

fn breach(breach: Breach) {
    match breach {
        Breach::History(violation) => is::<Violation>(violation),
        Breach::TokenOrder { earlier, later } => is::<[Hold; 2]>([earlier, later]),
        Breach::StaleWrite { newer, older } => is::<[Write; 2]>([newer, older]),
        Breach::TokenFell { earlier, later } => is::<[Write; 2]>([earlier, later]),
        Breach::NobodysToken(write) => is::<Write>(write),
        Breach::HolderRefused { write, hold } => is::<(Write, Hold)>((write, hold)),
        _ => {}
    }
}
