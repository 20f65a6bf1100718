//! Which server `fencelock` connects to, with which password, and when.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use lock_testkit::proxy::{Action, Match, Proxy};
use lock_testkit::server::{Authority, PostgresServer, RedisCluster, RedisOptions, RedisServer};

use crate::common::{Stage, TABLE, Tool, code, eventually, output, printed};

#[test]
fn waiting_for_a_lock_includes_waiting_for_its_server() {
    let mut stage = Stage::new();
    stage.server.stop();
    let tool = Tool::start(stage.run("--wait 60s", "exit 5"));
    let watch = stage.tool(["watch", "--key", "k"]);
    assert_eq!(code(watch), 69, "other commands do not wait");
    sleep(Duration::from_secs(1));
    stage.server.restart();
    assert_eq!(tool.code(), 5);
}

/// As with a name server that is down: the next attempt to connect succeeds.
#[test]
fn a_command_connects_again_if_there_is_no_answer() {
    let stage = Stage::new();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let proxy = runtime.block_on(Proxy::start(stage.server.port()));
    drop(proxy.on(Match::any()).action(Action::blackhole()));
    let mut status = stage.tool(["status", "--key", "k"]);
    status.env("LOCK_URL", proxy.url());
    assert_eq!(code(status), 0);
}

#[test]
fn an_error_names_the_option_for_a_server_without_a_command() {
    let stage = Stage::new();
    for (command, option) in [
        ("TIME", "--without-server-clock"),
        ("PUBLISH", "--without-wakeups"),
        ("SUBSCRIBE", "--without-wakeups"),
    ] {
        let args = ["--rename-command", command, ""];
        let server = RedisOptions::new().with_args(args).start();
        let run = |options: &str| {
            let mut run = stage.run(options, "exit 5");
            run.env("LOCK_URL", server.url());
            output(run)
        };
        let refused = run("--try");
        assert_eq!(refused.status.code(), Some(69), "{refused:?}");
        let said = String::from_utf8(refused.stderr).unwrap();
        assert!(said.contains(&format!("`{option}`")), "{said}");
        let accepted = run(&format!("--try {option}"));
        assert_eq!(accepted.status.code(), Some(5), "{accepted:?}");
    }
}

#[test]
fn the_command_works_on_postgresql() {
    let (stage, server) = (Stage::new(), PostgresServer::start());
    let output = |mut command: Command| {
        command.env("LOCK_URL", server.url());
        let output = Tool::start(command).output();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (
            output.status.code(),
            text(output.stdout),
            text(output.stderr),
        )
    };
    let (code, _, refused) = output(stage.run("--try", "true"));
    assert_eq!(code, Some(69), "{refused}");
    let (_, table) = refused.split_once("this statement:").unwrap();
    server.sql(table);

    let script = r#""$FENCELOCK" list; exit 5"#;
    let (code, listed, said) = output(stage.run("--try --label web-1", script));
    assert_eq!(code, Some(5), "{said}");
    let held = r#""k"  held by "web-1", for "#;
    assert!(listed.starts_with(held), "{listed}");
    let status = || output(stage.tool(["status", "--key", "k"])).1;
    assert_eq!(status(), "free\n");

    // The lock stays busy for the rest of the period.
    for code in [0, 75] {
        let (found, _, said) = output(stage.run("--try --every 1h", "true"));
        assert_eq!(found, Some(code), "{said}");
    }
    let release = ["release", "--force", "--key", "k"];
    assert_eq!(output(stage.tool(release)).0, Some(0));
    assert_eq!(status(), "free\n");
}

#[test]
fn a_password_comes_from_a_file_that_is_read_for_each_connection() {
    let stage = Stage::new();
    let set = |password: &str| {
        stage.server.cli(&[
            "ACL",
            "SETUSER",
            "app",
            "resetpass",
            &format!(">{password}"),
        ]);
        std::fs::write(stage.path("password"), format!("{password}\n")).unwrap();
    };
    stage.server.add_user("app", "old", "~* &* +@all");
    set("old");
    let url = stage.server.url().replace("redis://", "redis://app@");
    let mut command = stage.run(
        "--ttl 9s",
        "echo > held; while test ! -e done; do sleep 0.1; done",
    );
    command
        .env("LOCK_URL", &url)
        .env("LOCK_PASSWORD_FILE", "password");
    let tool = Tool::start(command);
    stage.read("held");
    set("new");
    stage.server.cli(&["CLIENT", "KILL", "USER", "app"]);
    eventually("it is connected again", || {
        let clients = stage.server.cli(&["CLIENT", "LIST"]).text();
        clients.contains("user=app")
    });
    std::fs::write(stage.path("done"), "").unwrap();
    assert_eq!(tool.code(), 0);
    assert!(!stage.is_held());

    // As with `--password-file <(pass show redis)`: a pipe can be read only once.
    let mut piped = stage.run("", "exit 5");
    piped
        .env("LOCK_URL", &url)
        .env("LOCK_PASSWORD_FILE", "/dev/stdin")
        .stdin(Stdio::piped());
    let mut piped = piped.spawn().unwrap();
    let mut pipe = piped.stdin.take().unwrap();
    pipe.write_all(b"new\n").unwrap();
    drop(pipe);
    assert_eq!(piped.wait().unwrap().code(), Some(5));

    let mut without = stage.run("--try", "true");
    without
        .env("LOCK_URL", &url)
        .env("LOCK_PASSWORD_FILE", "absent");
    let output = Tool::start(without).output();
    assert_eq!(output.status.code(), Some(64), "{output:?}");
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(said.contains("absent"), "{said}");
}

#[test]
fn a_rotated_password_is_read_again_on_postgresql() {
    let (stage, server) = (Stage::new(), PostgresServer::start());
    server.sql(TABLE);
    let set = |password: &str| {
        server.set_password("app", password);
        std::fs::write(stage.path("password"), format!("{password}\n")).unwrap();
    };
    // The file counts, also if the URL has a password.
    let url = server.url_for("app:stale", "postgres");
    let script = "echo > held; while test ! -e done; do sleep 0.1; done";
    let with_url = |mut command: Command| {
        command.env("LOCK_URL", &url);
        command
    };
    set("old");
    assert_eq!(code(with_url(stage.run("--try", "true"))), 69);
    let run = stage.run("--ttl 30s --password-file password", script);
    let tool = Tool::start(with_url(run));
    stage.read("held");

    set("new");
    server.cut_connections();
    let ends = || server.sql("SELECT ends FROM fencelock");
    let before = ends();
    eventually("the lock is renewed", || ends() != before);
    std::fs::write(stage.path("done"), "").unwrap();
    assert_eq!(tool.code(), 0);
    assert_eq!(server.sql("SELECT count(owner) FROM fencelock"), "0");
}

#[test]
fn a_url_may_come_from_a_file_that_an_editor_has_saved() {
    let stage = Stage::new();
    let status = |url: &str| {
        let mut status = stage.tool(["status", "--key", "k"]);
        status.env("LOCK_URL", url);
        output(status)
    };
    let saved = format!("\u{feff}\"{}\"\r\n", stage.server.url().to_uppercase());
    assert_eq!(status(&saved).stdout, b"free\n");
    for (url, advice) in [
        (" ", "the store's URL is missing"),
        ("gopher://localhost", "the scheme is unknown: use redis://"),
        ("redis:/localhost", "two slashes"),
        ("postgres:/localhost", "two slashes"),
        ("redis:6379", "the scheme is missing"),
        ("memory://", "do not exclude other processes"),
    ] {
        let refused = status(url);
        assert_eq!(refused.status.code(), Some(64), "{refused:?}");
        let said = String::from_utf8(refused.stderr).unwrap();
        assert!(said.contains(advice), "{said}");
    }
}

#[test]
fn several_urls_make_a_lock_over_several_servers() {
    let stage = Stage::new();
    let mut others = [RedisServer::start(), RedisServer::start()];
    let [a, b, c] = [stage.server.url(), others[0].url(), others[1].url()];
    let run = |urls: &[&str], script: &str| {
        let mut run = stage.run("--try", script);
        run.env("LOCK_URL", urls.join(" "));
        code(run)
    };
    let all = [a.as_str(), &b, &c];
    assert_eq!(run(&all, "\"$FENCELOCK\" run --key k --try -- true"), 75);
    assert_eq!(run(&all, "test -z \"$FENCELOCK_TOKEN\""), 0);
    assert_eq!(run(&all[..2], "exit 5"), 64, "two are no quorum");
    assert_eq!(
        run(&[all[0], all[1], all[0]], "exit 5"),
        64,
        "one is there twice"
    );

    others[0].stop();
    assert_eq!(run(&all, "exit 5"), 5, "two of three are up");
    let status = [
        "status", "--key", "k", "--url", &a, "--url", &b, "--url", &c,
    ];
    assert_eq!(printed(stage.tool(status)), "free\n");
    let list = ["list", "--url", &a, "--url", &b, "--url", &c];
    assert_eq!(code(stage.tool(list)), 64, "it asks one server");
    others[1].stop();
    assert_eq!(run(&all, "exit 5"), 69, "one of three is up");
}

mod deployments {
    use super::*;

    #[test]
    fn the_command_connects_with_tls() {
        let (stage, authority) = (Stage::new(), Authority::new());
        let redis = RedisOptions::new().with_tls(authority.localhost()).start();
        let postgres = PostgresServer::start_with_tls(&authority.localhost());
        postgres.sql(TABLE);
        let file = stage.path("authority.pem");
        std::fs::write(&file, authority.certificate()).unwrap();
        let mut urls = vec![redis.url(), postgres.url() + "?sslmode=require"];
        urls.extend(
            cfg!(all(feature = "fred", feature = "tls")).then(|| format!("fred+{}", redis.url())),
        );
        for url in urls {
            let run = || {
                let mut run = stage.run("--try", "exit 5");
                run.env("LOCK_URL", &url);
                run
            };
            let mut trusting = run();
            trusting.env("SSL_CERT_FILE", &file);
            assert_eq!(code(trusting), 5, "{url}");
            assert_eq!(code(run()), 69, "the system does not know the authority");
        }
    }

    #[test]
    fn a_url_can_name_a_cluster() {
        let (stage, cluster) = (Stage::new(), RedisCluster::start());
        let hosts = cluster
            .nodes
            .iter()
            .map(|node| format!("127.0.0.1:{}", node.port()));
        let url = format!("redis-cluster://{}", hosts.collect::<Vec<_>>().join(","));
        for key in ["a", "b", "c", "d"] {
            let mut command = stage.tool(["run", "--key", key, "--try", "--", "true"]);
            command.env("LOCK_URL", &url);
            assert_eq!(code(command), 0, "{key}");
            let server: &RedisServer = cluster.server_of(key);
            let counter = format!("{{{key}}}:fencelock:fence");
            assert_eq!(server.cli(&["EXISTS", &counter]).integer(), 1);
        }
    }
}
