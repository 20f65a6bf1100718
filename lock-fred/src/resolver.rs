//! Resolving host names with the resolver of the application's client.
//!
//! fred can set a client's resolver, but returns it only through `ClientLike::inner`, which is
//! hidden from its documentation. Only this file and `tasks.rs` use that method.

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::OnceLock;

use fred::clients::Client;
use fred::interfaces::ClientLike;
use lock_core::backend::SharedRuntime;
use lock_redis_core::Resolver;

/// Returns a resolver that delegates each lookup to the current resolver of `client`.
pub(crate) fn of(client: &Client) -> Resolver {
    // Use the shared runtime, because the application's may have shut down. The resolver may keep
    // tasks running on it.
    let state = AssertUnwindSafe((client.clone(), OnceLock::new()));
    Resolver::new(move |host, port| {
        let (client, runtime) = &*state;
        let runtime = runtime.get_or_init(SharedRuntime::get).as_ref();
        let runtime = runtime
            .ok_or_else(|| io::Error::other("cannot start the library's background thread"))?;
        let lookup = async {
            let resolver = client.inner().get_resolver().await;
            resolver.resolve(host.into(), port).await
        };
        let found = runtime.handle().block_on(lookup);
        found.map_err(|error| io::Error::other(crate::connection::readable(error.details())))
    })
}

/// Gives `client` the resolver of `lender`.
pub(crate) async fn lend(lender: &Client, client: &Client) {
    let resolver = lender.inner().get_resolver().await;
    client.inner().set_resolver(resolver).await;
}
