//! A proxy that counts the requests of a client, and its round trips in sequence.
//!
//! The proxies of lock-testkit count the round trips of each connection, so concurrent requests on
//! several connections add up. This one holds back all replies until the client and the server are
//! quiet. All requests that do not depend on a reply have then been sent, and count as one trip.

use std::io::{self, BufRead, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

#[derive(Clone, Copy)]
pub(crate) struct Counts {
    pub(crate) trips: usize,
    pub(crate) requests: usize,
}

/// A proxy for Redis or PostgreSQL. It runs until the process ends.
pub(crate) struct Meter {
    pub(crate) port: u16,
    totals: Arc<Totals>,
}

#[derive(Default)]
struct Totals {
    trips: AtomicUsize,
    requests: AtomicUsize,
}

enum Event {
    /// The client has sent a message. A login or the preparation of a statement is not a request.
    Message { is_request: bool },
    /// The server has sent data for this client. Empty data ends the connection.
    Reply(Arc<TcpStream>, Vec<u8>),
}

impl Meter {
    /// Starts a proxy for the server at `port` of 127.0.0.1. A trip ends after `quiet` without
    /// data.
    pub(crate) fn start(port: u16, quiet: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let totals = Arc::new(Totals::default());
        let meter = Self {
            port: listener.local_addr()?.port(),
            totals: Arc::clone(&totals),
        };
        let (events, received) = mpsc::channel();
        thread::spawn(move || count(&received, &totals, quiet));
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                // A failure closes the connection, which the client reports.
                let _ = serve(client, port, &events);
            }
        });
        Ok(meter)
    }

    /// Returns the counts since the last call.
    pub(crate) fn take(&self) -> Counts {
        Counts {
            trips: self.totals.trips.swap(0, SeqCst),
            requests: self.totals.requests.swap(0, SeqCst),
        }
    }
}

/// Counts the messages of all connections, and delivers their replies at the end of each trip.
fn count(events: &Receiver<Event>, totals: &Totals, quiet: Duration) {
    let mut replies = Vec::new();
    let mut is_in_trip = false;
    loop {
        match events.recv_timeout(quiet) {
            Ok(Event::Message { is_request }) => {
                totals.trips.fetch_add(usize::from(!is_in_trip), SeqCst);
                totals.requests.fetch_add(usize::from(is_request), SeqCst);
                is_in_trip = true;
            }
            Ok(Event::Reply(client, data)) => replies.push((client, data)),
            Err(RecvTimeoutError::Timeout) => {
                for (client, data) in replies.drain(..) {
                    let _ = if data.is_empty() {
                        client.shutdown(Shutdown::Both)
                    } else {
                        is_in_trip = false;
                        (&*client).write_all(&data)
                    };
                }
            }
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// Connects `client` to the server, with a thread for each direction.
fn serve(client: TcpStream, port: u16, events: &Sender<Event>) -> io::Result<()> {
    let mut to_server = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    client.set_nodelay(true)?;
    to_server.set_nodelay(true)?;
    let mut from_server = to_server.try_clone()?;
    let mut from_client = BufReader::new(client.try_clone()?);
    let messages = events.clone();
    thread::spawn(move || {
        let mut message = Vec::new();
        while let Some(is_request) = read_message(&mut from_client, &mut message) {
            // PostgreSQL's goodbye has no reply, so it is not part of a trip.
            if !message.starts_with(b"X") {
                let _ = messages.send(Event::Message { is_request });
            }
            let _ = to_server.write_all(&message);
            message.clear();
        }
        let _ = to_server.shutdown(Shutdown::Both);
    });
    let replies = events.clone();
    let client = Arc::new(client);
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = from_server.read(&mut buffer) {
            let _ = replies.send(Event::Reply(Arc::clone(&client), buffer[..length].to_vec()));
        }
        let _ = replies.send(Event::Reply(client, Vec::new()));
    });
    Ok(())
}

/// Reads one message of either protocol into the empty `message`, and returns whether it is a
/// request. `None` at the end of the connection.
fn read_message(from: &mut impl BufRead, message: &mut Vec<u8>) -> Option<bool> {
    let first = *from.fill_buf().ok()?.first()?;
    if first == b'*' {
        // A Redis command is an array of strings. Each string has a header and ends with CRLF.
        for _ in 0..read_header(from, message)? {
            let length = read_header(from, message)?;
            read_bytes(from, length + 2, message)?;
        }
        return Some(true);
    }
    // A PostgreSQL message has a type, and a length that includes its own four bytes. The startup
    // messages have no type, and are so short that they begin with a zero.
    read_bytes(from, if first == 0 { 4 } else { 5 }, message)?;
    let length = u32::from_be_bytes(*message.last_chunk()?);
    read_bytes(from, u64::from(length).checked_sub(4)?, message)?;
    // Execute, or a simple query.
    Some(matches!(first, b'E' | b'Q'))
}

/// Appends a line such as `*3` or `$12` to `message`, and returns its number.
fn read_header(from: &mut impl BufRead, message: &mut Vec<u8>) -> Option<u64> {
    let start = message.len();
    from.read_until(b'\n', message).ok()?;
    let digits = str::from_utf8(message.get(start + 1..)?).ok()?;
    digits.trim_end().parse().ok()
}

fn read_bytes(from: &mut impl BufRead, length: u64, message: &mut Vec<u8>) -> Option<()> {
    let read = from.take(length).read_to_end(message).ok()?;
    (read as u64 == length).then_some(())
}
