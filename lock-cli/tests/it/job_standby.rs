//! `fencelock run --once-per` without `--wait`: the machines that do not get the lock stand by.

use std::time::Duration;
use std::{fs, thread};

use fencelock::Moment;
use rustix::process::{Signal, kill_process};

use crate::common::{SECOND, Stage, Tool, daily, eventually};

/// Longer than the wait of a command without `--once-per`.
const LATE: Duration = Duration::from_secs(32);

/// Starts a daily job on three machines. The first gets the lock, and exits with the code that the
/// test writes to the file `code`.
fn start_machines(stage: &Stage) -> (Tool, [Tool; 2]) {
    let options = format!("{} --done-code 7", daily());
    let script = "echo $$ > pid; until [ -s code ]; do sleep 0.2; done; \
                  [ $(cat code) = 0 ] && echo >> successes; exit $(cat code)";
    let first = Tool::start(stage.run(&options, script));
    stage.read("pid");
    let standbys = [(); 2].map(|()| Tool::start(stage.run(&options, "echo >> successes")));
    eventually("both standbys wait", || stage.waiters() == 2);
    (first, standbys)
}

fn assert_one_success(stage: &Stage, standbys: [Tool; 2], expected: [i32; 2]) {
    let mut codes = standbys.map(Tool::code);
    codes.sort_unstable();
    assert_eq!(codes, expected);
    assert_eq!(fs::read_to_string(stage.path("successes")).unwrap(), "\n");
}

fn the_first_exits_late(code: i32, of_standbys: [i32; 2]) {
    let stage = Stage::new();
    let (first, standbys) = start_machines(&stage);
    thread::sleep(LATE);
    fs::write(stage.path("code"), code.to_string()).unwrap();
    assert_eq!(first.code(), code);
    assert_one_success(&stage, standbys, of_standbys);
}

fn the_first_machine_dies() {
    let stage = Stage::new();
    let (first, standbys) = start_machines(&stage);
    // After one renewal, the lock lasts longer than the usual wait.
    thread::sleep(4 * SECOND);
    let job = stage.pid("pid");
    let enforcer = first.enforcer(job).unwrap();
    // A stopped process cannot react to the death of the others.
    first.signal(Signal::STOP);
    for process in [enforcer, first.pid(), job] {
        let _ = kill_process(process, Signal::KILL);
    }
    assert_one_success(&stage, standbys, [0, 7]);
}

fn the_store_is_unreachable() {
    let mut stage = Stage::new();
    stage.server.stop();
    let start = Moment::now();
    assert_eq!(Tool::start(stage.run(&daily(), "true")).code(), 69);
    assert!(start.elapsed() >= 30 * SECOND);
}

/// Each case sleeps through the usual wait, so they share one test.
#[test]
fn a_daily_job_succeeds_once_whatever_happens_to_the_first_machine() {
    thread::scope(|scope| {
        scope.spawn(|| the_first_exits_late(0, [7, 7]));
        scope.spawn(|| the_first_exits_late(3, [0, 7]));
        scope.spawn(the_first_machine_dies);
        scope.spawn(the_store_is_unreachable);
    });
}
