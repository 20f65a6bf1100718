use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;

use super::*;
use crate::types::error::BackendErrorKind;

fn address(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

async fn resolve(resolver: &Resolver) -> Result<Vec<SocketAddr>, BackendError> {
    resolver.resolve("name", 6379, Duration::from_secs(1)).await
}

#[tokio::test]
async fn a_lookup_goes_on_when_the_attempt_ends_and_the_next_one_uses_its_result() {
    let (release, released) = mpsc::channel::<()>();
    let (released, lookups) = (Mutex::new(released), Arc::new(AtomicUsize::new(0)));
    let count = Arc::clone(&lookups);
    let resolver = Resolver::new(move |_, _| {
        count.fetch_add(1, Ordering::SeqCst);
        let _ = released.lock().unwrap().recv();
        Ok(vec![address(7)])
    });
    for _ in 0..2 {
        let attempt = tokio::time::timeout(Duration::from_millis(20), resolve(&resolver)).await;
        assert!(attempt.is_err());
    }
    release.send(()).unwrap();
    assert_eq!(resolve(&resolver).await.unwrap(), [address(7)]);
    assert_eq!(lookups.load(Ordering::SeqCst), 1);
}

/// The clock is virtual: a lookup without a result times out immediately.
#[tokio::test(start_paused = true)]
async fn the_last_addresses_are_used_while_a_new_lookup_is_slow_or_has_failed() {
    let (results, next) = mpsc::channel::<io::Result<Vec<SocketAddr>>>();
    let next = Mutex::new(next);
    let resolver = Resolver::new(move |_, _| {
        let result = next.lock().unwrap().recv();
        result.unwrap_or_else(|_| Err(io::Error::other("the test is over")))
    });
    let resolves_to = async |port: u16| {
        assert_eq!(resolve(&resolver).await.unwrap(), [address(port)]);
    };
    results.send(Ok(vec![address(1)])).unwrap();
    resolves_to(1).await;
    resolves_to(1).await;
    // The slow lookup has continued in the background.
    results.send(Ok(vec![address(2)])).unwrap();
    let mut lookup = resolver.join(&("name".to_owned(), 6379)).unwrap();
    lookup.wait_for(Option::is_some).await.unwrap();
    resolves_to(2).await;
    results.send(Err(io::Error::other("no such host"))).unwrap();
    resolves_to(2).await;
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
    let resolver = Resolver::new(|host, port| {
        assert_eq!((host, port), ("name", 6379));
        Err(io::Error::other("no such host"))
    });
    for _ in 0..2 {
        let error = resolve(&resolver).await.unwrap_err();
        assert_eq!(error.kind(), BackendErrorKind::Transient);
        assert_eq!(error.to_string(), "no such host");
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
