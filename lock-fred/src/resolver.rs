//! Looking up host names as a client of the application does.
//!
//! fred can set a client's resolver, but it returns it only through `ClientLike::inner`, which its
//! reference hides. No other file of this crate uses that method.

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::OnceLock;

use fred::clients::Client;
use fred::interfaces::ClientLike;
use lock_core::backend::SharedRuntime;
use lock_redis_core::Resolver;

/// Asks the resolver that `client` has at the time of each lookup.
pub(crate) fn of(client: &Client) -> Resolver {
    // The application's runtime may have ended. The resolver may keep tasks on this one.
    let state = AssertUnwindSafe((client.clone(), OnceLock::new()));
    Resolver::new(move |host, port| {
        let (client, runtime) = &*state;
        let runtime = runtime.get_or_init(SharedRuntime::get).as_ref();
        let runtime = runtime.ok_or_else(|| io::Error::other("the system has no thread left"))?;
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
