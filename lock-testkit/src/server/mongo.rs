//! A MongoDB server, and a replica set of three.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use mongodb::Client;
use mongodb::bson::{Document, doc};

use super::{Directory, Port, Process, eventually, is_installed};

const PROGRAMS: &str = "FENCELOCK_MONGODB_BIN";

/// Small files, and the command `configureFailPoint`. The server does not save its sessions,
/// because its counters of commands would include those writes.
const FOR_TESTS: [&str; 8] = [
    "--bind_ip=127.0.0.1",
    "--nounixsocket",
    "--quiet",
    "--wiredTigerCacheSizeGB=0.25",
    "--wiredTigerEngineConfigString=log=(prealloc=false,file_max=10MB)",
    "--setParameter=diagnosticDataCollectionEnabled=false",
    "--setParameter=disableLogicalSessionCacheRefresh=true",
    "--setParameter=enableTestCommands=1",
];

/// The `mongod` in the folder `FENCELOCK_MONGODB_BIN`.
///
/// All methods block, and panic if the server does not do what they ask for.
#[derive(Debug)]
pub struct MongodbServer {
    process: Option<Process>,
    command: Command,
    port: Port,
    directory: Directory,
    /// The parts of a URL for a login and for TLS, if the server needs them.
    login: &'static str,
    tls: String,
}

impl MongodbServer {
    /// Whether MongoDB is installed: see [`is_installed`].
    #[must_use]
    pub fn is_here() -> bool {
        is_installed(PROGRAMS)
    }

    /// Starts a standalone server that needs no login.
    #[must_use]
    pub fn start() -> Self {
        let mut server = Self::new(&[]);
        server.restart();
        server
    }

    /// Starts a standalone server that needs TLS and a login. The user `root` has the password
    /// `secret`, and so has `app`, with the role `readWrite` on the database `shop`.
    #[cfg(feature = "tls")]
    #[must_use]
    pub fn start_secure(identity: &super::Identity) -> Self {
        let mut server = Self::new(&["--auth", "--tlsMode=requireTLS"]);
        let [authority, certificate, _] = identity.write_to(server.directory.path());
        let pair = format!("{}{}", identity.certificate(), identity.key());
        std::fs::write(&certificate, pair).expect("a file can be written");
        let command = server.command.arg("--tlsCAFile").arg(&authority);
        let command = command.arg("--tlsCertificateKeyFile").arg(certificate);
        command.arg("--tlsAllowConnectionsWithoutCertificates");
        server.tls = format!("&tls=true&tlsCAFile={}", authority.display());
        server.restart();
        let user = |name, role| doc! { "createUser": name, "pwd": "secret", "roles": [role] };
        server.run("admin", user("root", "root"));
        server.login = "root:secret@";
        server.run("shop", user("app", "readWrite"));
        server
    }

    fn new(arguments: &[&str]) -> Self {
        let (directory, port) = (Directory::new(), Port::free());
        let folder = std::env::var_os(PROGRAMS).expect("FENCELOCK_MONGODB_BIN is set");
        let mut command = Command::new(PathBuf::from(folder).join("mongod"));
        command.args(FOR_TESTS).args(arguments);
        command.arg("--dbpath").arg(directory.path());
        command.arg(format!("--port={}", port.number()));
        Self {
            process: None,
            command,
            port,
            directory,
            login: "",
            tls: String::new(),
        }
    }

    /// The port on 127.0.0.1.
    #[must_use]
    pub const fn port(&self) -> u16 {
        self.port.number()
    }

    /// The URL of the database `shop` on this server alone, as `app` if the server needs a login.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_of(&self.login.replace("root", "app"), "shop")
    }

    fn url_of(&self, login: &str, database: &str) -> String {
        let (port, tls) = (self.port(), &self.tls);
        format!("mongodb://{login}127.0.0.1:{port}/{database}?directConnection=true{tls}")
    }

    /// Runs a command as the administrator, and returns its response.
    pub fn run(&self, database: &str, command: Document) -> Document {
        let answer = self.try_run(database, command);
        answer.unwrap_or_else(|error| panic!("{error}"))
    }

    /// Like [`run`](Self::run), for a command that may fail.
    ///
    /// # Errors
    ///
    /// The driver's error.
    pub fn try_run(&self, database: &str, command: Document) -> mongodb::error::Result<Document> {
        let url = self.url_of(self.login, "admin");
        let run = async {
            let client = Client::with_uri_str(url).await?;
            client.database(database).run_command(command).await
        };
        // The caller may be on a runtime.
        let on_own_runtime = || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            runtime.expect("a runtime").block_on(run)
        };
        let answer = std::thread::scope(|scope| scope.spawn(on_own_runtime).join());
        answer.expect("the driver does not panic")
    }

    /// Kills the server.
    pub fn stop(&mut self) {
        self.process = None;
    }

    /// Kills the server, and starts it with its data.
    pub fn restart(&mut self) {
        self.spawn();
        self.wait_until_up();
    }

    fn spawn(&mut self) {
        self.stop();
        let process = Process::start(&self.command, self.directory.path(), "KILL");
        self.process = Some(process.expect("sh can be started"));
    }

    fn wait_until_up(&mut self) {
        let (port, process) = (self.port(), self.process.as_mut().expect("it runs"));
        let is_up =
            process.wait_until(|| std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
        assert!(is_up, "{}", process.output());
        self.run("admin", doc! { "ping": 1 });
    }

    /// See [`Process::set_paused`].
    pub fn set_paused(&self, is_paused: bool) {
        let process = self.process.as_ref().expect("it runs");
        process.set_paused(is_paused);
    }

    /// Whether the server runs, and accepts writes. It must not be paused.
    #[must_use]
    pub fn is_primary(&self) -> bool {
        let hello = || self.run("admin", doc! { "hello": 1 });
        self.process.is_some() && matches!(hello().get_bool("isWritablePrimary"), Ok(true))
    }
}

/// Three members that need no login. The first one begins as the primary.
///
/// They hold no election of their own until [`set_election_timeout`](Self::set_election_timeout),
/// so a busy machine causes no failover.
#[derive(Debug)]
pub struct MongodbReplicaSet {
    /// The members, to stop and to pause them.
    pub members: [MongodbServer; 3],
}

impl MongodbReplicaSet {
    /// Starts the members, and returns when all have the data.
    #[must_use]
    pub fn start() -> Self {
        let mut members =
            [(); 3].map(|()| MongodbServer::new(&["--replSet=set", "--oplogSize=64"]));
        members.iter_mut().for_each(MongodbServer::spawn);
        members.iter_mut().for_each(MongodbServer::wait_until_up);
        let set = Self { members };
        let [first, ..] = &set.members;
        let config = set.config(Duration::from_secs(86_400));
        first.run("admin", doc! { "replSetInitiate": config });
        set.make_primary(0);
        let all = doc! { "w": 3, "wtimeout": 60_000 };
        let answer = first.run("test", doc! { "create": "ready", "writeConcern": all });
        assert!(!answer.contains_key("writeConcernError"), "{answer}");
        set
    }

    fn config(&self, election_timeout: Duration) -> Document {
        let hosts = self.hosts().into_iter().zip(0_i32..);
        let members = hosts.map(|(host, id)| doc! { "_id": id, "host": host });
        let timeout = i32::try_from(election_timeout.as_millis()).expect("a few days at most");
        doc! {
            "_id": "set",
            "members": Vec::from_iter(members),
            "settings": { "electionTimeoutMillis": timeout, "heartbeatIntervalMillis": 500 },
        }
    }

    fn hosts(&self) -> [String; 3] {
        let members = self.members.each_ref();
        members.map(|member| format!("127.0.0.1:{}", member.port()))
    }

    /// The URL of the database `shop`, with all members.
    #[must_use]
    pub fn url(&self) -> String {
        format!("mongodb://{}/shop?replicaSet=set", self.hosts().join(","))
    }

    /// Waits until a member is the primary, and returns its index. None of them may be paused.
    #[must_use]
    pub fn primary(&self) -> usize {
        let mut found = None;
        eventually("a member is the primary", || {
            found = self.members.iter().position(MongodbServer::is_primary);
            found.is_some()
        });
        found.unwrap_or_default()
    }

    /// Lets this member win an election. The former primary becomes a secondary.
    pub fn make_primary(&self, index: usize) {
        let member = self.members.get(index).expect("one of three members");
        eventually("the member wins an election", || {
            // It fails while the member lags.
            member.is_primary() || member.try_run("admin", doc! { "replSetStepUp": 1 }).is_ok()
        });
        eventually("the member accepts writes", || member.is_primary());
    }

    /// After this time without the primary, the others elect a new one. MongoDB's default is 10 s.
    pub fn set_election_timeout(&self, timeout: Duration) {
        let primary = self.members.get(self.primary()).expect("a member");
        let mut config = self.config(timeout);
        let current = primary.run("admin", doc! { "hello": 1 });
        let version = current.get_i32("setVersion").expect("a version");
        config.insert("version", version.saturating_add(1));
        primary.run("admin", doc! { "replSetReconfig": config });
    }
}
