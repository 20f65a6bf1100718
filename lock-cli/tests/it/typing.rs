//! The command as people type it: help, completions, typos, and arguments that mislead.

use std::process::Command;

use crate::common::{Stage, printed, told};

#[test]
fn a_typo_gets_a_suggestion() {
    let stage = Stage::new();
    for (typed, suggestion) in [
        ("stauts", "'status'"),
        ("status --kye k", "'--key'"),
        ("run -k k --once-per dai -- true", "'day'"),
        ("run -k k --wait PT10M -- true", "1h30m"),
    ] {
        let (code, said) = told(stage.tool(typed.split(' ')));
        assert!(code == 64 && said.contains(suggestion), "{said}");
    }
}

#[test]
fn the_short_help_is_short() {
    let stage = Stage::new();
    for (typed, most) in [
        ("-h", 26),
        ("status -h", 20),
        ("run -h", 30),
        ("run --help", 100),
        ("status --help", 60),
    ] {
        let help = printed(stage.tool(typed.split(' ')));
        assert!(help.lines().count() <= most, "{help}");
    }
}

#[test]
fn bash_completes_commands_and_options_but_no_internal_ones() {
    let stage = Stage::new();
    for shell in ["zsh", "fish", "powershell"] {
        assert!(printed(stage.tool(["completions", shell])).contains("once-per"));
    }
    let script = printed(stage.tool(["completions", "bash"]));
    for (words, expected) in [
        ("sta", "status"),
        ("run --onc", "--once-per"),
        ("run --once-per d", "day"),
    ] {
        let complete = format!(
            "{script}\nCOMP_WORDS=(fencelock {words}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))\n\
             _fencelock fencelock \"${{COMP_WORDS[-1]}}\" \"${{COMP_WORDS[-2]}}\"; echo ${{COMPREPLY[@]}}"
        );
        std::fs::write(stage.path("complete"), complete).unwrap();
        let output = Command::new("bash")
            .arg(stage.path("complete"))
            .output()
            .unwrap();
        assert_eq!(
            String::from_utf8_lossy(&output.stdout).trim(),
            expected,
            "{output:?}"
        );
    }
}

#[test]
fn each_command_has_a_manual_page() {
    let stage = Stage::new();
    assert!(printed(stage.tool(["man"])).contains(".TH fencelock 1"));
    printed(stage.tool(["man", "man1"]));
    let page = stage.read("man1/fencelock-run.1");
    for words in [
        "once\\-per",
        "ten times per ttl",
        "setsid",
        "nohup",
        "FENCELOCK_TOKEN",
        "the smallest one applies",
        "do not allow TIME in scripts",
        "LOCK_PASSWORD_FILE",
    ] {
        assert!(page.contains(words), "{words} is missing in:\n{page}");
    }
}

#[test]
fn an_ambiguous_duration_is_rejected() {
    let stage = Stage::new();
    for (option, time, advice) in [
        ("--every", "10M", "m for minutes"),
        ("--wait", "1h30M", "m for minutes"),
        ("--once-per", "15M", "m for minutes"),
        ("--every", "1 30m", "1h30m"),
        ("--wait", "1\t30s", "1h30m"),
        ("--ttl", "1 .5h", "1h30m"),
        ("--once-per", "1 5m", "1h30m"),
    ] {
        let (code, said) = told(stage.tool(["run", "-k", "k", option, time, "--", "false"]));
        assert!(code == 64 && said.contains(advice), "{time}: {said}");
    }
    for time in ["1h 30 m", "10months"] {
        let command = stage.tool(["run", "-k", "k", "--every", time, "--", "false"]);
        assert_eq!(told(command), (1, String::new()), "{time}");
    }
}

#[test]
fn a_key_with_an_invisible_character_cannot_be_acquired_but_can_be_released() {
    let stage = Stage::new();
    for key in ["k\r", "k\n", "\u{feff}k"] {
        for words in [
            &["run", "-k", "a", "-k", key][..],
            &["run", "-k", "a", "-p", key],
            &["lead", "-k", key],
        ] {
            let (code, said) = told(stage.tool(words.iter().copied().chain(["--", "false"])));
            assert!(code == 64 && said.contains("remove"), "{words:?}: {said}");
        }
        stage.server.cli(&["SET", key, "other-client"]);
        assert!(printed(stage.tool(["status", "-k", key])).contains("held"));
        printed(stage.tool(["release", "--force", "--delete-data", "-k", key]));
        assert_eq!(printed(stage.tool(["status", "-k", key])), "free\n");
    }
}

#[test]
fn bad_input_is_a_usage_error_without_a_secret() {
    let stage = Stage::new();
    let keys: Vec<_> = (0..5000).map(|it| format!("--key={it}")).collect();
    let many = format!("run {} -- true", keys.join(" "));
    for (typed, part) in [
        ("check redis://:hunter2@127.0.0.1", "--url"),
        ("redis://:hunter2@127.0.0.1", "--url"),
        ("check :hunter2@127.0.0.1", "--url"),
        ("list --url redis+unix:///x&pass=hunter2", "separator"),
        (
            "list --url sentinel://127.0.0.1?sentinelServiceName=m;password=hunter2",
            "separator",
        ),
        ("list --password-file /dev/zero", "4 MiB"),
        (
            "run -k k --wait 18446744073709551615s1000ms -- true",
            "too long",
        ),
        #[cfg(target_os = "linux")]
        (&many, "fewer"),
    ] {
        let (code, said) = told(stage.tool(typed.split(' ')));
        assert!(
            code == 64 && said.contains(part) && !said.contains("hunter2"),
            "{said}"
        );
    }
}
