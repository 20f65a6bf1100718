//! What the command has for PostgreSQL: its table, variables, and transactions that block a lock.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use lock_testkit::server::PostgresServer;

use crate::common::{Stage, TABLE, Tool, daily, eventually, output};

/// The exit code, and all that was printed.
fn said(mut command: Command, url: &str, variables: &[(&str, &str)]) -> (i32, String) {
    command.env("LOCK_URL", url).envs(variables.iter().copied());
    let output = output(command);
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.code().unwrap(), text.unwrap())
}

#[track_caller]
fn assert_said((code, text): (i32, String), expected: i32, part: &str) {
    assert!(code == expected && text.contains(part), "{code}: {text}");
}

#[test]
fn init_creates_the_table_or_migrates_it() {
    let (stage, server) = (Stage::new(), PostgresServer::start());
    let shared = || said(stage.run("--try --shared", "exit 5"), &server.url(), &[]);
    let init = |url: &str| assert_said(said(stage.tool(["init"]), url, &[]), 0, "ready");
    assert_said(shared(), 69, "`fencelock init`");
    init(&server.url());
    assert_eq!(shared().0, 5);

    server.sql(&format!("DROP TABLE fencelock; {TABLE}"));
    assert_said(shared(), 64, "`fencelock init`");
    for url in [server.url(), server.url(), stage.server.url()] {
        init(&url);
        assert_eq!(shared().0, 5);
    }
}

#[test]
fn the_command_takes_the_urls_and_variables_of_other_clients() {
    let (stage, server) = (Stage::new(), PostgresServer::start());
    server.sql(TABLE);
    server.sql("INSERT INTO fencelock VALUES ('k', 'x', now() + interval '1 day', 1)");
    server.sql("CREATE DATABASE shop");
    server.set_password("app", "s3:cret");
    let (file, port) = (stage.path("passwords"), server.port().to_string());
    std::fs::write(&file, "127.0.0.1:*:*:app:s3\\:cret\n").unwrap();
    let status = |url: &str, variables: &[(&str, &str)]| {
        let url = url.replace("PORT", &port);
        said(stage.tool(["status", "--key", "k"]), &url, variables)
    };
    let (in_file, url) = (
        [("PGPASSFILE", file.to_str().unwrap())],
        "postgres://app@127.0.0.1:PORT/postgres",
    );
    let set_mode = |mode| std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode));
    set_mode(0o644).unwrap();
    assert_said(status(url, &in_file), 69, "chmod 600");
    set_mode(0o600).unwrap();
    let all = [
        ("PGHOST", "127.0.0.1"),
        ("PGPORT", &port),
        ("PGUSER", "postgres"),
    ];
    for (url, variables) in [
        (url, &in_file[..]),
        (url, &[("PGPASSWORD", "s3:cret")]),
        ("postgres://", &all),
        ("host=127.0.0.1 port=PORT user=postgres", &[]),
        (
            "jdbc:postgresql://127.0.0.1:PORT/postgres?user=app&password=s3:cret",
            &[],
        ),
        (
            "postgresql+psycopg2://postgres@127.0.0.1:PORT?schema=public",
            &[],
        ),
    ] {
        let (code, text) = status(url, variables);
        assert!(
            code == 0 && text.starts_with("held") && text.lines().count() == 1,
            "{url}: {text}"
        );
    }
    let with_database = |url| status(url, &[("PGDATABASE", "shop")]);
    let elsewhere = with_database("postgres://postgres@127.0.0.1:PORT");
    assert_said(elsewhere, 69, r#"relation "fencelock" does not exist"#);
    let corrected = with_database("postgres://postgres@127.0.0.1:PORT?dbname=postgres");
    assert_said(corrected, 0, "held");
    assert_ne!(status(&server.url(), &[("PGSSLMODE", "require")]).0, 0);

    server.sql(&format!(
        "CREATE SCHEMA other; SET search_path = other; {TABLE}"
    ));
    let tool = |words: &str| said(stage.tool(words.split(' ')), &server.url(), &[]);
    for words in ["run --key k -- true", "check", "init"] {
        assert_said(tool(words), 69, r#"name the schema "public""#);
    }
    assert_said(tool("status --key k"), 0, "held");
    assert_eq!(tool("release --force --key k").0, 0);
}

#[test]
fn a_transaction_that_blocks_a_lock_is_shown_and_ended_only_on_request() {
    let (stage, server) = (Stage::new(), PostgresServer::start());
    server.sql(TABLE);
    server.sql("INSERT INTO fencelock VALUES ('k', 'x', now() + interval '1 day', 1)");
    let mut psql = Command::new("psql");
    let psql = psql.args(["--no-psqlrc", "--quiet", "--tuples-only", &server.url()]);
    let mut psql = psql
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let check = b"BEGIN; SELECT 1 FROM fencelock FOR KEY SHARE;\n";
    psql.stdin.as_mut().unwrap().write_all(check).unwrap();
    BufReader::new(psql.stdout.as_mut().unwrap())
        .read_line(&mut String::new())
        .unwrap();

    let tool = |words: &str| said(stage.tool(words.split(' ')), &server.url(), &[]);
    let named = r#"user "postgres", application "psql")"#;
    assert_said(tool("release --force --key k"), 75, "--end-transaction");
    let again = tool("release --force --key k");
    assert!(!again.1.contains("free"), "{again:?}");
    assert_said(again, 75, named);
    assert_said(tool("revoke --key k"), 75, named);
    assert_said(tool("status --key k"), 0, "held by a transaction");
    assert_said(
        tool("status --key k --json"),
        0,
        r#""blocker":"a transaction"#,
    );
    assert_said(tool("status --all --key k"), 0, named);
    let selective = "release --force --end-transaction --if-token 1 --key k";
    assert_said(tool(selective), 75, "without --label and --if-token");
    assert_said(tool("run --try --key k -- true"), 75, named);
    assert_said(tool("release --force --end-transaction --key k"), 0, named);
    assert_eq!(tool("run --try --key k -- true").0, 0);
    drop(psql.stdin.take());
    psql.wait().unwrap();
}

#[test]
fn waiters_listen_at_the_url_for_wakeups() {
    let (stage, server) = (Stage::new(), PostgresServer::start());
    server.sql(TABLE);
    server.sql("INSERT INTO fencelock VALUES ('k', 'x', now() + interval '1 day', 1)");
    let direct = server.url() + "?application_name=direct";
    let run = || stage.run(&format!("--wait 5m --wakeup-url {direct}"), "exit 5");
    assert_said(said(run(), &stage.server.url(), &[]), 64, "PostgreSQL");
    let mut waiter = run();
    waiter.env("LOCK_URL", server.url());
    let waiter = Tool::start(waiter);
    let listens =
        "SELECT query ~ 'LISTEN|SHOW' FROM pg_stat_activity WHERE application_name = 'direct'";
    eventually("it listens", || server.sql(listens) == "t");
    server.sql("DELETE FROM fencelock");
    assert_eq!(waiter.code(), 5);
}

#[test]
fn a_refused_password_names_pgpass_and_a_space_at_its_end() {
    let (stage, server) = (Stage::new(), PostgresServer::start());
    server.set_password("app", "right");
    let (file, url) = (stage.path("pgpass"), server.url_for("app", "postgres"));
    let name = file.to_str().unwrap();
    for (password, has_space) in [("s3cret", false), ("s3cret ", true)] {
        std::fs::write(&file, format!("*:*:*:*:{password}\n")).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
        // The variable comes before the file.
        for variable in ["", password] {
            let variables = [("PGPASSFILE", name), ("PGPASSWORD", variable)];
            let (code, text) = said(stage.tool(["status", "--key", "k"]), &url, &variables);
            assert!(code == 69 && !text.contains("s3cret"), "{text}");
            assert_eq!(text.contains(name), variable.is_empty(), "{text}");
            assert_eq!(text.contains("ends in a space"), has_space, "{text}");
        }
    }
}

#[test]
fn status_names_the_prefix_of_a_job_that_it_is_given_by_its_whole_key() {
    let (stage, server) = (Stage::new(), PostgresServer::start());
    server.sql(TABLE);
    for url in [server.url(), stage.server.url()] {
        let job = stage.run(&format!("--prefix eu:shop: {}", daily()), "true");
        assert_eq!(said(job, &url, &[]).0, 0);
        let status = |options: &str| {
            let words = ["status", "--all"].into_iter().chain(options.split(' '));
            said(stage.tool(words), &url, &[])
        };
        for options in ["--key eu:shop:k", "--prefix eu: --key shop:k"] {
            assert_said(status(options), 0, r#"--prefix "eu:shop:" --key "k""#);
        }
        for options in [
            "--prefix eu:shop: --key k",
            "--key eu:shop:other",
            "--key eu:",
        ] {
            // With this option, the command omits its general advice on prefixes.
            let (code, text) = status(&format!("{options} --busy-code 1"));
            assert!(code == 0 && !text.contains("--prefix"), "{text}");
        }
    }
}

#[test]
fn init_says_that_a_second_table_stops_the_clients_that_name_no_schema() {
    let stage = Stage::new();
    let server = PostgresServer::start();
    server.sql("CREATE SCHEMA staging");
    let init = |url: &str| said(stage.tool(["init"]), url, &[]);
    assert_eq!(init(&server.url()), (0, "the store is ready\n".to_owned()));
    assert_said(
        init(&(server.url() + "?schema=staging")),
        0,
        "several tables",
    );
}
