//! A proxy in front of the peer port of each etcd member.
//!
//! A member also opens connections, so cutting it off needs the sender of each connection. The
//! first request names it in the header `X-PeerURLs`.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::thread;

#[derive(Debug)]
pub(super) struct Peers {
    /// The ports of the proxies.
    pub(super) ports: Vec<u16>,
    state: Arc<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The port of the proxy whose member is cut off, or 0.
    cut_off: AtomicU16,
    has_ended: AtomicBool,
}

impl Peers {
    pub(super) fn start(members: &[u16]) -> Self {
        let state = Arc::<State>::default();
        let ports = members.iter().map(|&member| {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
            let port = listener.local_addr().expect("a bound socket").port();
            let state = Arc::clone(&state);
            thread::spawn(move || {
                let goes_on = |_: &_| !state.has_ended.load(Ordering::SeqCst);
                for sender in listener.incoming().take_while(goes_on).flatten() {
                    let state = Arc::clone(&state);
                    thread::spawn(move || state.serve(&sender, port, member));
                }
            });
            port
        });
        Self {
            ports: ports.collect(),
            state,
        }
    }

    pub(super) fn cut_off(&self, member: Option<usize>) {
        let port = member.map_or(0, |it| *self.ports.get(it).expect("a member"));
        self.state.cut_off.store(port, Ordering::SeqCst);
    }
}

impl Drop for Peers {
    fn drop(&mut self) {
        self.state.has_ended.store(true, Ordering::SeqCst);
        for port in &self.ports {
            // This wakes the thread that accepts connections.
            let _ = TcpStream::connect((Ipv4Addr::LOCALHOST, *port));
        }
    }
}

impl State {
    fn serve(&self, sender: &TcpStream, port: u16, member: u16) -> io::Result<()> {
        let receiver = TcpStream::connect((Ipv4Addr::LOCALHOST, member))?;
        let mut head = [0; 4096];
        let _ = sender.peek(&mut head)?;
        let head = String::from_utf8_lossy(&head).to_ascii_lowercase();
        let header = head.lines().find(|line| line.starts_with("x-peerurls:"));
        let from = header.and_then(|line| line.rsplit(':').next()?.parse().ok());
        let ends = [port, from.unwrap_or(port)];
        thread::scope(|scope| {
            for (from, to) in [(sender, &receiver), (&receiver, sender)] {
                scope.spawn(move || {
                    let _ = self.copy(from, to, ends);
                    let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
                });
            }
        });
        Ok(())
    }

    /// Returns at the end of the data, and when a connection that has lost data could continue.
    fn copy(&self, mut from: &TcpStream, mut to: &TcpStream, ends: [u16; 2]) -> io::Result<()> {
        to.set_nodelay(true)?;
        let (mut buffer, mut has_lost_data) = ([0; 16_384], false);
        loop {
            let length = from.read(&mut buffer)?;
            let is_cut = ends.contains(&self.cut_off.load(Ordering::SeqCst));
            if length == 0 || has_lost_data && !is_cut {
                return Ok(());
            }
            has_lost_data = is_cut;
            if !is_cut {
                to.write_all(buffer.get(..length).unwrap_or_default())?;
            }
        }
    }
}
