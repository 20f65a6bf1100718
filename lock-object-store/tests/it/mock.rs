//! An HTTP server with fixed responses.

use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

pub(crate) const ACCEPTED: &str = "HTTP/1.1 200 OK\r\nETag: \"1\"\r\nx-goog-generation: 2\r\n\
    Last-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

pub(crate) const UNMET: &str = "HTTP/1.1 412 Precondition Failed\r\nConnection: close\r\n\r\n";

/// The responses of a correct server on which each probe exists.
pub(crate) fn check_conditions(request: &str) -> &'static str {
    let is_current = request.contains("if-match: \"1\"") || request.contains("-match: 2");
    if request.contains("-match: ") && !is_current {
        UNMET
    } else {
        ACCEPTED
    }
}

/// Returns the server's URL, and the requests that it receives.
pub(crate) async fn start(
    mut respond: impl FnMut(&str) -> &'static str + Send + 'static,
) -> (String, Arc<Mutex<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let received = Arc::new(Mutex::new(String::new()));
    let log = Arc::clone(&received);
    tokio::runtime::Handle::current().spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            // A probe has 16 characters.
            let mut request = String::new();
            while request
                .split_once("\r\n\r\n")
                .is_none_or(|it| it.0.starts_with("PUT") && it.1.len() < 16)
            {
                let Ok(byte) = client.read_u8().await else {
                    break;
                };
                request.push(byte.into());
            }
            log.lock().unwrap().push_str(&request);
            let _ = client.write_all(respond(&request).as_bytes()).await;
        }
    });
    (url, received)
}
