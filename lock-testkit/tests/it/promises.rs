//! The docs of lock-core's traits name the conformance cases that test them.

use std::collections::HashSet;
use std::path::Path;

use lock_testkit::{CASES, Case};

/// A paragraph or a list item in the documentation of a trait.
struct Promise {
    place: String,
    text: String,
    is_numbered: bool,
}

/// All of them in lock-core's `file`, which contains only backend traits and plain data.
fn promises_in(file: &str) -> Vec<Promise> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../lock-core/src");
    let source = std::fs::read_to_string(path.join(file)).unwrap();
    let mut promises: Vec<Promise> = Vec::new();
    let mut is_new = true;
    for (line, text) in (1..).zip(source.lines()) {
        let Some(text) = text.trim_start().strip_prefix("///") else {
            is_new = true;
            continue;
        };
        let text = text.trim_prefix(' ');
        let number = text
            .split_once(". ")
            .map(|(number, _)| number.parse::<u8>());
        let is_numbered = matches!(number, Some(Ok(_)));
        if is_new || is_numbered || text.is_empty() {
            promises.push(Promise {
                place: format!("lock-core/src/{file}:{line}"),
                text: String::new(),
                is_numbered,
            });
        }
        is_new = text.is_empty();
        let promise = promises.last_mut().unwrap();
        promise.text += text.trim_start();
        promise.text.push('\n');
    }
    promises
}

/// The names of cases in a text: `module::a_sentence`.
fn names(text: &str) -> impl Iterator<Item = &str> {
    let is_word = |part: &str| {
        let is_letter =
            |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '_';
        !part.is_empty() && part.chars().all(is_letter)
    };
    text.split('`').skip(1).step_by(2).filter(move |code| {
        let parts = code.split_once("::");
        parts.is_some_and(|(promise, case)| is_word(promise) && is_word(case))
    })
}

#[test]
fn each_numbered_promise_names_cases_that_exist() {
    let cases: HashSet<_> = CASES.iter().map(Case::path).collect();
    let promises: Vec<_> = [
        "backend/mod.rs",
        "backend/messages.rs",
        "backend/capabilities.rs",
        "backend/force/mod.rs",
    ]
    .into_iter()
    .flat_map(promises_in)
    .collect();
    let numbered = promises.iter().filter(|promise| promise.is_numbered);
    let silent: Vec<_> = numbered
        .clone()
        .filter(|promise| names(&promise.text).next().is_none())
        .map(|promise| &promise.place)
        .collect();
    assert!(silent.is_empty(), "no case is named at {silent:#?}");
    assert!(numbered.count() >= 20, "some promises were not found");
    for promise in &promises {
        for name in names(&promise.text) {
            assert!(
                cases.contains(name),
                "{}: there is no case {name}",
                promise.place
            );
        }
    }
}
