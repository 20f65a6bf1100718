//! A real kube-apiserver on its own etcd. The command's tests and the benchmark use this file too.
#![allow(dead_code, reason = "each user needs a part")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

use lock_testkit::server::{Authority, Directory, Port, Process, is_installed};
use serde_json::{Value, json};

const KUBERNETES: &str = "FENCELOCK_KUBERNETES_BIN";
const ETCD: &str = "FENCELOCK_KUBERNETES_ETCD_BIN";

/// The token of each user is its name. The last three have no permissions.
const USERS: &str = "admin,admin,1,system:masters
leader,leader,2,system:masters
standby,standby,3,system:masters
app,app,4
right,right,5
other,other,6
";

pub(crate) fn is_here() -> bool {
    is_installed(KUBERNETES) && is_installed(ETCD)
}

fn program(variable: &str, name: &str, arguments: &str) -> Command {
    let mut command = Command::new(Path::new(&std::env::var_os(variable).unwrap()).join(name));
    command.args(arguments.split_whitespace());
    command
}

pub(crate) struct ApiServer {
    /// The API server and etcd. They end before their directories are removed.
    processes: Vec<Process>,
    directories: [Directory; 2],
    ports: [Port; 3],
    options: String,
}

impl ApiServer {
    /// The server of all tests that do not disturb it. It ends with the test process.
    pub(crate) fn shared() -> &'static Self {
        static SHARED: LazyLock<ApiServer> = LazyLock::new(|| ApiServer::start(""));
        &SHARED
    }

    /// With further options for kube-apiserver.
    pub(crate) fn start(options: &str) -> Self {
        let mut server = Self {
            processes: Vec::new(),
            directories: [Directory::new(), Directory::new()],
            ports: [Port::free(), Port::free(), Port::free()],
            options: options.to_owned(),
        };
        let authority = Authority::new();
        let identity = authority.localhost();
        for (name, text) in [
            ("authority", authority.certificate().as_str()),
            ("certificate", identity.certificate()),
            ("key", identity.key()),
            ("users", USERS),
        ] {
            fs::write(server.file(name), text).unwrap();
        }
        server.restart();
        server
    }

    pub(crate) fn restart(&mut self) {
        self.processes.clear();
        let [port, client, peer] = self.ports.each_ref().map(Port::number);
        let [client, peer] = [client, peer].map(|port| format!("http://127.0.0.1:{port}"));
        let etcd = format!(
            "--data-dir data --unsafe-no-fsync --listen-client-urls {client} \
             --advertise-client-urls {client} --listen-peer-urls {peer} \
             --initial-advertise-peer-urls {peer} --initial-cluster default={peer}"
        );
        let api = format!(
            "--etcd-servers {client} --bind-address 127.0.0.1 --advertise-address 127.0.0.1 \
             --secure-port {port} --endpoint-reconciler-type none --tls-cert-file certificate \
             --tls-private-key-file key --token-auth-file users --authorization-mode RBAC \
             --service-account-issuer test --service-account-key-file certificate \
             --service-account-signing-key-file key {}",
            self.options
        );
        let [ours, theirs] = self.directories.each_ref().map(Directory::path);
        let etcd = Process::start(&program(ETCD, "etcd", &etcd), theirs, "KILL").unwrap();
        let api = program(KUBERNETES, "kube-apiserver", &api);
        let mut api = Process::start(&api, ours, "KILL").unwrap();
        let is_ready = || {
            std::thread::sleep(std::time::Duration::from_millis(200));
            self.call("admin", "GET", "/readyz", "").0 == 200
        };
        assert!(
            api.wait_until(is_ready),
            "{}{}",
            api.output(),
            etcd.output()
        );
        self.processes = vec![api, etcd];
    }

    pub(crate) fn port(&self) -> u16 {
        self.ports[0].number()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.processes[0].id()
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.directories[0].path().join(name)
    }

    /// Sends a request with curl, which shares no code with the clients that are tested. The body
    /// is YAML or JSON.
    pub(crate) fn call(&self, user: &str, method: &str, path: &str, body: &str) -> (u16, Value) {
        let kind = match method {
            "PATCH" => "merge-patch+json",
            _ => "yaml",
        };
        let mut curl = Command::new("curl");
        curl.args(["-qs", "--noproxy", "*", "-m", "60", "-w", "%{http_code}"]);
        curl.arg("--cacert").arg(self.file("authority"));
        curl.args(["-X", method, "--oauth2-bearer", user, "--data-raw", body]);
        curl.args(["-H", &format!("Content-Type: application/{kind}")]);
        curl.arg(format!("https://127.0.0.1:{}{path}", self.port()));
        let output = String::from_utf8(curl.output().expect("curl").stdout).unwrap();
        let (body, status) = output.split_at(output.len() - 3);
        let body = serde_json::from_str(body).unwrap_or_default();
        (status.parse().unwrap(), body)
    }

    /// Like `call`, for a request of the administrator that must succeed.
    pub(crate) fn admin(&self, method: &str, path: &str, body: &str) -> Value {
        let (status, answer) = self.call("admin", method, path, body);
        assert!(status / 100 == 2, "{method} {path}: {status} {answer}");
        answer
    }

    pub(crate) fn new_namespace(&self) -> String {
        let name = format!("test-{}", next_number());
        let namespace = json!({"metadata": {"name": name}});
        self.admin("POST", "/api/v1/namespaces", &namespace.to_string());
        name
    }

    /// Gives only `user` all RBAC permissions in `namespace`.
    pub(crate) fn allow_only(&self, user: &str, namespace: &str) {
        let binding = json!({
            "metadata": {"name": "only"},
            "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "User", "name": user}],
        });
        let rbac = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}");
        self.admin(
            "PUT",
            &format!("{rbac}/rolebindings/only"),
            &binding.to_string(),
        );
        let is_allowed = || self.call(user, "GET", &leases(namespace), "").0 == 200;
        lock_testkit::eventually_blocking("the server knows the binding", is_allowed);
    }

    /// Writes a kubeconfig file for `user`, who reaches the server at `port`.
    pub(crate) fn kubeconfig(&self, user: &str, port: u16, namespace: &str) -> String {
        let cluster = json!({
            "server": format!("https://127.0.0.1:{port}"),
            "certificate-authority": self.file("authority"),
        });
        let context = json!({"cluster": "test", "user": "test", "namespace": namespace});
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": user}}],
            "contexts": [{"name": "test", "context": context}],
        });
        let file = self.file(&format!("kubeconfig-{}", next_number()));
        fs::write(&file, config.to_string()).unwrap();
        file.to_str().unwrap().to_owned()
    }

    pub(crate) fn url(&self, user: &str, port: u16, namespace: &str) -> String {
        let file = self.kubeconfig(user, port, "default");
        format!("kubernetes://{namespace}?kubeconfig={file}")
    }

    /// kube-scheduler, as a candidate of client-go for the Lease `name`.
    pub(crate) fn client_go(&self, user: &str, namespace: &str, name: &str) -> Command {
        let options = format!(
            "--secure-port 0 --leader-elect-resource-namespace {namespace} \
             --leader-elect-resource-name {name} --kubeconfig"
        );
        let mut command = program(KUBERNETES, "kube-scheduler", &options);
        command.arg(self.kubeconfig(user, self.port(), namespace));
        command
    }
}

pub(crate) fn leases(namespace: &str) -> String {
    format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases")
}

/// Sends `signal` to a process that the test has started.
pub(crate) fn signal(pid: u32, signal: &str) {
    let mut kill = Command::new("sh");
    kill.args(["-c", &format!("kill -s {signal} {pid}")]);
    assert!(kill.status().unwrap().success());
}

fn next_number() -> u32 {
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    NUMBER.fetch_add(1, Ordering::Relaxed)
}
