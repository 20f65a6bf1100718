//! What the command tells on standard error: warnings, changes of a leader, and `--verbose`.

use std::fs::{self, File};

use lock_testkit::server::{PostgresServer, RedisServer};
use rustix::process::Signal;

use crate::common::{Stage, TABLE, Tool, daily, eventually, told};

/// Starts a candidate that writes its standard error to the file `log`.
fn lead(stage: &Stage, url: &str) -> Tool {
    let mut tool = stage.tool(["lead", "--key", "k", "--ttl", "9", "--", "sleep", "1000"]);
    tool.env("LOCK_URL", url)
        .stderr(File::create(stage.path("log")).unwrap());
    Tool::start(tool)
}

fn times(stage: &Stage, text: &str) -> usize {
    fs::read_to_string(stage.path("log"))
        .unwrap()
        .matches(text)
        .count()
}

fn wait_for(stage: &Stage, text: &str, count: usize) {
    let mut shown = String::new();
    eventually(text, || {
        let log = fs::read_to_string(stage.path("log")).unwrap();
        // For the report of a test that fails.
        print!("{}", log.trim_prefix(&shown));
        shown = log;
        shown.matches(text).count() >= count
    });
}

#[test]
fn a_candidate_tells_once_that_its_store_fails_and_that_it_works_again() {
    let (mut redis, mut postgres) = (RedisServer::start(), PostgresServer::start());
    postgres.sql(TABLE);
    redis.stop();
    postgres.stop();
    let stages = [redis.url(), postgres.url()].map(|url| {
        let stage = Stage::new();
        let tool = lead(&stage, &url);
        wait_for(
            &stage,
            "the store is failing; retrying (reason: cannot connect to",
            1,
        );
        (tool, stage)
    });
    redis.restart();
    postgres.restart();
    for (_, stage) in &stages {
        wait_for(stage, "leading", 1);
        assert_eq!(
            [times(stage, "is failing"), times(stage, "works again")],
            [1, 1]
        );
    }
}

#[test]
fn a_candidate_tells_each_change_and_a_reload_does_not_end_its_wait() {
    for stage in Stage::of_each_store() {
        let holder =
            Tool::start(stage.run("--label first", "echo $LOCK_URL > url; exec sleep 1000"));
        let candidate = lead(&stage, &stage.read("url"));
        wait_for(
            &stage,
            "waiting for the lock, which is held by \"first\"",
            1,
        );
        for signal in [Signal::HUP, Signal::USR1, Signal::USR2] {
            candidate.signal(signal);
        }
        holder.signal(Signal::TERM);
        wait_for(&stage, "leading with the lock \"k\", fencing token", 1);
        crate::common::printed(stage.tool(["release", "--force", "--key", "k"]));
        wait_for(&stage, "leading", 2);
        assert_eq!([times(&stage, "waiting"), times(&stage, "lost")], [1, 1]);
    }
}

#[test]
fn a_warning_of_the_library_is_printed_but_not_to_cron() {
    let stage = Stage::new();
    let postgres = PostgresServer::start();
    postgres.sql(TABLE);
    // Others can read this password file.
    fs::write(stage.path("pgpass"), "*:*:*:*:word\n").unwrap();
    let said = |options| {
        let mut tool = stage.run(options, "true");
        tool.env("LOCK_URL", postgres.url())
            .env("PGPASSFILE", stage.path("pgpass"));
        told(tool).1
    };
    for options in ["--try", "--try --busy-code 0 --verbose"] {
        let said = said(options);
        assert!(
            said.contains("warning: ") && said.contains("pgpass"),
            "{said}"
        );
    }
    assert_eq!(said("--try --busy-code 0"), "");
}

#[test]
fn verbose_tells_each_step() {
    for stage in Stage::of_each_store() {
        let (code, said) = told(stage.run("-v --every 22h", "true"));
        let steps = [
            "connecting",
            "store is at",
            "holding",
            "started",
            "code 0",
            "21h 46m",
        ];
        let mut lines = said.lines();
        assert!(
            code == 0 && steps.iter().all(|step| lines.any(|it| it.contains(step))),
            "{said}"
        );
        let (code, said) = told(stage.run("-v --wait 0.1 --busy-code 0", "true"));
        assert!(
            code == 0 && said.contains("waiting") && said.contains("still busy"),
            "{said}"
        );
    }
}

#[test]
fn a_refused_password_names_its_file() {
    let (stage, postgres) = (Stage::new(), PostgresServer::start());
    stage.server.add_user("user", "right", "~* &* +@all");
    let status = |url: &str, file: &str| {
        fs::write(stage.path("secret"), file).unwrap();
        let status = "status --json -k k --password-file secret -u".split(' ');
        told(stage.tool(status.chain([url])))
    };
    let redis = stage.server.url().replace("//", "//user@");
    for file in ["right\n\n", "\u{feff}right\r\n\r\n", "right\r"] {
        assert_eq!(status(&redis, file), (0, String::new()), "{file:?}");
    }
    postgres.set_password("app", "right");
    for url in [redis, postgres.url_for("app", "postgres")] {
        let (code, said) = status(&url, "wrong\n");
        assert!(
            code == 69 && said.contains("the password was read from secret"),
            "{said}"
        );
        assert!(!said.contains("wrong") && !said.contains("space"), "{said}");
        let (_, said) = status(&url, "right \n");
        assert_eq!(said.matches("ends in a space").count(), 1, "{said}");
    }
}

#[test]
fn a_success_after_a_signal_that_counts_as_a_failure_is_reported() {
    let script = "trap 'exit 0' TERM; echo > started; while :; do sleep 0.02; done";
    for (options, is_reported) in [
        (daily(), true),
        ("--every 1h --busy-code 0".to_owned(), true),
        (format!("{} --signal-command-only", daily()), false),
        (format!("{} --any-result", daily()), false),
        (String::new(), false),
    ] {
        let stage = Stage::new();
        let tool = Tool::start(stage.run(&options, script));
        stage.read("started");
        tool.signal(Signal::TERM);
        let output = tool.output();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(0), "{options}: {said}");
        assert_eq!(
            said.contains("counts as failed"),
            is_reported,
            "{options}: {said}"
        );
    }
}

#[cfg(feature = "files")]
#[test]
fn control_characters_in_a_path_are_escaped() {
    let stage = Stage::new();
    fs::write(stage.path("file"), "").unwrap();
    let url = format!("file://{}/a%0Ab%1B[2J", stage.path("file").display());
    for words in ["run -k k -- true", "check"] {
        let mut command = stage.tool(words.split(' '));
        command.env("LOCK_URL", &url);
        let output = crate::common::output(command);
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains(r"a\nb\u{1b}[2J"), "{text:?}");
        assert!(!text.contains('\u{1b}'), "{text:?}");
    }
}

#[test]
fn control_characters_in_the_error_of_a_server_are_escaped() {
    let (stage, server) = (Stage::new(), PostgresServer::start());
    let mut command = stage.run("--try", "true");
    let url = format!("{}x%0Ay%1B[2J", server.url());
    command.env("LOCK_URL", url);
    let (_, said) = told(command);
    assert!(said.contains(r"x\ny\u{1b}[2J"), "{said:?}");
    assert_eq!(said.lines().count(), 1, "{said:?}");
}
