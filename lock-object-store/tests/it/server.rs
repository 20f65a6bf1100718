//! Real servers with the bucket `locks`. The command's tests use this file too.
#![allow(dead_code, reason = "each user needs a part")]

use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use lock_testkit::server::{Directory, Port, Process, is_installed};

/// Dummy keys for all servers. With them, no client looks for credentials elsewhere.
pub(crate) const KEYS: [(&str, &str); 4] = [
    ("AWS_ACCESS_KEY_ID", "dummy-id"),
    ("AWS_SECRET_ACCESS_KEY", "dummy-secret"),
    ("AZURE_STORAGE_ACCOUNT", "test"),
    ("AZURE_STORAGE_KEY", "ZHVtbXk="),
];

/// A signature that lets curl do anything in the account of Azurite. It is the HMAC of
/// `test\nrwdlac\nb\nsco\n\n2999-01-01\n\n\n2019-12-12\n` with the dummy key.
pub(crate) const SAS: &str = "sv=2019-12-12&ss=b&srt=sco&sp=rwdlac&se=2999-01-01&sig=dAqCx1SSfHuAb6f1NTqIFchGig%2Fuo8fE9P8k6PZvijM%3D";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Minio,
    Azurite,
}

impl Kind {
    const fn program(self) -> (&'static str, &'static str) {
        match self {
            Self::Minio => ("FENCELOCK_MINIO_BIN", "minio"),
            Self::Azurite => ("FENCELOCK_AZURITE_BIN", "azurite-blob"),
        }
    }

    pub(crate) fn is_here(self) -> bool {
        is_installed(self.program().0)
    }

    /// The server of all tests that do not disturb it. It ends with the test process.
    pub(crate) fn shared(self) -> &'static Server {
        static SHARED: [OnceLock<Server>; 2] = [const { OnceLock::new() }; 2];
        SHARED[self as usize].get_or_init(|| Server::start(self))
    }
}

pub(crate) struct Server {
    process: Option<Process>,
    kind: Kind,
    directory: Directory,
    port: Port,
    /// The secret key of MinIO, from its next start on.
    pub(crate) secret: String,
}

impl Server {
    pub(crate) fn start(kind: Kind) -> Self {
        let mut server = Self {
            process: None,
            kind,
            directory: Directory::new(),
            port: Port::free(),
            secret: "dummy-secret".to_owned(),
        };
        server.restart();
        server
    }

    pub(crate) fn restart(&mut self) {
        self.process = None;
        let port = self.port();
        let arguments = match self.kind {
            Kind::Minio => format!("server --address 127.0.0.1:{port} --certs-dir certs data"),
            Kind::Azurite => format!(
                "--blobHost 127.0.0.1 --blobPort {port} --inMemoryPersistence --disableTelemetry \
                 --skipApiVersionCheck --silent"
            ),
        };
        let (variable, name) = self.kind.program();
        let mut command = Command::new(Path::new(&std::env::var_os(variable).unwrap()).join(name));
        command.args(arguments.split_whitespace()).envs([
            ("MINIO_ROOT_USER", "dummy-id"),
            ("MINIO_ROOT_PASSWORD", &self.secret),
            ("MINIO_UPDATE", "off"),
            ("MINIO_BROWSER", "off"),
            ("MINIO_API_ODIRECT", "off"),
            ("MINIO_SCANNER_SPEED", "slowest"),
            ("AZURITE_ACCOUNTS", "test:ZHVtbXk="),
        ]);
        let mut process = Process::start(&command, self.directory.path(), "KILL").unwrap();
        let is_ready = || {
            std::thread::sleep(std::time::Duration::from_millis(200));
            self.call("PUT", "", "");
            self.call("PUT", "/ready", "ready") / 100 == 2
        };
        assert!(process.wait_until(is_ready), "{}", process.output());
        self.process = Some(process);
    }

    /// Restarts MinIO after a shell `script` has run in its directory, beside the folder `data`.
    pub(crate) fn restart_after(&mut self, script: &str) {
        self.process = None;
        let mut shell = Command::new("sh");
        shell
            .args(["-c", script])
            .current_dir(self.directory.path());
        assert!(shell.status().unwrap().success());
        self.restart();
    }

    pub(crate) fn port(&self) -> u16 {
        self.port.number()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.as_ref().unwrap().id()
    }

    /// The URL of `folder`, for a client that reaches the server at `port`.
    pub(crate) fn url(&self, port: u16, folder: &str) -> String {
        match self.kind {
            Kind::Azurite => format!("az://locks/{folder}?endpoint=http://127.0.0.1:{port}/test"),
            Kind::Minio => format!("s3://locks/{folder}?endpoint=http://127.0.0.1:{port}"),
        }
    }

    /// Sends a request about the bucket or a `path` in it, and returns the status. curl shares no
    /// code with the clients that are tested.
    pub(crate) fn call(&self, method: &str, path: &str, body: &str) -> u16 {
        let mut curl = Command::new("curl");
        curl.args(["-qs", "--noproxy", "*", "-m", "20", "-o", "/dev/null"]);
        curl.args(["-w", "%{http_code}", "-X", method, "--data-raw", body]);
        curl.args(["-H", "Content-Type: text/plain"]);
        let server = format!("http://127.0.0.1:{}", self.port());
        if self.kind == Kind::Azurite {
            let kind = if path.is_empty() {
                "restype=container&"
            } else {
                ""
            };
            curl.args(["-H", "x-ms-blob-type: BlockBlob"]);
            curl.arg(format!("{server}/test/locks{path}?{kind}{SAS}"));
        } else {
            curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3"]);
            curl.args(["-u", &format!("dummy-id:{}", self.secret)]);
            curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
            curl.arg(format!("{server}/locks{path}"));
        }
        let status = curl.output().expect("curl").stdout;
        String::from_utf8(status).unwrap().parse().unwrap()
    }
}

pub(crate) fn new_folder() -> String {
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    format!("test-{}", NUMBER.fetch_add(1, Ordering::Relaxed))
}
