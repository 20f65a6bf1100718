//! A proxy that gives a server other commands than it has.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};

/// The port of a proxy for the server at `url` that changes each request with `rewrite`.
pub fn rewriting(url: &str, rewrite: fn(&mut Vec<Vec<u8>>)) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let address = url.split('?').next().unwrap();
    let server = address.strip_prefix("redis://").unwrap().to_owned();
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let client = client.unwrap();
            let Ok(server) = TcpStream::connect(&server) else {
                // It was stopped.
                continue;
            };
            let (mut replies, mut back) =
                (server.try_clone().unwrap(), client.try_clone().unwrap());
            std::thread::spawn(move || {
                let _ = std::io::copy(&mut replies, &mut back);
                let _ = back.shutdown(Shutdown::Both);
            });
            std::thread::spawn(move || forward(client, server, rewrite));
        }
    });
    port
}

/// Forwards requests until one of the connections ends.
fn forward(client: TcpStream, mut server: TcpStream, rewrite: fn(&mut Vec<Vec<u8>>)) {
    let mut reader = BufReader::new(client);
    while let Some(mut parts) = read_request(&mut reader) {
        parts[0].make_ascii_uppercase();
        rewrite(&mut parts);
        if server.write_all(&encode(&parts)).is_err() {
            break;
        }
    }
    let _ = server.shutdown(Shutdown::Both);
}

/// A request as a client sends it.
pub fn encode(parts: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", parts.len()).into_bytes();
    for part in parts {
        bytes.extend(format!("${}\r\n", part.len()).into_bytes());
        bytes.extend(part);
        bytes.extend(b"\r\n");
    }
    bytes
}

/// The next request of a client. `None` if the connection has ended.
pub fn read_request(reader: &mut BufReader<TcpStream>) -> Option<Vec<Vec<u8>>> {
    let line = |reader: &mut BufReader<TcpStream>| {
        let mut line = String::new();
        let bytes = reader.read_line(&mut line).ok()?;
        (bytes > 0).then_some(line)
    };
    let number = |reader: &mut BufReader<TcpStream>| {
        line(reader)?.get(1..)?.trim_end().parse::<usize>().ok()
    };
    let first = line(reader)?;
    let Some(count) = first.strip_prefix('*') else {
        // An inline command: some clients send their first request like that.
        let words = first.split_whitespace();
        return Some(words.map(|word| word.as_bytes().to_vec()).collect());
    };
    let count = count.trim_end().parse().ok()?;
    let mut parts = Vec::new();
    for _ in 0..count {
        let mut part = vec![0; number(reader)? + 2];
        reader.read_exact(&mut part).ok()?;
        part.truncate(part.len() - 2);
        parts.push(part);
    }
    Some(parts)
}
