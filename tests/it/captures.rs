//! Each call that takes a closure compiles in a spawned task and in an axum handler, with the state
//! that a service captures. `repeat` is the known exception.
#![allow(clippy::disallowed_methods, reason = "services call `tokio::spawn`")]

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use async_trait::async_trait;
use axum::{extract::State, routing::get};
use fencelock::{Connector, Lock, LockProvider, Locks, Per, locked, with_lock};
use tokio::sync::{Mutex, MutexGuard};

type BoxError = Box<dyn Error + Send + Sync>;

#[async_trait]
trait Job: Send + Sync {
    async fn run(&self, name: &str) -> io::Result<()>;
}

#[derive(Default)]
struct App(AtomicU32);

#[async_trait]
impl Job for App {
    async fn run(&self, _: &str) -> io::Result<()> {
        self.0.fetch_add(1, Relaxed);
        Ok(())
    }
}

/// Lends a connection that borrows from it, as the pools of databases do.
#[derive(Clone)]
struct Pool(Arc<Mutex<Arc<dyn Job>>>);

impl Pool {
    async fn get(&self) -> MutexGuard<'_, Arc<dyn Job>> {
        self.0.lock().await
    }
}

#[derive(Clone)]
struct Service {
    locks: Locks,
    state: (Arc<App>, Arc<dyn Job>, Pool, &'static str),
}

/// Calls `$call` with a body that uses all kinds of state, and its guard across an await point.
macro_rules! call {
    ($state:expr, $Error:ty, [$($call:tt)+]($($name:literal)?) $($move:ident)?, $($await:ident)?) => {{
        let (app, job, pool, name) = $state;
        let _ = $($call)+($($name,)? async $($move)? |guard| {
            app.run(name).await?;
            job.run(&format!("{guard:?}")).await?;
            pool.get().await.run(name).await?;
            Ok::<_, $Error>(())
        })$(.$await)?;
    }};
}

/// With moved values, with borrowed values, and with references to the fields of `self`.
macro_rules! in_each_way {
    ($service:expr, $($call:tt $name:tt)+) => {$(
        call!($service.state.clone(), BoxError, $call $name move, await);
        call!($service.state.clone(), anyhow::Error, $call $name, await);
        call!(&$service.state, io::Error, $call $name move, await);
    )+};
}

impl Service {
    fn new() -> Self {
        let app = Arc::new(App::default());
        let job: Arc<dyn Job> = Arc::clone(&app) as _;
        let pool = Pool(Arc::new(Mutex::new(Arc::clone(&job))));
        Self {
            locks: Locks::new(crate::store()),
            state: (app, job, pool, "report"),
        }
    }

    fn runs(&self) -> u32 {
        self.state.0.0.load(Relaxed) / 3
    }

    #[locked("k", locks = self.locks)]
    async fn attribute(&self, job: &dyn Job, name: &'static str) -> Result<(), BoxError> {
        Ok(job.run(name).await?)
    }

    async fn generic_calls(&self, provider: &impl LockProvider, lock: impl Lock) {
        use fencelock::{LockExt, LockProviderExt};

        let erased: Arc<dyn LockProvider> = Arc::new(self.locks.clone());
        in_each_way!(
            self,
            [provider.run]("k")[provider.try_with]("k")[provider.lock("k").with]()[lock.try_run]()
                [erased.with]("k")
        );
    }

    async fn all_calls(&self) {
        let locks = &self.locks;
        let (lock, set) = (locks.lock("k"), locks.all(["a", "b"]));
        let job = || locks.lock(("job", self.runs())).once_per(Per::Day);
        in_each_way!(
            self,
            [locks.with]("k")[locks.try_with]("k")[locks.run]("k")[locks.try_run]("k")[lock.with]()
                [lock.try_with]()[lock.run]()[lock.try_run]()[set.with]()[set.try_with](
            )[set.run]()[set.try_run]()[job().with]()[job().try_with]()[job().run]()[job().try_run](
            )[locks.election("k").run]()[with_lock]("k")
        );
        let provider: Arc<dyn LockProvider> = Arc::new(locks.clone());
        let borrowed: &dyn Lock = &lock;
        in_each_way!(
            self,
            [provider.lock(("k", 7)).run]()[provider.lock("k").with]()[borrowed.try_run]()
                [borrowed.try_with]()
        );
        in_each_way!(self, [provider.try_run]("k")[provider.with]("k"));
        self.generic_calls(locks, lock.clone()).await;
        self.generic_calls(&provider, provider.lock("k")).await;
        let guard = lock.acquire().await.unwrap();
        call!(self.state.clone(), BoxError, [guard.spawn]() move, await);
        self.attribute(&*self.state.1, "name").await.unwrap();
        let (_, vault, _, user) = self.state.clone();
        let connector = Connector::new("memory://").with_credentials(move || {
            let vault = Arc::clone(&vault);
            async move {
                vault
                    .run(user)
                    .await
                    .map(|()| (user.to_owned(), String::new()))
            }
        });
        let _ = connector.connect().await;
    }
}

/// The compiler is the test. It generates no code for an unused function, which saves much time.
#[expect(dead_code, reason = "it only has to compile")]
fn each_call_compiles_in_a_task_and_in_a_handler(service: Service) {
    let _: axum::routing::MethodRouter<Service> =
        get(async |State(service): State<Service>| service.all_calls().await);
    tokio::spawn(async move { service.all_calls().await });
}

/// Here the compiler must prove `Send` without knowing the provider.
#[expect(dead_code, reason = "it only has to compile")]
fn generic_code_can_spawn<P: LockProvider + 'static>(service: Service, provider: Arc<P>) {
    let _: axum::routing::MethodRouter<Arc<P>> = get(async |State(provider): State<Arc<P>>| {
        use fencelock::LockProviderExt;
        let _ = provider.run("k", async |guard| guard.lost().await).await;
    });
    let lock = service.locks.lock("k");
    tokio::spawn(async move { service.generic_calls(&*provider, lock).await });
}

#[tokio::test(start_paused = true)]
async fn a_job_takes_the_state_and_the_errors_of_a_service() {
    let service = Service::new();
    let task = tokio::spawn(async move {
        let job = |name: &str| service.locks.lock(name).once_per(Per::Month);
        call!(service.state.clone(), io::Error, [job("a").spawn]() move,);
        call!(service.state.clone(), anyhow::Error, [job("b").spawn]() move,);
        call!(service.state.clone(), BoxError, [job("c").spawn]() move,);
        call!(service.state.clone(), Box<dyn Error>, [job("d").spawn]() move,);
        tokio::time::sleep(Duration::from_secs(1)).await;
        service.runs()
    });
    assert_eq!(task.await.unwrap(), 4);
}
