//! The public API of the released commits 2dd6463, c76189f, df5f7b8, fe7698c, 6c28837, 20176c1,
//! 51a18ad and 3b1317f. The package uses every type, function, method, trait, constant, macro and
//! enum variant with its types, so it fails to compile if a change breaks programs.
//!
//! Additions to the API need no change here. After a release, add what is new.
//!
//! | Module | What it pins |
//! |---|---|
//! | `locks` | lock-core, with its features `blocking`, `calendar`, `mock` and `test-util` |
//! | `implemented` | the traits that other crates implement: which methods have no default |
//! | `facade` | what fencelock exports, and under which feature |
//! | `memory`, `redis`, `fred`, `postgres`, `stores` | the stores |
//! | `connect` | `connect`, `Connector` and `Store` |
//! | `record` | lock-record, with its `kit` |
//! | `features` | the Cargo features of all crates |
//! | `fixture`, `testkit`, `deployment` | lock-testkit |
//! | `macros` | `#[locked]` |
//!
//! `tests/wire` pins the stored formats. `command.txt` pins the command, in a test of lock-cli.
//!
//! To check one feature: `cargo check -p released --no-default-features --features redis`.
#![allow(clippy::type_complexity, reason = "the released signatures")]
#![allow(dead_code, reason = "compiling it is the test")]

/// `functions! { Type { name: fn(..) -> .., } }`: each function exists and has this type.
macro_rules! functions {
    ($($type:ty { $($name:ident: $signature:ty,)* })*) => {
        $($(const _: $signature = <$type>::$name;)*)*
    };
}

/// `constant! { Type { name(argument: Type) -> Type; } }`: the same for each `const fn`.
macro_rules! constant {
    ($($type:ty { $($name:ident($($argument:ident: $input:ty),*) -> $output:ty;)* })*) => {
        $($(const _: () = {
            const fn check($($argument: $input),*) -> $output {
                <$type>::$name($($argument),*)
            }
        };)*)*
    };
}

/// `credentials!(Type)`: the type has the method `with_credentials`.
macro_rules! credentials {
    ($type:ty) => {
        fn credentials<F, R, E>(builder: $type, ask: F) -> $type
        where
            F: Fn() -> R + Send + Sync + 'static,
            R: Future<Output = Result<(String, String), E>> + Send + 'static,
            E: Into<Box<dyn std::error::Error + Send + Sync>>,
        {
            builder.with_credentials(ask)
        }
    };
}

/// `builder!(a_crate: Backend, Builder)`: the builder that connects a store to a URL.
#[allow(unused_macros, reason = "each store is optional")]
macro_rules! builder {
    ($store:ident: $backend:ident, $builder:ident) => {
        same! { fencelock, $store: $builder }
        types! { $store::$builder: Clone; }

        fn builder<U: AsRef<str>>(url: U) {
            type Connected = Result<$backend, $store::lock_core::BackendError>;
            let builder: $store::$builder = $backend::builder(url);
            $crate::spawns::<Connected>(builder.clone().connect());
            $crate::is::<Connected>(builder.connect_lazy());
        }
    };
}

/// `fields! { Type { name: Type, } }`: each field is public and has this type.
macro_rules! fields {
    ($($type:ty { $($name:ident: $field:ty,)* })*) => {
        $(const _: fn($type) = |value| { $($crate::is::<$field>(value.$name);)* };)*
    };
}

/// `types! { Type: Trait, Trait; }`: each type implements these traits, and `Debug`, `Send`, `Sync`
/// and `Unpin`.
macro_rules! types {
    ($($type:ty: $($trait:path),*;)*) => {
        $(const _: () = {
            const fn check<T: std::fmt::Debug + Send + Sync + Unpin $(+ $trait)*>() {}
            check::<$type>();
        };)*
    };
}

/// `same! { one_crate, another: Type, Type }`: both crates export each type, and it is the same.
macro_rules! same {
    ($one:ident, $other:ident: $($type:ident $(<$lifetime:lifetime>)?),* $(,)?) => {
        $(
            const _: fn($one::$type $(<$lifetime>)?) -> $other::$type $(<$lifetime>)? =
                |same| same;
        )*
    };
}

/// What lock-redis and lock-fred have in common.
#[cfg(any(feature = "fred", feature = "redis"))]
macro_rules! redis_store {
    ($store:ident, $backend:ident, $builder:ident) => {
        types! {
            $backend: Clone, $store::lock_core::ForceRelease, $store::lock_core::LockBackend;
            $builder: Clone;
        }

        const _: [std::time::Duration; 2] = [
            $store::DEFAULT_CONNECT_TIMEOUT,
            $store::DEFAULT_RESPONSE_TIMEOUT,
        ];
        const _: usize = $store::DEFAULT_SUBSCRIPTIONS_AT_MOST;
        const _: fn($backend) -> $backend = $backend::without_wakeups;
        const _: fn($backend) -> $backend = $backend::without_server_clock;
        const _: fn($backend, std::time::Duration) -> $backend = $backend::with_counter_lifetime;
        const _: fn($builder) -> Result<$backend, $store::lock_core::BackendError> =
            $builder::connect_lazy;

        credentials!($builder);

        fn builder<U: AsRef<str>>(url: U) -> $builder {
            $backend::builder(url)
        }

        fn behind_sentinel<S, U, P>(sentinels: S, primary: P) -> $builder
        where
            S: IntoIterator<Item = U>,
            U: Into<String>,
            P: Into<String>,
        {
            $backend::sentinel(sentinels, primary)
        }

        const fn settings(builder: $builder, time: std::time::Duration) -> $builder {
            builder
                .with_connect_timeout(time)
                .with_response_timeout(time)
                .with_subscriptions_at_most(1_usize)
                .with_replicas(1_u16)
                .with_survives_restart(true)
                .with_native_commands()
        }

        fn connect<U: AsRef<str> + Send>(url: U, builder: $builder, backend: &$backend) {
            use $store::lock_core::BackendError;
            $crate::sends::<Result<$backend, BackendError>>($backend::connect(url));
            $crate::sends::<Result<$backend, BackendError>>(builder.connect());
            $crate::sends::<Result<Option<bool>, BackendError>>(backend.may_evict());
        }

        /// Where other libraries keep their locks.
        const _: () = {
            assert!(matches!(
                $store::prefix::DISTKIT.as_bytes(),
                b"distkit-locks:"
            ));
            assert!(matches!(
                $store::prefix::DISTRIBUTED_LOCK.as_bytes(),
                b"distributed-lock:"
            ));
            assert!(matches!($store::prefix::POTTERY.as_bytes(), b"redlock:"));
            assert!(matches!(
                $store::prefix::PYTHON_REDIS_LOCK.as_bytes(),
                b"lock:"
            ));
            assert!(matches!(
                $store::prefix::RED_LOCK_NET.as_bytes(),
                b"redlock:"
            ));
            assert!(matches!(
                $store::prefix::RUEIDISLOCK.as_bytes(),
                b"rueidislock:0:"
            ));
        };
        const _: fn(&str) -> String = $store::prefix::shed_lock;
    };
}

mod connect;
#[cfg(test)]
mod deployment;
mod facade;
#[cfg(test)]
mod features;
#[cfg(test)]
mod fixture;
#[cfg(feature = "fred")]
mod fred;
mod implemented;
mod locks;
#[cfg(feature = "macros")]
mod macros;
#[cfg(feature = "memory")]
mod memory;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(test)]
mod record;
#[cfg(feature = "redis")]
mod redis;
mod stores;
#[cfg(test)]
mod testkit;

/// The value has this type.
fn is<T>(_: T) {}

/// The future has this output.
fn returns<T>(_: impl Future<Output = T>) {}

/// The same, and it may move to another thread.
fn sends<T>(_: impl Future<Output = T> + Send) {}

/// The same, and it borrows nothing.
fn spawns<T>(_: impl Future<Output = T> + Send + 'static) {}
