//! The command on Kubernetes and in object stores.

use std::process::{Command, Stdio};

use fixtures::{bucket, cluster};
use lock_testkit::tcp_proxy::TcpProxy;
use serde_json::{Value, json};

use crate::common::{SECOND, Stage, Tool, eventually, output, printed};

/// Runs a job, and looks at its lock from other processes. The command gets no variables of ours,
/// so it finds no real credentials.
fn use_command(variables: &[(&str, &str)]) {
    let tool = |arguments: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_fencelock"));
        command.args(arguments.split(' ')).env_clear();
        command
            .envs(variables.iter().copied())
            .env("PATH", "/usr/bin:/bin");
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    };
    let mut job = tool("run --key job:7 --label web-1 --ttl 10m --wait 1m -- cat");
    job.stdin(Stdio::piped());
    let job = Tool::start(job);
    eventually("the lock is listed", || {
        printed(tool("list")).contains("job:7")
    });
    let status = output(tool("status --key job:7"));
    assert!(
        String::from_utf8_lossy(&status.stdout).contains("web-1"),
        "{status:?}"
    );
    assert!(
        String::from_utf8_lossy(&output(tool("status --key job:7 --all")).stdout).contains("web-1")
    );
    assert!(printed(tool("check")).contains("took and released"));
    let other = output(tool("release --key job:7 --force --if-token 1"));
    assert!(
        !other.status.success() && printed(tool("list")).contains("job:7"),
        "{other:?}"
    );
    let busy = output(tool("run --key job:7 --wait 5s -- true"));
    assert_eq!(busy.status.code(), Some(75), "{busy:?}");

    // This closes the input of `cat`.
    assert_eq!(job.code(), 0);
    assert_eq!(
        printed(tool("run --key job:7 --wait 1m -- echo next")),
        "next\n"
    );
    crate::jobs::assert_ends_are_told_apart(variables);
}

#[test]
fn the_command_works_on_kubernetes() {
    if cluster::is_here() {
        let server = cluster::ApiServer::start("");
        let file = server.kubeconfig("admin", server.port(), &server.new_namespace());
        use_command(&[("LOCK_URL", "kubernetes://"), ("KUBECONFIG", &file)]);
        assert_login_plugin_is_left_to_kube(&file);
    }
}

/// kube reads the plugin's output to its end, and only then waits for it. This plugin's output ends
/// late, so the command hears of its exit first.
fn assert_login_plugin_is_left_to_kube(file: &str) {
    let version = "client.authentication.k8s.io/v1";
    let token =
        json!({"apiVersion": version, "kind": "ExecCredential", "status": {"token": "admin"}});
    let script = format!("echo '{token}'; sleep 0.2 &");
    let mut config: Value = std::fs::read_to_string(file).unwrap().parse().unwrap();
    config["users"][0]["user"] =
        json!({"exec": {"apiVersion": version, "command": "sh", "args": ["-c", script]}});
    std::fs::write(file, config.to_string()).unwrap();
    let mut run = Command::new(env!("CARGO_BIN_EXE_fencelock"));
    run.args(["run", "--url", "kubernetes://", "--key", "z", "--", "true"])
        .env("KUBECONFIG", file);
    assert_eq!(Tool::start(run).code(), 0);
}

#[test]
fn the_command_works_on_s3_and_on_azure() {
    for kind in [bucket::Kind::Minio, bucket::Kind::Azurite] {
        if kind.is_here() {
            let server = bucket::Server::start(kind);
            let url = server.url(server.port(), "folder");
            use_command(&[&bucket::KEYS[..], &[("LOCK_URL", &url)]].concat());
        }
    }
}

/// The command renews less often in a bucket. On MinIO, an operation has up to three round trips.
#[test]
fn a_job_keeps_its_lock_in_a_bucket_that_needs_4_s_for_an_operation() {
    if !bucket::Kind::Minio.is_here() {
        return;
    }
    let (stage, server) = (Stage::new(), bucket::Server::start(bucket::Kind::Minio));
    let proxy = TcpProxy::start(server.port());
    let mut job = stage.run("", "echo $$ > pid; sleep 36; exit 5");
    job.env_clear()
        .envs(bucket::KEYS)
        .env("PATH", "/usr/bin:/bin");
    job.env("LOCK_URL", server.url(proxy.port(), "folder"));
    let job = Tool::start(job);
    stage.read("pid");
    proxy.set_delay(4 * SECOND / 6);
    let output = job.output();
    assert_eq!(output.status.code(), Some(5), "{output:?}");
}
