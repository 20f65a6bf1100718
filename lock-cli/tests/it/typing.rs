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
        ("-h", 25),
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
fn months_and_line_ends_cause_a_warning_and_keep_their_meaning() {
    for stage in Stage::of_each_store() {
        let (code, said) = told(stage.run("--every 10M --busy-code 0", "true"));
        assert!(code == 0 && said.contains("M means months"), "{said}");
        assert!(printed(stage.tool(["status", "--all", "-k", "k"])).contains("301d"));
        for key in ["k\r", "k\n", "\u{feff}k"] {
            let (code, said) = told(stage.tool(["run", "-n", "-k", key, "--", "false"]));
            assert!(code == 1 && said.contains("different lock"), "{said}");
        }
    }
}

#[test]
fn a_space_inside_a_number_causes_a_warning_and_keeps_its_meaning() {
    let stage = Stage::new();
    for (key, option, time, meaning) in [
        ("a", "--every", "1 30m", Some("2h 10m")),
        ("b", "--wait", "1\t30s", Some("2m 10s")),
        ("c", "--ttl", "1 .5h", Some("1h 30m")),
        ("d", "--once-per", "1 5m", Some("15m")),
        ("e", "--every", "1h 30 m", None),
    ] {
        let (code, said) = told(stage.tool(["run", "-k", key, option, time, "--", "false"]));
        let warning = meaning.map(|meaning| format!("means {meaning}:"));
        assert_eq!(code, 1, "{said}");
        assert_eq!(said.contains("space"), warning.is_some(), "{time}: {said}");
        assert!(said.contains(&warning.unwrap_or_default()), "{said}");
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
