//! The public types of a client crate: a backend and its builder.
//!
//! They only document and forward to `Backend` and `Builder`, which are plain types. A macro
//! defines them because aliases of one generic type would not keep their reference pages: rustdoc
//! leaves the methods of an alias out of its search, and the examples could not name the type.

mod backend;
mod builder;
mod traits;

/// Defines the backend and the builder of a client crate, with their documentation.
///
/// The calling crate must have the features `cluster` and `tls`. The client must implement
/// `Default`, and with `tls` have a function `with_certificates`.
#[macro_export]
macro_rules! public_types {
    (
        client: $client:ty,
        crate_name: $crate_name:literal,
        backend: $Backend:ident,
        builder: $Builder:ident,
        certificates: $Certificates:ty,
    ) => {
        $crate::public_backend!($crate_name, $Backend, $Builder);
        $crate::public_builder!($client, $crate_name, $Backend, $Builder, $Certificates);
        $crate::public_traits!($Backend);
    };
}
