//! `--password-file` prints no line of its file, whatever the file's layout.

use std::fs;

use lock_testkit::server::PostgresServer;

use crate::common::{Stage, TABLE};
use crate::operator::Operator;

const SECRET: &str = "hunter2";

fn write(stage: &Stage, text: &str) {
    fs::write(stage.path("secret"), text).unwrap();
}

#[test]
fn a_file_with_more_than_two_lines_is_rejected() {
    let operator = Operator::on_postgres();
    write(&operator.stage, "hunter2\nlogin: app\nurl: db.example\n");
    let said = operator.sees("status -k k --password-file secret", 64, &["two lines"]);
    assert!(!said.contains(SECRET), "{said}");
}

#[test]
fn a_user_that_differs_from_that_of_the_url_is_rejected_before_connecting() {
    let mut operator = Operator::on_redis();
    write(&operator.stage, "hunter2\n# rotated in May\n");
    let port = operator.stage.server.port();
    for url in [
        format!("redis://app@127.0.0.1:{port}"),
        format!("postgres://app@127.0.0.1:{port}/postgres"),
        format!("postgres://127.0.0.1:{port}/postgres?user=app"),
        format!("host=127.0.0.1 port={port} user='app'"),
    ] {
        operator.url = url;
        let said = operator.sees("status -k k --password-file secret", 64, &["first line"]);
        assert!(!said.contains(SECRET), "{said}");
    }
}

#[test]
fn a_file_can_name_the_user_of_the_url_or_the_only_user() {
    let mut operator = Operator::on_redis();
    let server = &operator.stage.server;
    server.add_user("a@b", "right", "~* &* +@all");
    write(&operator.stage, "a@b\nright\n");
    for url in [server.url(), server.url().replace("//", "//a%40b@")] {
        operator.url = url;
        operator.sees("status -k k --password-file secret", 0, &["free"]);
    }
}

#[test]
fn a_rejected_user_from_the_file_is_not_printed() {
    let server = PostgresServer::start();
    server.sql(TABLE);
    let operator = Operator::on(|_| format!("postgres://127.0.0.1:{}/postgres", server.port()));
    // PostgreSQL truncates a long name.
    for first_line in [SECRET.to_owned(), SECRET.repeat(12), format!("a\"{SECRET}")] {
        write(
            &operator.stage,
            &format!("{first_line}\n# rotated in May\n"),
        );
        for words in [
            "status -k k --password-file secret",
            "check --password-file secret",
            "check --json --password-file secret",
            "run -v --wait 0.2 -k k --password-file secret -- true",
        ] {
            let said = operator.sees(words, 69, &[]);
            assert!(!said.contains(SECRET), "{said}");
            assert!(said.contains("first line"), "{said}");
        }
    }
}
