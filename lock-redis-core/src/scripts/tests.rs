//! Checks the scripts and the headers of their parts with luacheck.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Write};
use std::process::{Command, Stdio};

use super::ALL;

/// The name of a file in `lua/`, and its text.
pub(crate) type Part = (&'static str, &'static str);

/// The name of the script with this digest or source.
pub(crate) fn name_of(text: &str) -> &'static str {
    let mut scripts = ALL.iter();
    let found = scripts.find(|(_, script, _)| script.sha1 == text || script.source == text);
    found.unwrap().0
}

/// The undefined and the unused variables in `source`. `None` if luacheck is not installed.
fn lint(source: &str) -> Option<String> {
    let options = "- --no-config --formatter plain --std lua51+lua54 --only 0 1 2 \
                   --read-globals redis cjson KEYS ARGV";
    let mut command = Command::new("luacheck");
    command.args(options.split_whitespace());
    let mut child = match command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn() {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            lock_testkit::skip("luacheck is not installed");
            return None;
        }
        child => child.unwrap(),
    };
    let input = child.stdin.take();
    input.unwrap().write_all(source.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let findings = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.success(), findings.is_empty(), "{findings}");
    Some(findings)
}

/// The variables that the header of a part lists behind `label`.
fn declared<'a>(text: &'a str, label: &str) -> BTreeSet<&'a str> {
    let (_, rest) = text.split_once(&format!("-- {label}: ")).unwrap();
    let (list, _) = rest.split_once('.').unwrap();
    let names = list.split(|c: char| !c.is_alphanumeric() && c != '_');
    names.filter(|it| !["", "nothing"].contains(it)).collect()
}

#[test]
fn the_linter_finds_undefined_and_unused_variables() {
    if let Some(findings) = lint("local unread = missing") {
        assert!(findings.contains("'unread'") && findings.contains("'missing'"));
    }
}

/// A script need not use all that a shared part defines. Another script must use the rest.
#[test]
fn the_joined_scripts_have_no_undefined_or_unused_variables() {
    let parts = || ALL.iter().flat_map(|(.., parts)| *parts);
    let read: BTreeSet<_> = parts().flat_map(|it| declared(it.1, "Reads")).collect();
    for (_, script, parts) in ALL {
        let Some(findings) = lint(&script.source) else {
            return;
        };
        let is_shared = |name: &str| {
            let sets = |part: &Part| declared(part.1, "Sets").contains(name);
            read.contains(name) && parts.iter().any(sets)
        };
        for finding in findings.lines() {
            let name = finding.split('\'').nth(1).unwrap_or_default();
            let is_allowed = finding.contains("unused") && is_shared(name);
            assert!(is_allowed, "{}: {finding}", parts.last().unwrap().0);
        }
    }
}

#[test]
fn a_part_reads_only_variables_that_an_earlier_part_sets() {
    for (.., parts) in ALL {
        let mut set = BTreeSet::new();
        for (name, text) in *parts {
            let reads = declared(text, "Reads");
            let missing: Vec<_> = reads.difference(&set).collect();
            assert!(missing.is_empty(), "{name}: {missing:?}");
            set.extend(declared(text, "Sets"));
        }
    }
}

/// Linted alone, the variables of earlier parts are globals, and those for later parts are unused.
#[test]
fn the_header_of_each_part_is_true() {
    let parts: BTreeSet<_> = ALL.iter().flat_map(|(.., parts)| *parts).collect();
    for (part, text) in parts {
        let Some(findings) = lint(text) else {
            return;
        };
        let (mut reads, sets) = (BTreeSet::new(), declared(text, "Sets"));
        for finding in findings.lines() {
            let name = finding.split('\'').nth(1).unwrap_or_default();
            if finding.contains("accessing undefined") {
                reads.insert(name);
            } else {
                assert!(sets.contains(name), "{part}: {finding}");
            }
        }
        assert_eq!(reads, declared(text, "Reads"), "{part}");
    }
}

/// Dragonfly reads the flags only from the first line, and needs white space after them.
#[test]
fn each_script_resets_the_default_flags_of_dragonfly() {
    for (_, script, _) in ALL {
        assert!(script.source.starts_with("--!df flags=\n"));
    }
}
