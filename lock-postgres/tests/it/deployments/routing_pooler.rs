//! A pooler that acts only on the first statement of a request, as PgDog does if it has replicas.

use lock_postgres::PostgresBackend;
use tokio::io::{AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;

use super::wire::*;
use crate::support::*;

/// The beginnings of the requests to which the pooler responds itself, with a success.
type Intercepted = &'static [&'static str];

/// Returns the URL of a pooler for the server at `port`.
async fn start_pooler(port: u16, intercepted: Intercepted) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = url("postgres", &[listener.local_addr().unwrap().port()]);
    Handle::current().spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            Handle::current().spawn(relay(client, port, intercepted));
        }
    });
    url + "?sslmode=disable"
}

async fn relay(client: TcpStream, port: u16, intercepted: Intercepted) -> Option<()> {
    let mut client = BufReader::new(client);
    let mut server = BufReader::new(TcpStream::connect(("127.0.0.1", port)).await.ok()?);
    let startup = read_startup(&mut client).await?;
    server.write_all(&startup).await.ok()?;
    let login = read_login(&mut server, true).await?;
    client.write_all(&login).await.ok()?;
    loop {
        let (_, request) = read_until(&mut client, &[QUERY]).await?;
        let request = replacement(&request, intercepted).map_or(request, query);
        server.write_all(&request).await.ok()?;
        let (_, reply) = read_until(&mut server, &[READY_FOR_QUERY]).await?;
        client.write_all(&reply).await.ok()?;
    }
}

/// A statement whose reply is like the one that the pooler makes up for `request`.
fn replacement(request: &[u8], intercepted: Intercepted) -> Option<&'static str> {
    let text = str::from_utf8(&request[5..]).unwrap();
    let text = text.split_once("*/ ").map_or(text, |(_tag, rest)| rest);
    if text.starts_with("EXECUTE") {
        return Some("SELECT unknown_statement");
    }
    let is_intercepted = intercepted.iter().any(|start| text.starts_with(start));
    is_intercepted.then_some("SELECT 'done'")
}

fn query(text: &str) -> Vec<u8> {
    let length = u32::try_from(text.len() + 5).unwrap().to_be_bytes();
    [&[QUERY], &length[..], text.as_bytes(), &[0]].concat()
}

#[tokio::test]
async fn locks_work_behind_a_pooler_that_acts_only_on_the_first_statement() {
    let (server, _) = server_and_client().await;
    let poolers: [Intercepted; 2] = [&["SELECT set_config"], &["SELECT set_config", "SET "]];
    for intercepted in poolers {
        let url = start_pooler(server.port(), intercepted).await;
        let backend = PostgresBackend::connect(url).await.unwrap();
        // The second round finds its statements prepared.
        for _ in 0..2 {
            round_trip(&backend).await;
        }
    }
}
