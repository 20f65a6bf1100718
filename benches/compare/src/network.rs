//! A network between the clients and the server: a process that passes everything on a little
//! later. It is this program with other arguments.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{env, io, thread};

/// The first argument of the process.
pub(crate) const COMMAND: &str = "network";

/// The usual delay in each direction. With the 50 us by which Linux wakes threads late, a round
/// trip takes 0.5 ms.
const EACH_WAY: Duration = Duration::from_micros(200);

/// The process, which ends when this is dropped.
pub(crate) struct Network {
    process: Child,
    /// Where the server is behind the network.
    pub(crate) url: String,
    pub(crate) port: u16,
}

impl Network {
    /// Puts a network in front of the server at `port` of 127.0.0.1.
    pub(crate) fn start(port: u16) -> Self {
        Self::with_delay(port, EACH_WAY)
    }

    /// The same with another delay in each direction.
    pub(crate) fn with_delay(port: u16, each_way: Duration) -> Self {
        let program = env::current_exe().expect("this program has a name");
        let mut process = Command::new(program)
            .args([
                COMMAND,
                &port.to_string(),
                &each_way.as_micros().to_string(),
            ])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("a process can be started");
        let mut own = String::new();
        BufReader::new(process.stdout.take().expect("a pipe"))
            .read_line(&mut own)
            .expect("text");
        Self {
            process,
            url: format!("redis://127.0.0.1:{}", own.trim()),
            port: own.trim().parse().expect("a port"),
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Runs the process, with the arguments from [`Network::start`] behind [`COMMAND`].
pub(crate) fn run(arguments: &[String]) {
    let [port, each_way] = arguments else {
        panic!("the program itself starts the network");
    };
    let port: u16 = port.parse().expect("a port");
    let each_way = Duration::from_micros(each_way.parse().expect("a number"));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    println!("{}", listener.local_addr().expect("a bound socket").port());
    thread::spawn(move || {
        for client in listener.incoming() {
            let client = client.expect("a connection");
            let server = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("a server");
            for stream in [&client, &server] {
                stream.set_nodelay(true).expect("a TCP connection");
            }
            let copy = |stream: &TcpStream| stream.try_clone().expect("a free file descriptor");
            carry(copy(&client), copy(&server), each_way);
            carry(server, client, each_way);
        }
    });
    // Returns when the first process has ended, because that writes nothing.
    let _ = io::stdin().read_line(&mut String::new());
}

/// Passes on what comes over `from`.
fn carry(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (sender, parts) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            let arrives = Instant::now() + delay;
            if sender.send((arrives, buffer[..count].to_vec())).is_err() {
                return;
            }
        }
    });
    thread::spawn(move || {
        for (arrives, bytes) in parts {
            thread::sleep(arrives.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                return;
            }
        }
        let _ = to.shutdown(Shutdown::Write);
    });
}
