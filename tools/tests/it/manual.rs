//! The programs of the README and of CONTRIBUTING.md work as printed.

use std::fs;
use std::path::Path;

use lock_testkit::server::{Directory, RedisServer};

use crate::output::{Output, command};

#[test]
fn four_processes_count_right_only_with_the_lock() {
    let server = RedisServer::start();
    let counter = |urls: &[String]| {
        let arguments = "--processes 4 --increments 500";
        command(env!("CARGO_BIN_EXE_counter"), arguments, urls)
    };
    for url in [server.url(), format!("fred+{}", server.url())] {
        Output::of(counter(&[url])).assert(0, "final count: 2000 of 2000: right");
    }
    let mut unlocked = counter(&[]);
    unlocked.arg("--without-lock").env("LOCK_URL", server.url());
    Output::of(unlocked).assert(1, " of 2000: wrong");
    assert_eq!(server.cli(&["DBSIZE"]).integer(), 0);
}

/// A new project does not get our `Cargo.lock`.
#[test]
fn the_first_program_gets_its_lock_in_a_new_project() {
    const PRINTED_URL: &str = "redis://127.0.0.1:6379";
    let (server, project) = (RedisServer::start(), Directory::new());
    let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let cargo = |arguments: &str, path: Option<&Path>| {
        let mut cargo = command(env!("CARGO"), arguments, &[]);
        cargo.args(path).current_dir(project.path());
        cargo.env(
            "CARGO_TARGET_DIR",
            concat!(env!("CARGO_TARGET_TMPDIR"), "/first"),
        );
        let output = Output::of(cargo);
        assert_eq!(output.code, Some(0), "{output}");
        output
    };
    cargo("init --vcs none --name first", None);
    cargo("add fencelock --features redis --path", Some(checkout));
    cargo("add tokio --features macros,rt-multi-thread", None);

    let readme = fs::read_to_string(checkout.join("README.md")).unwrap();
    let lines = readme.lines().skip_while(|it| !it.starts_with("```rust"));
    let lines: Vec<_> = lines.skip(1).take_while(|it| *it != "```").collect();
    let program = lines.join("\n");
    assert!(program.contains(PRINTED_URL), "it would use another server");
    let program = program.replace(PRINTED_URL, &server.url());
    fs::write(project.path().join("src/main.rs"), program).unwrap();
    cargo("run", None).assert(0, "\ncharging the card\n");
}
