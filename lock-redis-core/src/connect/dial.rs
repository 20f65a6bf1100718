//! Opening one connection to a server whose host is known.

use std::borrow::Cow;

use futures_util::future::BoxFuture;
use lock_core::backend::kit::boxed;

use crate::connect::addresses::connect_to_any;
use crate::connect::endpoint::Endpoint;
use crate::driver::{ChannelKind, Connection, Subscription};
use crate::errors::failure::Failure;

/// A connection for commands, and the endpoint that was reached.
pub(crate) type Connected = (Box<dyn Connection>, Endpoint);

/// Makes the client library open a connection to one resolved address.
type Open<'a, T> = &'a (dyn Fn(Endpoint) -> BoxFuture<'static, Result<T, Failure>> + Sync);

pub(crate) async fn connect(endpoint: &Endpoint) -> Result<Connected, Failure> {
    let open: Open<'_, _> = &|server| Box::pin(async move { server.client.connect(&server).await });
    boxed(open_verified(endpoint, open)).await
}

pub(crate) async fn subscriber(
    endpoint: &Endpoint,
    channels: ChannelKind,
) -> Result<Subscription, Failure> {
    let open: Open<'_, _> =
        &|server| Box::pin(async move { server.client.subscriber(&server, channels).await });
    let (subscription, _) = boxed(open_verified(endpoint, open)).await?;
    Ok(subscription)
}

/// Like [`open_any`]. If the certificate of an announced server does not include its IP address, it
/// is verified against the host names in the URL. Many deployments have one certificate for all
/// servers.
async fn open_verified<T>(
    endpoint: &Endpoint,
    open: Open<'_, T>,
) -> Result<(T, Endpoint), Failure> {
    let mut names = endpoint.certificate_names.iter();
    let mut server = Cow::Borrowed(endpoint);
    loop {
        let failure = match open_any(&server, open).await {
            Err(failure) if failure.is_name_mismatch() => failure,
            opened => return opened,
        };
        if endpoint.address.host_name().is_some()
            || !endpoint.client.can_verify_other_name(endpoint)
        {
            return Err(failure);
        }
        let name = names.next().ok_or(failure)?;
        server.to_mut().host_name = Some(name.clone());
    }
}

/// Opens a connection to the first address of the server that responds. Falls back to RESP2 if the
/// server rejects RESP3, or closes the connection as some proxies do. Also returns the address and
/// the protocol that were used.
async fn open_any<T>(endpoint: &Endpoint, open: Open<'_, T>) -> Result<(T, Endpoint), Failure> {
    let open_one = move |server: Endpoint| async move {
        match open(server.clone()).await {
            // Retry at the same address, because another DNS lookup may exceed the connect timeout.
            Err(failure) if server.may_fall_back && failure.may_speak_resp2() => {
                let mut server = server.in_resp2();
                server.has_closed_on_hello = !failure.is_server_error();
                let opened = open(server.clone()).await;
                opened.map(|connection| (connection, server))
            }
            opened => opened.map(|connection| (connection, server)),
        }
    };
    #[cfg(feature = "tls")]
    let open_one = move |server: Endpoint| super::certificates::open_with_files(server, open_one);
    let opened = connect_to_any(endpoint, open_one).await.map_err(|failure| {
        if !endpoint.tls && failure.may_need_tls() {
            failure.with_advice(endpoint.scheme_advice())
        } else {
            failure
        }
    });
    if endpoint.credentials.is_some() {
        opened.map_err(Failure::with_new_credentials)
    } else {
        opened
    }
}
