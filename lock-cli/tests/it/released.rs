//! The released flags, variables, exit codes and output, from `tests/upgrade/command.txt`.
#![cfg(feature = "files")]

use std::path::Path;
use std::process::Command;

use lock_testkit::server::Directory;
use serde_json::Value;

fn text_matches(pattern: &str, text: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('*') else {
        return pattern == text;
    };
    text.strip_prefix(start).is_some_and(|text| {
        let mut rests = (1..=text.len()).filter_map(|index| text.get(index..));
        rests.any(|rest| text_matches(pattern, rest))
    })
}

fn json_matches(pattern: &Value, value: &Value) -> bool {
    match (pattern, value) {
        (Value::Object(fields), _) => fields
            .iter()
            .all(|(name, field)| value.get(name).is_some_and(|it| json_matches(field, it))),
        (Value::Array(patterns), Value::Array(values)) => {
            let mut pairs = patterns.iter().zip(values);
            patterns.len() == values.len() && pairs.all(|(pattern, it)| json_matches(pattern, it))
        }
        (Value::String(pattern), Value::Number(_)) => pattern == "#",
        (Value::String(pattern), Value::String(text)) => text_matches(pattern, text),
        _ => pattern == value,
    }
}

#[test]
fn scripts_for_the_released_command_print_the_same() {
    let programs = Path::new(env!("CARGO_BIN_EXE_fencelock")).parent().unwrap();
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    for paragraph in include_str!("../../../tests/upgrade/command.txt").split("\n\n") {
        let (expected, script): (Vec<_>, Vec<_>) =
            paragraph.lines().partition(|line| line.starts_with("> "));
        let directory = Directory::new();
        let output = Command::new("sh")
            .args(["-c", &script.join("\n")])
            .current_dir(directory.path())
            .env_clear()
            .env("PATH", &path)
            .env(
                "LOCK_URL",
                format!("file://{}/locks", directory.path().display()),
            )
            .output()
            .unwrap();
        let [printed, errors] =
            [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        let context = format!("{}\n{printed}\n{errors}", script[0]);
        assert_eq!(printed.lines().count(), expected.len(), "{context}");
        for (pattern, line) in expected.iter().map(|it| &it[2..]).zip(printed.lines()) {
            let is_match = match (pattern.parse(), line.parse()) {
                (Ok(pattern), Ok(value)) => json_matches(&pattern, &value),
                _ => text_matches(pattern, line),
            };
            assert!(is_match, "expected {pattern}\nfound {line}\n{context}");
        }
    }
}
