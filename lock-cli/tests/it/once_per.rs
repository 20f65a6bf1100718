//! `fencelock run --once-per`, and which ends of a command use up a period.

use std::fs;

use lock_testkit::proxy::{Action, Match, Proxy};
use rustix::process::Signal;

use crate::common::{Stage, Tool, code, daily, printed, told};

const HANGS: &str = "echo $FENCELOCK_PERIOD > period; exec sleep 1000";

#[test]
fn a_job_runs_until_it_has_succeeded_today() {
    for stage in Stage::of_each_store() {
        let daily = daily();
        let job = |options: &str, script| stage.run(&format!("{daily} {options}"), script);
        assert_eq!(code(job("", "exit 3")), 3);
        assert_eq!(
            told(job("", "echo $FENCELOCK_PERIOD > period")),
            (0, String::new())
        );
        assert!(stage.is_free());

        // A repeat by hand holds the plain key.
        let _by_hand = Tool::start(stage.run("", "echo > held; exec sleep 1000"));
        stage.read("held");
        let (code, said) = told(job("--wait forever", "touch ran"));
        let day = stage.read("period");
        assert!(
            code == 75 && said.contains(&format!("already done for day {day}")),
            "{said}"
        );
        assert_eq!(told(job("--busy-code 0", "touch ran")), (0, String::new()));
        assert_eq!(told(job("--done-code 0", "touch ran")), (0, String::new()));
        assert!(!stage.path("ran").exists());

        let status = printed(stage.tool(["status", "--all", "--key", "k"]));
        for state in ["failed", "done"] {
            assert!(status.contains(&format!("day {day}: {state}")), "{status}");
        }
        let json = printed(stage.tool(["status", "--all", "--json", "--key", "k"]));
        let json: serde_json::Value = serde_json::from_str(&json).unwrap();
        assert_eq!(json["runs"][1]["state"], "done");
        assert_eq!(json["only_kept"], false);
    }
}

#[test]
fn a_job_that_still_runs_after_its_period_is_reported_even_to_cron() {
    for stage in Stage::of_each_store() {
        // These time zones are 26 hours apart.
        let job = |zone: &str, script| {
            let options = format!("--once-per day --time-zone TEST{zone} --try --busy-code 0");
            stage.run(&options, script)
        };
        let _hangs = Tool::start(job("+12", HANGS));
        let day = stage.read("period");
        let (code, said) = told(job("-14", "touch ran"));
        assert!(
            code == 0 && said.contains(&format!("day {day} has been running")),
            "{said}"
        );
        assert_eq!(said.lines().count(), 1, "{said}");
        let status = printed(stage.tool(["status", "--all", "--key", "k"]));
        assert!(status.contains(&format!("day {day}: running")), "{status}");
    }
}

#[test]
fn cron_hears_nothing_of_a_job_that_another_machine_runs_but_of_another_holder() {
    for (holder, is_silent) in [(daily(), true), (String::new(), false)] {
        for stage in Stage::of_each_store() {
            let _holder = Tool::start(stage.run(&holder, HANGS));
            stage.read("period");
            let (code, said) = told(stage.run(&format!("{} -n -E 0", daily()), "touch ran"));
            assert_eq!((code, said.is_empty()), (0, is_silent), "{said}");
            assert!(!stage.path("ran").exists());
        }
    }
}

#[test]
fn a_job_that_exits_with_0_after_sigterm_is_done_only_if_it_is_a_worker() {
    let script = "trap 'exit 0' TERM; echo > started; while :; do sleep 0.02; done";
    for period in [daily(), "--every 1h".to_owned()] {
        for stage in Stage::of_each_store() {
            for (option, next) in [("", 5), ("--signal-command-only", 75)] {
                let tool = Tool::start(stage.run(&format!("{period} {option}"), script));
                stage.read("started");
                tool.signal(Signal::TERM);
                assert_eq!(tool.code(), 0);
                assert_eq!(code(stage.run(&format!("{period} --try"), "exit 5")), next);
                fs::remove_file(stage.path("started")).unwrap();
            }
        }
    }
}

#[test]
fn with_any_result_a_job_that_fails_does_not_run_again() {
    for period in [daily(), "--every 1h".to_owned()] {
        for stage in Stage::of_each_store() {
            let job = || stage.run(&format!("{period} --any-result --try"), "exit 3");
            assert_eq!([code(job()), code(job())], [3, 75], "{period}");
        }
    }
}

#[test]
fn status_tells_a_lock_that_is_kept_from_a_job_that_runs() {
    for stage in Stage::of_each_store() {
        let status = || printed(stage.tool(["status", "--all", "--key", "k"]));
        let script = "echo > started; while ! [ -e go ]; do sleep 0.02; done";
        let tool = Tool::start(stage.run("--every 1h", script));
        stage.read("started");
        assert!(!status().contains("done"), "{}", status());
        fs::write(stage.path("go"), "").unwrap();
        assert_eq!(tool.code(), 0);
        assert!(status().contains("done"), "{}", status());
        printed(stage.tool(["release", "--force", "--key", "k"]));
        assert_eq!(code(stage.run("--every 2h", "true")), 0);
        assert!(status().contains("done"), "{}", status());
    }
}

#[test]
fn the_time_zone_is_that_of_cron_and_must_be_known() {
    let stage = Stage::new();
    let day = |variables: &[(&str, &str)]| {
        let mut tool = stage.run("--once-per day", "echo $FENCELOCK_PERIOD; exit 1");
        tool.envs(variables.iter().copied());
        let output = crate::common::output(tool);
        (output.status.code().unwrap(), output.stdout)
    };
    let (west, east) = (("TZ", "Etc/GMT+12"), ("TZ", "Etc/GMT-14"));
    assert!(day(&[west]) < day(&[east]));
    assert!(day(&[west]) < day(&[west, ("CRON_TZ", east.1)]));
    for variable in ["TZ", "CRON_TZ"] {
        assert_eq!(day(&[(variable, "Europe/Berlim")]), (64, Vec::new()));
    }
    let (code, said) = told(stage.run("--once-per day --key other", "true"));
    assert!(code == 64 && said.contains("one --key"), "{said}");
}

#[test]
fn the_rights_of_released_users_are_enough() {
    let stage = Stage::new();
    let keys = "~k ~{k}:fencelock:fence ~{k}:fencelock:line ~{k}:fencelock:queue";
    stage.server.add_user("prefixed", "word", "~p:* &p:* +@all");
    stage
        .server
        .add_user("exact", "word", &format!("{keys} &* +@all"));
    for (user, options) in [
        ("prefixed", daily() + " --prefix p:"),
        ("exact", "--every 1h".into()),
    ] {
        let job = || {
            let mut tool = stage.run(&format!("{options} --try"), "true");
            tool.env("LOCK_URL", stage.server.url_for(user, "word"));
            told(tool)
        };
        let (code, said) = job();
        assert_eq!(code, 0, "{said}");
        // Exact keys do not include the marker of the recovery pause.
        let is_warning = |line: &str| line.contains("the recovery pause does not cover");
        assert_eq!(said.lines().count(), usize::from(user == "exact"), "{said}");
        assert!(said.lines().all(is_warning), "{said}");
        assert_eq!(job().0, 75);
    }
}

#[test]
fn a_job_that_is_ended_with_its_lock_is_noted_as_failed() {
    for stage in Stage::of_each_store() {
        let tool = Tool::start(stage.run(&format!("{} --ttl 9", daily()), HANGS));
        let day = stage.read("period");
        printed(stage.tool(["release", "--force", "--key", "k"]));
        assert_eq!(tool.code(), 79);
        let status = printed(stage.tool(["status", "--all", "--key", "k"]));
        assert!(status.contains(&format!("day {day}: failed")), "{status}");
    }
}

#[test]
fn a_job_that_exits_with_0_after_sighup_is_not_done() {
    crate::common::let_children_get_sighup();
    let (stage, daily) = (Stage::new(), daily());
    let tool = Tool::start(stage.run(
        &daily,
        "trap 'exit 0' HUP; echo > started; sleep 100 & wait",
    ));
    stage.read("started");
    tool.signal(Signal::HUP);
    assert_eq!(tool.code(), 0);
    assert_eq!(code(stage.run(&daily, "exit 5")), 5);
}

/// The option for a time zone in which the day ends in so many seconds.
fn zone_with_midnight_in(seconds: u128) -> String {
    let west = (crate::common::now() / 1000 + seconds) % 86_400;
    format!(
        "--time-zone TEST{}:{:02}:{:02}",
        west / 3600,
        west / 60 % 60,
        west % 60
    )
}

#[test]
fn a_length_is_one_period_however_it_is_written() {
    let (stage, zone) = (Stage::new(), zone_with_midnight_in(800));
    for (period, expected) in [
        ("60m", 0),
        ("1h", 75),
        ("Hour", 75),
        ("15m", 0),
        ("900s", 75),
        ("6h", 0),
    ] {
        let job = stage.run(&format!("--once-per {period} {zone}"), "true");
        assert_eq!(code(job), expected, "{period}");
    }
    for period in ["7m", "90m", "5h", "0m", "15"] {
        let (code, said) = told(stage.run(&format!("--once-per {period}"), "true"));
        assert!(code == 64 && said.contains("--every"), "{period}: {said}");
    }
}

#[test]
fn a_start_just_before_the_next_period_is_reported_even_to_cron() {
    let (stage, start) = (Stage::new(), fencelock::Moment::now());
    let options = format!("--once-per day --busy-code 0 {}", zone_with_midnight_in(5));
    // The wait of a new server would use up most of the time until midnight.
    let options = format!("{options} --url {}?recovery_pause=0", stage.server.url());
    let [_, (code, said)] = [(); 2].map(|()| told(stage.run(&options, "true")));
    if code != 0 || !said.contains("may be skipped") {
        lock_testkit::stall::fail_unless_stalled(start.elapsed(), 4 * crate::common::SECOND, said);
    }
}

#[test]
fn an_offset_whose_sign_misleads_is_rejected() {
    let stage = Stage::new();
    for (zone, expected) in [
        ("UTC+8", 64),
        ("gmt-5", 64),
        ("UTC+05:30", 64),
        ("UTC", 1),
        ("GMT+0", 1),
        ("Etc/GMT+8", 1),
        (":etc/gmt-14", 1),
    ] {
        let (code, said) = told(stage.run(&format!("--once-per day --time-zone {zone}"), "false"));
        let has_advice = said.contains("Asia/Shanghai");
        assert_eq!((code, has_advice), (expected, code == 64), "{zone}: {said}");
    }
    let mut job = stage.run("--once-per day", "false");
    job.env("TZ", "UTC+8").env_remove("CRON_TZ");
    assert_eq!(told(job), (1, String::new()));
}

#[test]
fn a_forced_release_just_before_the_end_of_a_job_is_reported() {
    let (stage, options) = (Stage::new(), format!("{} --ttl 1h", daily()));
    let mut job = stage.run(&options, "\"$FENCELOCK\" release --force --key k");
    // An empty variable counts as unset.
    job.env("LOCK_PASSWORD_FILE", "");
    let (code, said) = told(job);
    assert!(code == 79 && said.contains("without the lock"), "{said}");
}

/// On Redis, only the note of a start needs a renewal.
#[test]
fn a_note_that_is_not_prolonged_is_reported_even_to_cron() {
    let (stage, runtime) = (Stage::new(), tokio::runtime::Runtime::new().unwrap());
    let proxy = runtime.block_on(Proxy::start(stage.server.port()));
    let of_note = Match::renew().key("{k}:fencelock:done1");
    let _refused = proxy
        .on(of_note)
        .always()
        .action(Action::inject("-LOADING wait\r\n"));
    let mut command = stage.run(
        "--once-per month --any-result --busy-code 0 --ttl 9s --hold-at-most 12s",
        "true",
    );
    command.env("LOCK_URL", proxy.url());
    let (code, said) = told(command);
    assert!(
        code == 0 && said.contains("may run again after a day"),
        "{said}"
    );
}
