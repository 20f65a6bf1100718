//! The command on MongoDB.

use std::process::Command;

use lock_testkit::server::{MongodbReplicaSet, MongodbServer};

use crate::common::{Stage, code, daily, printed, told};

#[test]
fn an_operator_sets_the_store_up_and_finds_and_frees_the_lock_of_a_job() {
    if !MongodbServer::is_here() {
        return;
    }
    let (stage, set) = (Stage::new(), MongodbReplicaSet::start());
    let on_set = |mut command: Command| {
        command.env("LOCK_URL", set.url());
        command
    };
    let tool = |arguments: &str| on_set(stage.tool(arguments.split(' ')));
    let run = |options: &str| code(on_set(stage.run(options, "echo ran >> log")));
    let (failed, said) = told(on_set(stage.run("--try", "echo ran >> log")));
    assert!(failed != 0 && said.contains("fencelock init"), "{said}");
    assert!(!said.contains("CREATE TABLE"), "{said}");
    assert_ne!(code(tool("check")), 0);

    assert_eq!([code(tool("init")), code(tool("init"))], [0, 0]);
    let check = printed(tool("check"));
    assert!(
        check.contains("took and released") && check.contains("change stream"),
        "{check}"
    );
    assert_eq!([run("--try --every 1h"), run("--try --every 1h")], [0, 75]);
    let list = printed(tool("list"));
    assert!(list.starts_with("\"k\""), "{list}");
    assert_ne!(code(tool("release --force --key k --if-token 1")), 0);
    assert_eq!(code(tool("release --force --key k")), 0);
    assert_eq!(run(&daily()), 0);
    run(&daily());
    assert_eq!(stage.read("log").lines().count(), 2);
    let jobs = printed(tool("jobs --max-age 26h"));
    assert!(jobs.lines().any(|line| line.contains("\"k\"")), "{jobs}");
}
