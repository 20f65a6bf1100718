//! The README files: the Chinese one has the same code and structure, and the recipes are quoted
//! from programs that are tested.

use std::path::Path;

fn read(name: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(name)).unwrap()
}

/// What is the same in every language: code, the levels of headings, table rows and list items.
fn shape(text: &str) -> Vec<String> {
    let mut shape = Vec::new();
    let mut in_code = false;
    for line in text.lines() {
        in_code ^= line.starts_with("```");
        if in_code || line.starts_with("```") {
            shape.push(line.to_owned());
        } else if let Some(mark) = ["## ", "# ", "| `", "|", "- "]
            .iter()
            .find(|mark| line.starts_with(**mark))
        {
            let name = line.split('`').nth(1).filter(|_| *mark == "| `");
            shape.push(format!("{mark}{}", name.unwrap_or_default()));
        }
    }
    shape
}

#[test]
fn the_chinese_readme_has_the_same_code_and_structure() {
    assert_eq!(
        shape(&read("docs/README.zh-CN.md")),
        shape(&read("README.md"))
    );
}

#[test]
fn the_readme_quotes_the_recipes_as_they_are_tested() {
    let without_indentation = |text: &str| -> String {
        let lines = text.lines().map(str::trim_start);
        lines.flat_map(|line| [line, "\n"]).collect()
    };
    let readme = without_indentation(&read("README.md"));
    let blocks: Vec<_> = readme
        .split("```rust\n")
        .filter_map(|block| block.split("```").next())
        .collect();
    let program = without_indentation(&read("examples/testing.rs"));
    assert!(blocks.iter().any(|block| program.contains(block)));
}

#[test]
fn the_tutorial_quotes_the_handler_of_the_service() {
    let page = read("src/guide/service.md");
    let (_, handler) = page.split_once("async fn pay(").unwrap();
    let (handler, _) = handler.split_once("\n}\n").unwrap();
    assert!(read("examples/service.rs").contains(handler));
}

#[test]
fn the_first_programs_end_with_a_shutdown() {
    for file in [
        "README.md",
        "src/lib.rs",
        "examples/quickstart/quickstart.rs",
    ] {
        let text = read(file);
        let (_, program) = text.split_once("fn main").unwrap();
        let program = program.split("```").next().unwrap();
        assert!(program.contains("locks.shutdown().await"), "{file}");
    }
}
