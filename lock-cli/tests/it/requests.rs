//! How many requests the commands send to their store.

use fixtures::redis::calls;
use lock_testkit::server::PostgresServer;

use crate::common::{Stage, daily, output, printed};

/// A server that logs its statements, and has the lock table.
fn logging_server(stage: &Stage) -> PostgresServer {
    let server = PostgresServer::start_with(&["log_statement=all"]);
    on_postgres(stage, &server, "init");
    server
}

/// Runs `fencelock`. Returns its output, and the statements that the server has run for it.
fn on_postgres(stage: &Stage, server: &PostgresServer, words: &str) -> (String, Vec<String>) {
    let log = || server.sql("SELECT pg_read_file('../output')");
    let before = log().len();
    let mut command = stage.tool(words.split(' '));
    command.env("LOCK_URL", server.url());
    let text = String::from_utf8(output(command).stdout).unwrap();
    let log = log();
    let is_statement = |line: &&str| {
        let kinds = ["LOG:  statement: ", "LOG:  execute "];
        kinds.iter().any(|kind| line.contains(kind)) && !line.contains("pg_read_file")
    };
    let statements = log[before..].lines().filter(is_statement);
    (text, statements.map(str::to_owned).collect())
}

#[test]
fn a_hundred_jobs_take_at_most_196_statements() {
    let stage = Stage::new();
    let server = logging_server(&stage);
    let run = format!("run --key JOB {} -- echo ran", daily());
    assert_eq!(on_postgres(&stage, &server, &run).0, "ran\n");
    let (output, statements) = on_postgres(&stage, &server, &run);
    let is_read = |line: &&String| line.contains("RowShareLock");
    assert_eq!(output, "");
    assert_eq!(statements.iter().filter(is_read).count(), 1);

    server.sql(
        "INSERT INTO fencelock (key, owner, ends, token)
         SELECT replace(encode(key, 'escape'), 'JOB', 'job' || n)::bytea, owner, ends, token
         FROM fencelock, generate_series(1, 99) AS n WHERE position('JOB' IN key) > 0",
    );
    let (output, statements) = on_postgres(&stage, &server, "jobs");
    assert_eq!(output.matches(" done ").count(), 100, "{output}");
    assert!(
        (1..=196).contains(&statements.len()),
        "{}",
        statements.len()
    );
}

#[test]
fn a_table_of_10_000_locks_takes_at_most_2052_statements() {
    let stage = Stage::new();
    let server = logging_server(&stage);
    server.sql(
        "INSERT INTO fencelock (key, owner, ends, token)
         SELECT ('k' || n)::bytea, 'x', now() + interval '1 day', n
         FROM generate_series(1, 10000) AS n",
    );
    let (output, statements) = on_postgres(&stage, &server, "list --table");
    assert_eq!(output.lines().count(), 10_001);
    for row in output.lines().skip(1) {
        let token = row.rsplit(' ').next().unwrap();
        assert!(row.starts_with(&format!("\"k{token}\"")), "{row}");
    }
    assert!(
        (1..=2052).contains(&statements.len()),
        "{}",
        statements.len()
    );
}

/// The reads of the first round may go alone, until the client knows that it has one server.
#[test]
fn on_redis_the_rows_of_a_table_share_their_requests() {
    let stage = Stage::new();
    let fill = "for n = 1, 2000 do
        redis.call('SET', 'k' .. n, ARGV[1], 'PX', 600000)
        redis.call('SET', '{k' .. n .. '}:fencelock:fence', n)
    end";
    let owner = fencelock::Owner::fresh(None).unwrap();
    stage.server.cli(&["EVAL", fill, "0", owner.expose()]);
    let scripts_of = |words: &str| {
        let before = calls(&stage.server, "evalsha");
        let lines = printed(stage.tool(words.split(' '))).lines().count();
        assert!(lines >= 2000, "{lines} lines");
        calls(&stage.server, "evalsha") - before
    };
    let of_list = scripts_of("list");
    let of_table = scripts_of("list --table");
    assert!(
        of_table <= of_list + 400,
        "{of_table}, and {of_list} for the list"
    );
}
