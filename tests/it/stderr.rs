//! Standard error of a program without a tracing subscriber: lost terms, and a reader that hangs.

use std::future::pending;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::time::Duration;

use fencelock::{
    BackendError, LockError, Locks, MemoryBackend, OncePer, Per, Period, PeriodGuard, RenewalPolicy,
};
use lock_core::backend::kit::warn;
use lock_testkit::eventually_blocking;
use tokio::time::{sleep, timeout};

mod losses;

const IS_CHILD: &str = "FENCELOCK_TEST_CHILD";
const MINUTE: Duration = Duration::from_secs(60);

/// The command that runs the calling test in a child process. Returns `None` in that child.
fn child() -> Option<Command> {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args([
        "--exact",
        "--nocapture",
        std::thread::current().name().unwrap(),
    ]);
    command.env(IS_CHILD, "1").stdout(Stdio::null());
    std::env::var_os(IS_CHILD).is_none().then_some(command)
}

fn lines_of(mut child: Command) -> Vec<String> {
    let output = child.output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{text}");
    let lines = text
        .lines()
        .filter_map(|line| line.strip_prefix("fencelock: "));
    lines.map(str::to_owned).collect()
}

/// The reading and the writing end of a stream whose buffer is full of empty lines.
fn full_stream() -> (UnixStream, OwnedFd) {
    let (reader, mut writer) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    while writer.write(b"\n").is_ok() {}
    writer.set_nonblocking(false).unwrap();
    (reader, writer.into())
}

async fn fail_a_candidate() {
    let store = MemoryBackend::new();
    store.fail_until_healed(BackendError::permanent("denied"));
    let mut candidate = Locks::new(store).election("k").spawn();
    assert!(candidate.next_term().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_lost_term_is_printed_without_its_key() {
    if let Some(child) = child() {
        let expected = [
            "warning: a leader has lost its lock: the store has no entry for it any more",
            "warning: a leader has lost its lock (election \"outbox\"): its deadline passed before \
             the store confirmed a renewal",
        ];
        return assert_eq!(lines_of(child), expected);
    }
    let store = MemoryBackend::new();
    let election = Locks::new(store.clone()).election("secret");
    let mut candidate = election.spawn();
    candidate.next_term().await.unwrap();
    store.evict("secret");
    candidate.next_term().await.unwrap();
    candidate.stop().await.unwrap();

    let election = election.with_name("outbox");
    let cut_off = election.run(async |_| {
        store.partition();
        pending::<()>().await;
    });
    timeout(Duration::from_secs(35), cut_off).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_work_has_ended_prints_why_it_resigns() {
    if let Some(child) = child() {
        return assert_begin_with(&lines_of(child), &["warning: a leader resigns, because"]);
    }
    let mut candidate = Locks::new(MemoryBackend::new()).election("k").spawn();
    for _ in 0..3 {
        let term = candidate.next_term().await.unwrap();
        term.run(async {}).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_term_that_ends_on_purpose_prints_nothing() {
    if let Some(child) = child() {
        return assert_eq!(lines_of(child), [""; 0]);
    }
    let locks = Locks::new(MemoryBackend::new());
    locks.election("k").run(async |_| ()).await.unwrap();
    let limited = RenewalPolicy::default().hold_at_most(MINUTE);
    for renewal in [limited, RenewalPolicy::never()] {
        let mut candidate = locks.election("k").with_renewal(renewal).spawn();
        candidate.next_term().await.unwrap();
        candidate.next_term().await.unwrap();
        candidate.stop().await.unwrap();
    }
    let mut candidate = locks.election("k").spawn();
    candidate.next_term().await.unwrap();
    candidate.resign().await;
    candidate.next_term().await.unwrap();
    locks.shutdown().await;
    sleep(MINUTE).await;
}

/// Asserts that `lines` begin with the `expected` texts.
fn assert_begin_with(lines: &[String], expected: &[&str]) {
    let matches = |(line, start): (&String, &&str)| line.starts_with(start);
    let is_expected = lines.len() == expected.len() && lines.iter().zip(expected).all(matches);
    assert!(is_expected, "{lines:#?}");
}

/// A daily job, early in its day.
async fn daily(store: &MemoryBackend) -> OncePer {
    let job = Locks::new(store.clone()).lock("secret").once_per(Per::Day);
    sleep(Period::now(Per::Day).unwrap().remaining() + MINUTE).await;
    job.with_name("report")
}

#[tokio::test(start_paused = true)]
async fn a_spawned_job_prints_a_loss_that_its_release_reveals_and_goes_on() {
    if let Some(child) = child() {
        let line = "warning: a job has finished without its lock, so another run may have \
                    overlapped (job \"report\"";
        return assert_begin_with(&lines_of(child), &[line, line]);
    }
    let store = MemoryBackend::new();
    let (ran, runs) = std::sync::mpsc::channel();
    let handle = daily(&store).await.spawn(async move |_| {
        assert!(store.evict("secret"));
        ran.send(())
    });
    sleep(30 * 60 * MINUTE).await;
    assert_eq!((runs.try_iter().count(), handle.has_ended()), (2, false));
}

#[tokio::test(start_paused = true)]
async fn a_stopped_run_that_returns_ok_is_printed() {
    if let Some(child) = child() {
        let line = "warning: a run of a job was stopped, so its Ok is not a success";
        return assert_begin_with(&lines_of(child), &[line]);
    }
    for returns_ok in [false, true] {
        let job = daily(&MemoryBackend::new()).await;
        let body = async |guard: &PeriodGuard| {
            let error = guard.stopped().await;
            if returns_ok { Ok(()) } else { Err(error) }
        };
        job.repeat(sleep(MINUTE), body).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn finished_work_that_may_run_again_is_printed_even_if_its_call_is_dropped() {
    if let Some(child) = child() {
        let mut lines = lines_of(child);
        lines.retain(|line| line.contains("may run again"));
        assert!(!lines.concat().contains("secret"), "{lines:#?}");
        let job = "warning: the success of a job was not recorded, so it may run again (job \
                   \"report\"";
        let lock = "warning: a lock was not kept for its period, so its work may run again";
        return assert_begin_with(&lines, &[job, job, job, lock, lock]);
    }
    for way in [
        "with",
        "dropped with",
        "spawn",
        "keep_for",
        "dropped keep_for",
    ] {
        let store = MemoryBackend::new();
        let job = daily(&store).await;
        let kept = Locks::new(store.clone())
            .lock("secret")
            .keep_for(60 * MINUTE);
        let work = move || {
            store.fail_until_healed(BackendError::transient("down"));
            Ok::<_, LockError>(())
        };
        let instant = Duration::from_millis(1);
        match way {
            "with" => job.with(async |_| work()).await.unwrap().unwrap(),
            "dropped with" => drop(timeout(instant, job.with(async |_| work())).await),
            "keep_for" => kept.with(async |_| work()).await.unwrap(),
            "dropped keep_for" => drop(timeout(instant, kept.with(async |_| work())).await),
            _ => {
                let handle = job.spawn(async move |_| work());
                sleep(5 * MINUTE).await;
                handle.stop();
            }
        }
        sleep(5 * MINUTE).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_an_earlier_run_blocks_is_printed() {
    if let Some(child) = child() {
        let line = "warning: a job does not start, because the run of another period is still in \
                    progress (job \"report\"";
        return assert_begin_with(&lines_of(child), &[line]);
    }
    let job = daily(&MemoryBackend::new()).await;
    let _run = job.acquire().await.unwrap();
    sleep(30 * 60 * MINUTE).await;
    assert!(job.try_acquire().await.unwrap_err().is_busy());
}

#[tokio::test(start_paused = true)]
async fn a_missing_table_is_printed_immediately() {
    if let Some(child) = child() {
        let lines = lines_of(child);
        assert!(lines.iter().all(|line| line.contains("no table")));
        let expected = [
            "error: a job could not start",
            "warning: the store keeps failing",
        ];
        return assert_begin_with(&lines, &expected);
    }
    let store = MemoryBackend::new();
    store.fail_until_healed(crate::missing_table());
    daily(&store).await.spawn(async |_| Ok::<_, LockError>(()));
    sleep(MINUTE / 600).await;
    let _candidate = Locks::new(store).election("k").spawn();
    sleep(MINUTE / 600).await;
}

#[tokio::test]
async fn a_full_standard_error_does_not_block_the_runtime() {
    if let Some(mut child) = child() {
        let (_reader, writer) = full_stream();
        let mut child = child.stderr(writer).spawn().unwrap();
        eventually_blocking("the child exits", || child.try_wait().unwrap().is_some());
        return assert!(child.wait().unwrap().success());
    }
    fail_a_candidate().await;
    // A timeout for each of these lines would add up to many minutes.
    (0..5000).for_each(|number| warn(&number.to_string()));
}

#[test]
fn queued_lines_appear_in_order_when_standard_error_has_room_again() {
    assert_queued_lines_appear(|| std::io::stdin().lines().for_each(drop));
}

#[test]
fn the_end_of_a_thread_waits_for_its_queued_lines() {
    assert_queued_lines_appear(|| {});
}

#[test]
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn an_exit_waits_for_the_queued_lines() {
    assert_queued_lines_appear(|| std::process::exit(0));
}

fn assert_queued_lines_appear(end_of_child: fn()) {
    let Some(mut child) = child() else {
        warn("first");
        warn("second");
        println!("queued");
        return end_of_child();
    };
    let (reader, writer) = full_stream();
    reader.set_read_timeout(Some(MINUTE)).unwrap();
    let stdout = tempfile::NamedTempFile::new().unwrap();
    child.stdin(Stdio::piped()).stdout(stdout.reopen().unwrap());
    // The command is dropped with its end of the stream, so that the reader notices an exit.
    let mut child = { child }.stderr(writer).spawn().unwrap();
    eventually_blocking("the lines are queued", || {
        std::fs::read_to_string(&stdout)
            .unwrap()
            .contains("queued\n")
    });
    // A child that does not wait exits in this time.
    std::thread::sleep(Duration::from_millis(200));
    let lines = BufReader::new(reader).lines().map(Result::unwrap);
    let lines: Vec<_> = lines.filter(|line| !line.is_empty()).take(2).collect();
    assert_eq!(
        lines,
        ["fencelock: warning: first", "fencelock: warning: second"]
    );
    assert!(child.wait().unwrap().success());
}

#[tokio::test]
async fn the_last_line_before_an_exit_appears() {
    if let Some(child) = child() {
        let expected = ["error: a candidate gives up: denied", "warning: last"];
        return assert_eq!(lines_of(child), expected);
    }
    fail_a_candidate().await;
    warn("last");
    std::process::exit(0);
}

#[test]
fn a_line_appears_while_its_caller_has_locked_standard_error() {
    if let Some(child) = child() {
        return assert_eq!(lines_of(child), ["warning: last"]);
    }
    let _locked = std::io::stderr().lock();
    warn("last");
    std::process::exit(0);
}

#[tokio::test(start_paused = true)]
async fn a_stop_reports_spawned_work_whose_refusal_nobody_receives() {
    if let Some(child) = child() {
        return assert_begin_with(&lines_of(child), &["warning: spawned work has not run"]);
    }
    let locks = Locks::new(MemoryBackend::new());
    let handler = async {
        for _ in 0..2 {
            let guard = locks.lock("k").shared().acquire().await.unwrap();
            drop(guard.spawn(async |_| sleep(3 * MINUTE).await));
            sleep(MINUTE * 5 / 2).await;
        }
    };
    let ((), has_finished) = tokio::join!(biased; handler, locks.stop(4 * MINUTE));
    assert!(!has_finished);
}
