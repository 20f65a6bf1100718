//! The memory of a held key. Everything runs on one thread, because only its allocations count.

use std::sync::Arc;

use allocation_counter::{AllocationInfo, measure};
use tokio::runtime::{Builder, Runtime};

use crate::client::{Client, Workload};
use crate::rotation::{Environment, Run, Sample};

/// The client's memory for each of `count` held keys.
pub(crate) struct BytesHeld<'a> {
    pub(crate) environment: &'a Environment,
    pub(crate) count: usize,
    pub(crate) runs: Vec<Run<'a>>,
}

impl Workload for BytesHeld<'_> {
    fn add<C: Client>(&mut self) {
        if !self.environment.admits(&C::name()) {
            return;
        }
        let runtime = one_thread();
        let client = runtime.block_on(C::connect(&self.environment.target()));
        let keys: Arc<[String]> = (0..self.count)
            .map(|number| format!("compare:{number:07}"))
            .collect();
        let repetition = move || {
            let mut held = Vec::with_capacity(keys.len());
            let taking = async {
                for key in keys.iter() {
                    held.push(client.take(key).await);
                }
            };
            let counted = counted(&runtime, taking);
            runtime.block_on(async {
                for one in held {
                    client.give_back(one).await;
                }
            });
            let handles = size_of::<C::Held>() as f64;
            let mut sample = Sample::new();
            sample.set(
                "bytes a held key",
                counted.bytes_current as f64 / keys.len() as f64 + handles,
            );
            sample
        };
        self.runs.push(Run::new(C::name(), repetition));
    }
}

fn one_thread() -> Runtime {
    Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime")
}

fn counted(runtime: &Runtime, work: impl Future<Output = ()>) -> AllocationInfo {
    measure(|| runtime.block_on(work))
}
