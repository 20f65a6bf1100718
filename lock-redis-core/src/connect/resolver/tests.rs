use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;

use super::*;
use crate::connect::server_url::{self, Target};
use crate::connect::settings::Settings;

fn address(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

fn endpoint(resolver: Resolver) -> Endpoint<()> {
    let settings = Settings {
        resolver,
        ..Settings::default()
    };
    match server_url::parse("redis://name", &settings) {
        Ok(Target::Server(server)) => server,
        _ => panic!("the URL names one server"),
    }
}

#[tokio::test]
async fn a_lookup_goes_on_when_the_attempt_ends_and_the_next_one_uses_its_result() {
    let (release, released) = mpsc::channel::<()>();
    let (released, lookups) = (Mutex::new(released), Arc::new(AtomicUsize::new(0)));
    let count = Arc::clone(&lookups);
    let server = endpoint(Resolver::new(move |_, _| {
        count.fetch_add(1, Ordering::SeqCst);
        let _ = released.lock().unwrap().recv();
        Ok(vec![address(7)])
    }));
    let connect = || connect_to_any(&server, async |server: Endpoint<()>| Ok(server.address));
    for _ in 0..2 {
        let attempt = tokio::time::timeout(Duration::from_millis(20), connect()).await;
        assert!(attempt.is_err());
    }
    release.send(()).unwrap();
    let found = Address::Tcp("127.0.0.1".to_owned(), 7);
    assert_eq!(connect().await.unwrap(), found);
    assert_eq!(lookups.load(Ordering::SeqCst), 1);
}

/// The clock is virtual: a lookup without a result takes too long at once.
#[tokio::test(start_paused = true)]
async fn the_last_addresses_are_used_while_a_new_lookup_is_slow_or_has_failed() {
    let (results, next) = mpsc::channel::<io::Result<Vec<SocketAddr>>>();
    let next = Mutex::new(next);
    let server = endpoint(Resolver::new(move |_, _| {
        let result = next.lock().unwrap().recv();
        result.unwrap_or_else(|_| Err(io::Error::other("the test is over")))
    }));
    let connects_to = async |port: u16| {
        let connected = connect_to_any(&server, async |server: Endpoint<()>| Ok(server.address));
        let expected = Address::Tcp("127.0.0.1".to_owned(), port);
        assert_eq!(connected.await.unwrap(), expected);
    };
    results.send(Ok(vec![address(1)])).unwrap();
    connects_to(1).await;
    connects_to(1).await;
    // The slow lookup has gone on.
    results.send(Ok(vec![address(2)])).unwrap();
    let mut lookup = server.resolver.join(&("name".to_owned(), 6379)).unwrap();
    lookup.wait_for(Option::is_some).await.unwrap();
    connects_to(2).await;
    results.send(Err(io::Error::other("no such host"))).unwrap();
    connects_to(2).await;
}

#[test]
fn the_number_of_names_with_last_addresses_is_limited() {
    let resolver = Resolver::new(|_, _| Ok(Vec::new()));
    let name = |port: u16| ("name".to_owned(), port);
    for port in 0..2000 {
        resolver.remember(&name(port), &[address(port)]);
    }
    assert_eq!(resolver.last().len(), MAX_NAMES);
    assert_eq!(resolver.last()[&name(1999)], [address(1999)]);
}

#[tokio::test]
async fn a_failed_lookup_is_repeated() {
    let server = endpoint(Resolver::new(|host, port| {
        assert_eq!((host, port), ("name", 6379));
        Err(io::Error::other("no such host"))
    }));
    for _ in 0..2 {
        let failure = connect_to_any(&server, async |_| Ok(())).await.unwrap_err();
        assert_eq!(failure.kind(), FailureKind::NotSent);
        assert_eq!(failure.text(), "no such host");
    }
}

#[tokio::test(start_paused = true)]
async fn a_result_that_is_never_used_is_forgotten() {
    let resolver = Resolver::new(|_, port| Ok(vec![address(port)]));
    for port in [1, 2] {
        let mut lookup = resolver.join(&("name".to_owned(), port)).unwrap();
        lookup.wait_for(Option::is_some).await.unwrap();
        assert_eq!(resolver.pending().len(), 1);
        tokio::time::advance(2 * MAX_AGE).await;
    }
}

/// The clock is virtual: the attempts take the time that they wait.
#[tokio::test(start_paused = true)]
async fn all_addresses_are_tried_until_one_answers() {
    const SILENT: u16 = 1;
    const REFUSED: u16 = 2;
    const WRONG_PASSWORD: u16 = 3;
    const FINE: u16 = 4;
    // The last number is the part of the connect timeout that this takes.
    for (ports, works, part) in [
        (vec![SILENT, FINE], true, 0.2),
        (vec![SILENT, SILENT, FINE], true, 0.4),
        ([&[SILENT; 16][..], &[FINE]].concat(), true, 0.5),
        (vec![REFUSED, REFUSED, FINE], true, 0.0),
        (vec![SILENT, REFUSED, FINE], true, 0.2),
        (vec![FINE, WRONG_PASSWORD], true, 0.0),
        (vec![WRONG_PASSWORD, FINE], false, 0.0),
        (vec![REFUSED, REFUSED], false, 0.0),
        (vec![], false, 0.0),
    ] {
        let addresses: Vec<_> = ports.iter().map(|port| address(*port)).collect();
        let server = endpoint(Resolver::new(move |_, _| Ok(addresses.clone())));
        let start = Moment::now();
        let connected = connect_to_any(&server, async |server: Endpoint<()>| {
            assert_eq!(server.host_name.as_deref(), Some("name"));
            let Address::Tcp(_, port) = server.address else {
                panic!("no TCP address")
            };
            match port {
                SILENT => std::future::pending().await,
                REFUSED => Err(not_found("refused")),
                WRONG_PASSWORD => Err(Failure::new(FailureKind::ServerError, "WRONGPASS")),
                _ => Ok(()),
            }
        });
        assert_eq!(connected.await.is_ok(), works, "{ports:?}");
        let expected = server.connect_timeout.mul_f64(part);
        let took = start.elapsed();
        assert!(
            took >= expected && took < expected + Duration::from_millis(100),
            "{ports:?}: {took:?}"
        );
    }
}
