//! The closure calls `run`, `try_run`, `with` and `try_with`: their one implementation, and the
//! methods of the types that refer to `DistributedLock` for the details.

/// Runs `$body` under `$guard`, gives up the lock or keeps it for `$period`, and evaluates to the
/// body's output. Returns from the calling function if the lock is lost, or if a stop refuses the
/// body.
///
/// This is a macro because another `async fn` would store the closure a second time, and would make
/// the types of nested calls deeper.
macro_rules! run_body {
    ($guard:ident, $body:ident, $has_failed:expr, $period:expr) => {{
        $guard.begin_work()?;
        let output = $guard
            .run_until_lost(std::pin::pin!($body(&$guard)))
            .await?;
        let failed = $has_failed(&output);
        $guard.finish(failed, $period).await?;
        output
    }};
}
pub(super) use run_body;

/// The body of `run` counts as successful whatever it returns.
pub(super) fn never_fails<T>(_output: &T) -> bool {
    false
}

/// Generates the four calls, with the parameters in parentheses before the body.
///
/// `$lock` has the methods `acquire` and `try_acquire`, which return a `$Guard`. In the examples,
/// `$set_up` creates the variable `$receiver` from the `Locks` called `locks`.
macro_rules! closure_calls {
    (
        $vis:vis fn(&$this:ident $(, $name:ident: $Name:ty)?) -> $Guard:ident { $lock:expr }
        example($receiver:ident, $set_up:literal)
    ) => {
        /// Acquires the lock, runs `body` with its guard, and releases the lock. If the lock is
        /// lost, the body is dropped at its current await point.
        ///
        /// # Errors
        ///
        /// See [`DistributedLock::run`](crate::DistributedLock::run).
        ///
        /// # Cancel safety
        ///
        /// See [`DistributedLock::with`](crate::DistributedLock::with).
        ///
        #[doc = $crate::api::calls::example!(
            $set_up,
            "let sum = ", stringify!($receiver), ".run(", $(stringify!($name), ", ",)?
            "async |_guard| 1 + 1).await?;\n",
            "assert_eq!(sum, 2);"
        )]
        $vis async fn run<T, F>(
            &$this,
            $($name: $Name,)?
            body: F,
        ) -> Result<T, $crate::LockError>
        where
            F: AsyncFnOnce(&$Guard) -> T,
        {
            let lock = $lock;
            let guard = lock.acquire().await?;
            Ok($crate::api::calls::run_body!(guard, body, $crate::api::calls::never_fails, None))
        }

        /// Like [`run`](#method.run), but makes one attempt to take the lock, and does not wait.
        ///
        /// # Errors
        ///
        /// See [`DistributedLock::try_run`](crate::DistributedLock::try_run).
        ///
        /// # Cancel safety
        ///
        /// See [`DistributedLock::with`](crate::DistributedLock::with).
        ///
        #[doc = $crate::api::calls::example!(
            $set_up,
            "match ", stringify!($receiver), ".try_run(", $(stringify!($name), ", ",)?
            "async |_guard| println!(\"cleaning up\")).await {\n",
            "    Err(error) if error.is_busy() => println!(\"another process cleans up\"),\n",
            "    result => result?,\n",
            "}"
        )]
        $vis async fn try_run<T, F>(
            &$this,
            $($name: $Name,)?
            body: F,
        ) -> Result<T, $crate::LockError>
        where
            F: AsyncFnOnce(&$Guard) -> T,
        {
            let lock = $lock;
            let guard = lock.try_acquire().await?;
            Ok($crate::api::calls::run_body!(guard, body, $crate::api::calls::never_fails, None))
        }

        /// Like [`run`](#method.run), for a body that returns a `Result`. The errors of the lock
        /// and of the body have one type. For an error type without `From<LockError>`, such as
        /// `sqlx::Error`, use `run`.
        ///
        /// # Errors
        ///
        /// See [`DistributedLock::with`](crate::DistributedLock::with).
        ///
        /// # Cancel safety
        ///
        /// See [`DistributedLock::with`](crate::DistributedLock::with).
        ///
        #[doc = $crate::api::calls::example!(
            $set_up,
            "# async fn import() -> std::io::Result<u64> { Ok(7) }\n",
            "let rows = ", stringify!($receiver), ".with(", $(stringify!($name), ", ",)?
            "async |_guard| import().await).await?;"
        )]
        $vis async fn with<T, E, F>(
            &$this,
            $($name: $Name,)?
            body: F,
        ) -> Result<T, E>
        where
            E: From<$crate::LockError>,
            F: AsyncFnOnce(&$Guard) -> Result<T, E>,
        {
            let lock = $lock;
            let guard = lock.acquire().await?;
            $crate::api::calls::run_body!(guard, body, Result::is_err, None)
        }

        /// Like [`with`](#method.with), but makes one attempt to take the lock, and does not wait.
        ///
        /// # Errors
        ///
        /// See [`DistributedLock::try_with`](crate::DistributedLock::try_with).
        ///
        /// # Cancel safety
        ///
        /// See [`DistributedLock::with`](crate::DistributedLock::with).
        ///
        #[doc = $crate::api::calls::example!(
            $set_up,
            "# async fn import() -> std::io::Result<u64> { Ok(7) }\n",
            "let rows = ", stringify!($receiver), ".try_with(", $(stringify!($name), ", ",)?
            "async |_guard| import().await).await?;"
        )]
        $vis async fn try_with<T, E, F>(
            &$this,
            $($name: $Name,)?
            body: F,
        ) -> Result<T, E>
        where
            E: From<$crate::LockError>,
            F: AsyncFnOnce(&$Guard) -> Result<T, E>,
        {
            let lock = $lock;
            let guard = lock.try_acquire().await?;
            $crate::api::calls::run_body!(guard, body, Result::is_err, None)
        }
    };
}
pub(super) use closure_calls;

/// The Markdown of an example that runs `$set_up`, which is hidden, and then `$code`.
macro_rules! example {
    ($set_up:literal, $($code:expr),+) => {
        concat!(
            "```\n",
            "# use lock_core::*;\n",
            "# #[fixtures::example(memory)]\n",
            "# async fn main(locks: Locks) -> Result<(), Box<dyn std::error::Error>> {\n",
            "# let name = \"report\";\n",
            "# ", $set_up, "\n",
            $($code,)+
            "\n# Ok(()) }\n```"
        )
    };
}
pub(super) use example;
