//! The command on files, and `--local`.
//!
//! Some tests run in namespaces of their own, where they have another password database, a small
//! disk or another clock. So no test touches the home directory of its user.

use std::fs;
use std::process::{Command, Stdio};

use tempfile::TempDir;

/// A directory in which a shell script runs.
struct Shell(TempDir);

impl Shell {
    fn new() -> Self {
        Self(TempDir::with_prefix("fencelock-cli-").unwrap())
    }

    /// Runs `script` through the words of `before`. Returns its output, errors included.
    fn run(&self, before: &[&str], script: &str) -> String {
        let output = Command::new("env")
            .args(before)
            .args(["sh", "-c", &format!("exec 2>&1\n{script}")])
            .env("FENCELOCK", env!("CARGO_BIN_EXE_fencelock"))
            .env(
                "LOCK_URL",
                format!("file://{}/locks", self.0.path().display()),
            )
            .env("LC_ALL", "C")
            .current_dir(&self.0)
            .stdin(Stdio::null())
            .output();
        let output = String::from_utf8(output.unwrap().stdout).unwrap();
        output.replace(self.0.path().to_str().unwrap(), "DIR")
    }

    /// Runs `script` with mounts of its own. Returns `None` if the system does not allow `probe`.
    fn run_isolated(&self, probe: &str, script: &str) -> Option<String> {
        let unshare = ["unshare", "--map-root-user", "--mount"];
        if self.run(&unshare, &format!("{probe} && echo allowed")) != "allowed\n" {
            lock_testkit::skip("the system allows no such namespace");
            return None;
        }
        Some(self.run(&unshare, script))
    }

    /// Runs `script` for a user with this home directory.
    fn run_with_home(&self, home: &str, script: &str) -> Option<String> {
        let line = format!("root:x:0:0::{}/{home}:/bin/sh\n", self.0.path().display());
        fs::write(self.0.path().join("passwd"), line).unwrap();
        let mount = "mount --bind passwd /etc/passwd";
        self.run_isolated(mount, &format!("{mount} || exit\n{script}"))
    }
}

/// Asserts that each line of `output` contains its text.
fn assert_lines(output: &str, expected: &[&str]) {
    assert_eq!(output.lines().count(), expected.len(), "{output}");
    for (line, expected) in output.lines().zip(expected) {
        assert!(line.contains(expected), "{expected:?} is not in:\n{output}");
    }
}

#[test]
fn commands_on_one_directory_exclude_each_other_and_keep_a_period() {
    let script = r#"
        "$FENCELOCK" run --key k --label outer -- \
            env -u FENCELOCK_TOKENS "$FENCELOCK" run --try --key k -- echo twice; echo "exit $?"
        for start in 1 2; do
            "$FENCELOCK" run --key k --try --every 22h --busy-code 0 -- echo "start $start"
        done
        "$FENCELOCK" list"#;
    let output = Shell::new().run(&[], script);
    assert_lines(
        &output,
        &["\"outer\"", "exit 75", "start 1", "\"k\"  held by"],
    );
}

#[test]
fn local_locks_are_in_the_home_of_the_password_database_whatever_the_variables_say() {
    let script = r#"
        mkdir "my 100%? #1"
        env -i "$FENCELOCK" run --local --key k --every 1h -- echo first
        export HOME="$PWD/other" XDG_STATE_HOME="$PWD/other" LOCK_URL="$LOCK_URL a://b c://d"
        "$FENCELOCK" run --local --key k --try -- echo twice
        "$FENCELOCK" status --local --key k 2>/dev/null
        "$FENCELOCK" list --local
        stat -c "mode %a" my*/.local/state/fencelock"#;
    if let Some(output) = Shell::new().run_with_home("my 100%? #1", script) {
        let directory = "the locks are in DIR/my 100%? #1/.local/state/fencelock";
        let expected = [
            "first",
            "held by",
            "held by",
            directory,
            "\"k\"  held",
            "mode 700",
        ];
        assert_lines(&output, &expected);
    }
}

#[test]
fn a_user_without_a_usable_home_is_told_to_name_a_directory() {
    let script = r#"mkdir home; touch home/.local; "$FENCELOCK" run --local --key k -- echo ran"#;
    for home in ["missing", "home"] {
        if let Some(output) = Shell::new().run_with_home(home, script) {
            assert_lines(&output, &["--url file:///directory"]);
        }
    }
}

#[test]
fn no_url_and_no_quorum_gives_local_locks_by_accident() {
    let script = r#"
        env -u LOCK_URL "$FENCELOCK" run --key k -- echo ran; echo "exit $?"
        LOCK_URL= "$FENCELOCK" run --key k -- echo ran; echo "exit $?"
        "$FENCELOCK" run --local --url "$LOCK_URL" --key k -- echo ran; echo "exit $?"
        LOCK_URL="$LOCK_URL/a $LOCK_URL/b $LOCK_URL/c" "$FENCELOCK" run --key k -- echo ran
        echo "exit $?"; ls"#;
    let output = Shell::new().run(&[], script);
    let reasons = ["use --local", "use --local", "'--url", "each machine"];
    assert_lines(&output, &reasons.map(|why| [why, "exit 64"]).concat());
}

#[test]
fn a_full_disk_refuses_new_locks_and_keeps_the_others() {
    let mount = "mkdir -p locks && mount -t tmpfs -o size=64k,mode=700 disk locks";
    let script = r#"
        "$FENCELOCK" run --key kept --every 1h -- true
        "$FENCELOCK" run --key free -- true
        head -c 100000 /dev/zero >locks/filler 2>/dev/null
        "$FENCELOCK" run --try --key new -- echo ran; echo "exit $?"
        "$FENCELOCK" run --try --key kept -- echo twice
        "$FENCELOCK" run --try --key free -- echo "an old file works"
        rm locks/filler
        "$FENCELOCK" run --try --key new -- echo "room again""#;
    let script = format!("{mount} || exit\n{script}");
    if let Some(output) = Shell::new().run_isolated(mount, &script) {
        let expected = ["No space left", "exit 69", "held by", "works", "room again"];
        assert_lines(&output, &expected);
    }
}

#[test]
fn a_container_with_another_boot_clock_shares_the_clock_of_the_locks() {
    let container = "unshare --time --boottime 1000000 --fork";
    let script = format!(
        r#"
        "$FENCELOCK" run --key k --every 1h -- true
        head -c 28 locks/*.lock >before
        {container} "$FENCELOCK" run --try --key k -- echo twice
        head -c 28 locks/*.lock | cmp - before && echo "the same clock id""#
    );
    let probe = format!("{container} true");
    if let Some(output) = Shell::new().run_isolated(&probe, &script) {
        assert_lines(&output, &["held by", "the same clock id"]);
    }
}

#[test]
fn a_process_that_cannot_read_its_clock_offset_goes_by_the_wall_clock_and_warns() {
    // This `/proc` is that of a pid namespace that has ended, so it has no `self`.
    let other_proc = "unshare --pid --fork mount -t proc proc /proc";
    let container =
        format!("unshare --time --boottime 1000000 --fork sh -c '{other_proc} && $0 $*'");
    let script = format!(
        r#""$FENCELOCK" run --key k --every 1h -- true
        {container} "$FENCELOCK" status --key k"#
    );
    if let Some(output) = Shell::new().run_isolated(&format!("{container} true"), &script) {
        assert_lines(&output, &["wall clock", "held by"]);
    }
}

#[test]
fn a_list_warns_of_a_file_that_it_leaves_out_and_has_no_copy() {
    let script = r#"
        "$FENCELOCK" run --key k --every 1h --at-most 2 -- true
        cp locks/*.lock copy && mv copy "locks/$(printf %040d 0).lock"
        "$FENCELOCK" list
        rm locks/0000*.lock && ln locks/*.lock link
        "$FENCELOCK" list
        rm link && for file in locks/*.lock; do echo damaged >"$file"; done
        "$FENCELOCK" list"#;
    let output = Shell::new().run(&[], script);
    assert_lines(&output, &["held by", "held by", "leaves out a file"]);
}

#[test]
fn a_killed_run_is_released_in_a_container_that_reaps_no_orphans() {
    let container = "unshare --pid --fork --mount-proc";
    let script = format!(
        r#"mkfifo end; {container} sh -c '(
            "$FENCELOCK" run --key k --ttl 1h -- sh -c "touch started; exec sleep 1000" &
            until [ -e started ]; do sleep 0.02; done
            kill -9 $!
            "$FENCELOCK" run --key k --wait 1m -- echo next
            echo > end
        ) & exec cat end'"#
    );
    if let Some(output) = Shell::new().run_isolated(&format!("{container} true"), &script) {
        assert!(output.lines().any(|line| line == "next"), "{output}");
    }
}

#[test]
fn looking_creates_nothing_and_a_backup_by_hard_links_does_no_harm() {
    let operator =
        crate::operator::Operator::on(|stage| format!("file://{}", stage.path("locks").display()));
    for words in [
        "status -k k",
        "status --all -k k",
        "list",
        "list --table",
        "release --force -k k",
    ] {
        let (_, said) = operator.types(words);
        assert!(
            said.contains("is missing") && !operator.stage.path("locks").exists(),
            "{words}: {said}"
        );
    }
    operator.sees("run -k k -- cp -al locks backup", 0, &[]);
    operator.sees("run -n -k k -- true", 0, &[]);
}

#[test]
fn status_and_list_read_locks_on_a_read_only_mount() {
    let mount =
        "mkdir -p -m 700 locks && mount --bind locks locks && mount -o remount,ro,bind locks";
    let script = format!(
        r#""$FENCELOCK" run --key k --label kept --every 22h -- true
        {mount} || exit
        "$FENCELOCK" status --key k --json | grep -c kept
        "$FENCELOCK" list | grep -c kept
        "$FENCELOCK" run --key other -- true"#
    );
    if let Some(output) = Shell::new().run_isolated(mount, &script) {
        assert_lines(&output, &["1", "1", "Read-only file system"]);
    }
}

#[test]
fn a_url_in_place_of_a_file_is_not_repeated() {
    let script = r#"
        "$FENCELOCK" status --key k --password-file redis://:hunter2@localhost
        "$FENCELOCK" status --key k --url 'kubernetes://?kubeconfig=https://a:hunter2%40localhost'"#;
    let output = Shell::new().run(&[], script);
    assert!(
        output.contains("a URL (expected a file path)") && !output.contains("hunter2"),
        "{output}"
    );
}
