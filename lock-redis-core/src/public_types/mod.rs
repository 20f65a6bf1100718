//! The public types of a client crate: a backend and its builder.

mod backend;
mod builder;
mod traits;

/// Defines the backend and the builder of a client crate, with their documentation.
///
/// The calling crate must have the features `cluster` and `tls`. With `tls`, the client's settings
/// must have a field `certificates`.
#[macro_export]
macro_rules! public_types {
    (
        client: $client:ty,
        crate_name: $crate_name:literal,
        backend: $Backend:ident,
        builder: $Builder:ident,
        certificates: $Certificates:ty,
    ) => {
        $crate::public_backend!($client, $crate_name, $Backend, $Builder);
        $crate::public_builder!($client, $crate_name, $Backend, $Builder, $Certificates);
        $crate::public_traits!($Backend);
    };
}
