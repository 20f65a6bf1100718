//! Passes the cases of a [`TcpFixture`] to the runner.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::pin::Pin;
use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lock_core::backend::kit::RecordFacts;
use lock_core::{BackendError, ForceRelease, LockBackend, LockKey};

use super::fixture::{Deployed, Served};
use super::profile::Profile;
use super::server::Server;
use super::{TcpFixture, untested};
use crate::cases::child_processes::{ChildContext, set_current_test};
use crate::deployment::Servers;
use crate::gap::Gap;
use crate::runner::erased::Erased;
use crate::runner::table::{self, Function};
use crate::runner::{self, Plan, block_on};

type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Connects to a port, and returns something of that client.
type WithClient<T> = fn(u16) -> Boxed<'static, Result<T, BackendError>>;

/// The items of a [`TcpFixture`] as plain functions, so that the cases are compiled only once.
#[derive(Debug)]
pub struct Store {
    pub(super) resolution: Duration,
    pub(super) command: fn(u16, &Path) -> Command,
    pub(super) connect: WithClient<Arc<dyn LockBackend>>,
    pub(super) hook: fn(Gap, u16, &LockKey) -> Boxed<'_, bool>,
    pub(super) operator: WithClient<Option<Arc<dyn ForceRelease>>>,
    pub(super) record_facts: WithClient<Option<RecordFacts>>,
    contract_violation: WithClient<Option<String>>,
}

impl Store {
    /// The arguments are the functions that need the concrete type of the backend.
    #[must_use]
    pub const fn new<F: TcpFixture>(
        operator: WithClient<Option<Arc<dyn ForceRelease>>>,
        record_facts: WithClient<Option<RecordFacts>>,
        contract_violation: WithClient<Option<String>>,
    ) -> Self {
        Self {
            resolution: F::RESOLUTION,
            command: F::command,
            connect: |port| Box::pin(async move { Ok(Arc::new(F::connect(port).await?) as _) }),
            hook: |hook, port, key| match hook {
                Gap::Evict => Box::pin(F::evict(port, key)),
                Gap::Expire => Box::pin(F::expire(port, key)),
                Gap::Obstruct => Box::pin(F::obstruct(port, key)),
                _ => unreachable!("the kit derives {hook:?}"),
            },
            operator,
            record_facts,
            contract_violation,
        }
    }
}

/// What the tests of one store share.
#[derive(Debug)]
pub struct Suite {
    store: Store,
    /// An error is kept, so that a server that does not work costs only one timeout.
    shared: OnceLock<Result<(Server, Profile), String>>,
}

impl Suite {
    /// Starts nothing yet.
    #[must_use]
    pub const fn new(store: Store) -> Self {
        Self {
            store,
            shared: OnceLock::new(),
        }
    }

    /// Runs the test with this full path, if it applies to the store.
    ///
    /// # Panics
    ///
    /// If the store fails the test.
    pub fn run(&'static self, full_path: &'static str) {
        set_current_test(full_path);
        runner::run(
            &table::row(full_path).case,
            || true,
            || self.plan(full_path),
        );
    }

    fn plan(&'static self, test: &'static str) -> Result<Plan<'static>, String> {
        let row = table::row(test);
        let store = &self.store;
        if let (Some(child), Function::Fixture(function)) = (ChildContext::from_env(), row.function)
        {
            let fixture = Served::in_child_process(store, &child.address());
            return Ok(Plan::new(&row.case, function(Erased::new(fixture, test))));
        }
        let (server, profile) = self.shared();
        if let Some(lack) = untested::lack(profile, &row.case) {
            return Err(format!("it has no {}: {}", lack.what, lack.remedy));
        }
        let port = server.port();
        let mut plan = Plan::new(&row.case, async move {
            match row.function {
                Function::Contract => {
                    let violation = (store.contract_violation)(port).await;
                    if let Some(violation) = violation.expect("a client connects") {
                        panic!("{violation}");
                    }
                }
                Function::Fixture(function) => {
                    let fixture = Served::for_case(store, profile, port, &row.case).await;
                    function(Erased::new(fixture, test)).await;
                }
                Function::Deployment(function) => {
                    function(Servers::new(Deployed::new(store, profile, port))).await;
                }
            }
        });
        plan.is_record_store = profile.is_record_store;
        Ok(plan)
    }

    /// Prints each test, and why it does not apply.
    pub fn print_report(&'static self) {
        let (_, profile) = self.shared();
        println!("| Test | |\n|---|---|");
        for test in untested::cases() {
            match untested::lack(profile, test) {
                None => println!("| `{}` | tested |", test.path()),
                Some(lack) => println!("| `{}` | **skipped**: no {} |", test.path(), lack.what),
            }
        }
    }

    /// What the store lacks for the cases that do not apply to it.
    #[must_use]
    pub fn lacks(&'static self) -> BTreeSet<String> {
        let lacks = untested::cases().filter_map(|case| untested::lack(&self.shared().1, case));
        lacks.map(|lack| lack.what).collect()
    }

    /// Starts the shared server and measures the store, once per process.
    fn shared(&'static self) -> &'static (Server, Profile) {
        let shared = self.shared.get_or_init(|| {
            let mut shared = None;
            let start = async {
                let server = Server::start(&self.store).await;
                let profile = Profile::measure(&self.store, server.port()).await;
                shared = Some((server, profile));
            };
            let start = AssertUnwindSafe(|| block_on(&"the start", false, Box::pin(start)));
            let message = catch_unwind(start).err();
            let message = message.and_then(|payload| payload.downcast::<String>().ok());
            shared.ok_or_else(|| message.map_or("see the first test".to_owned(), |text| *text))
        });
        let shared = shared.as_ref();
        shared.unwrap_or_else(|message| panic!("the store cannot be tested: {message}"))
    }
}
