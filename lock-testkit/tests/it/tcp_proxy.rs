//! The proxy for any protocol, in front of a server that the test plays itself.

use std::time::Duration;

use lock_core::Moment;
use lock_testkit::tcp_proxy::TcpProxy;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

/// How long a test waits for something that must not happen.
const MOMENT: Duration = Duration::from_millis(100);

async fn start() -> (TcpListener, TcpProxy) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = TcpProxy::start_to(listener.local_addr().unwrap());
    (listener, proxy)
}

/// The client's end and the server's end of a new connection.
async fn connect(listener: &TcpListener, proxy: &TcpProxy) -> (TcpStream, TcpStream) {
    let client = TcpStream::connect(proxy.address()).await.unwrap();
    (client, listener.accept().await.unwrap().0)
}

async fn receive(from: &mut TcpStream, expected: &[u8]) {
    let mut data = vec![0; expected.len()];
    from.read_exact(&mut data).await.unwrap();
    assert!(data == expected);
}

async fn pass(from: &mut TcpStream, to: &mut TcpStream, data: &[u8]) {
    let (sent, ()) = tokio::join!(from.write_all(data), receive(to, data));
    sent.unwrap();
}

async fn is_closed(stream: &mut TcpStream) -> bool {
    !matches!(stream.read(&mut [0]).await, Ok(1..))
}

async fn is_silent(stream: &mut TcpStream) -> bool {
    timeout(MOMENT, stream.read(&mut [0])).await.is_err()
}

#[tokio::test]
async fn any_bytes_pass_in_order_and_so_does_the_end() {
    let (listener, proxy) = start().await;
    proxy.set_delay(Duration::from_millis(2));
    let (mut client, mut server) = connect(&listener, &proxy).await;
    let data: Vec<u8> = (0..1_000_000_u32).map(|n| (n % 251) as u8).collect();
    pass(&mut client, &mut server, &data).await;
    assert_eq!(proxy.connections(), 1);
    client.shutdown().await.unwrap();
    assert!(is_closed(&mut server).await);
    pass(&mut server, &mut client, &data).await;
    drop(server);
    assert!(is_closed(&mut client).await);
}

#[tokio::test]
async fn each_client_has_its_own_delay() {
    let (listener, far) = start().await;
    let near = TcpProxy::start_to(listener.local_addr().unwrap());
    far.set_delay(Duration::from_secs(3600));
    near.set_delay(MOMENT);
    let (mut far_client, mut far_server) = connect(&listener, &far).await;
    far_client.write_all(b"far").await.unwrap();
    let (mut client, mut server) = connect(&listener, &near).await;
    let start = Moment::now();
    pass(&mut client, &mut server, b"near").await;
    pass(&mut server, &mut client, b"back").await;
    assert!(start.elapsed() >= 2 * MOMENT);
    assert!(is_silent(&mut far_server).await);
}

#[tokio::test]
async fn a_silent_connection_stays_open_until_it_is_cut() {
    let (listener, proxy) = start().await;
    let (mut client, mut server) = connect(&listener, &proxy).await;
    proxy.silence();
    client.write_all(b"lost").await.unwrap();
    assert!(is_silent(&mut server).await);
    drop(server);
    assert!(is_silent(&mut client).await);
    let (mut new_client, mut new_server) = connect(&listener, &proxy).await;
    pass(&mut new_client, &mut new_server, b"works").await;
    proxy.cut();
    for stream in [&mut client, &mut new_client, &mut new_server] {
        assert!(is_closed(stream).await);
    }
}

#[tokio::test]
async fn a_late_copy_arrives_after_the_client_was_cut_off() {
    let (listener, proxy) = start().await;
    let mut late = proxy.keep_next("second");
    let (mut client, mut server) = connect(&listener, &proxy).await;
    pass(&mut client, &mut server, b"the first").await;
    assert!(!late.is_kept());
    client.write_all(b"the second").await.unwrap();
    late.kept().await;
    assert!(is_closed(&mut client).await);
    proxy.cut();
    server.write_all(b"reply to the first").await.unwrap();
    assert!(is_silent(&mut server).await);

    let (mut new_client, mut new_server) = connect(&listener, &proxy).await;
    pass(&mut new_client, &mut new_server, b"the second again").await;

    let unanswered = timeout(MOMENT, late.deliver()).await;
    assert!(unanswered.is_err(), "a delivery waits for the answer");
    receive(&mut server, b"the second").await;
    server.write_all(b"reply").await.unwrap();
    late.deliver().await;
    assert!(is_silent(&mut server).await, "the server can go on");
    drop(late);
    assert!(is_closed(&mut server).await);
}

#[tokio::test]
async fn a_dropped_late_copy_catches_and_delivers_nothing() {
    let (listener, proxy) = start().await;
    let (mut client, mut server) = connect(&listener, &proxy).await;
    drop(proxy.keep_next(""));
    pass(&mut client, &mut server, b"passes").await;
    let mut late = proxy.keep_next("");
    client.write_all(b"lost").await.unwrap();
    late.kept().await;
    drop(late);
    assert!(is_closed(&mut server).await);
}

#[tokio::test]
async fn requests_without_a_reply_between_them_are_one_round_trip() {
    let (listener, proxy) = start().await;
    let (mut client, mut server) = connect(&listener, &proxy).await;
    for expected in 1..=3 {
        pass(&mut client, &mut server, b"one").await;
        pass(&mut client, &mut server, b"two").await;
        pass(&mut server, &mut client, b"both").await;
        assert_eq!(proxy.round_trips(), expected);
    }
}

#[tokio::test]
async fn the_writes_of_all_connections_are_served_one_at_a_time() {
    let (listener, proxy) = start().await;
    proxy.set_service_time(MOMENT);
    let (start, mut servers) = (Moment::now(), Vec::new());
    for _ in 0..5 {
        // The client closes its connection, and the write still takes its time.
        let (mut client, server) = connect(&listener, &proxy).await;
        client.write_all(b"write").await.unwrap();
        servers.push(server);
    }
    for server in &mut servers {
        receive(server, b"write").await;
    }
    assert!(start.elapsed() >= 5 * MOMENT);
    assert_eq!(proxy.writes(), 5);
}

#[tokio::test]
async fn a_service_time_delays_no_reply_and_no_write_after_its_end() {
    let (listener, proxy) = start().await;
    proxy.set_service_time(Duration::from_secs(3600));
    let (mut client, mut server) = connect(&listener, &proxy).await;
    client.write_all(b"queued").await.unwrap();
    lock_testkit::eventually("the write is queued", async || proxy.writes() == 1).await;
    pass(&mut server, &mut client, b"reply").await;
    proxy.set_service_time(Duration::ZERO);
    let (mut new_client, mut new_server) = connect(&listener, &proxy).await;
    pass(&mut new_client, &mut new_server, b"passes").await;
    assert!(is_silent(&mut server).await);
}

#[tokio::test]
async fn a_handshake_delays_only_new_connections() {
    let (listener, proxy) = start().await;
    proxy.set_handshake_time(MOMENT);
    let start = Moment::now();
    let (mut client, mut server) = connect(&listener, &proxy).await;
    pass(&mut client, &mut server, b"first").await;
    assert!(start.elapsed() >= MOMENT);
    proxy.set_handshake_time(Duration::from_secs(3600));
    pass(&mut client, &mut server, b"second").await;
}
