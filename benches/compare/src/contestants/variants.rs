//! A contestant with other settings, or with another way to release.

use std::time::Duration;

use crate::client::{Client, Target};

/// Another library on Redis with `TCP_NODELAY`, which fencelock sets by itself. With `MS` above
/// zero, its retry delay is also that many milliseconds.
#[derive(Clone)]
pub(crate) struct Tuned<C, const MS: u64 = 0>(C);

impl<C: Client, const MS: u64> Client for Tuned<C, MS> {
    type Held = C::Held;

    const SENDS: &[&str] = C::SENDS;

    fn name() -> String {
        match MS {
            0 => format!("{}, TCP_NODELAY", C::name()),
            _ => format!("{}, {MS} ms", C::name()),
        }
    }

    async fn connect(target: &Target) -> Self {
        let target = Target {
            retry_delay: (MS > 0).then_some(Duration::from_millis(MS)),
            has_nodelay: true,
            ..target.clone()
        };
        Self(C::connect(&target).await)
    }

    async fn take(&self, key: &str) -> C::Held {
        self.0.take(key).await
    }

    async fn take_shared(&self, key: &str) -> C::Held {
        self.0.take_shared(key).await
    }

    async fn give_back(&self, held: C::Held) {
        self.0.give_back(held).await;
    }
}

/// Drops the guard. Only for libraries that then release the lock in the background.
#[derive(Clone)]
pub(crate) struct Dropped<C>(C);

impl<C: Client> Client for Dropped<C> {
    type Held = C::Held;

    fn name() -> String {
        format!("{}, dropped guard", C::name())
    }

    async fn connect(target: &Target) -> Self {
        Self(C::connect(target).await)
    }

    async fn take(&self, key: &str) -> C::Held {
        self.0.take(key).await
    }

    async fn give_back(&self, held: C::Held) {
        drop(held);
    }
}
