//! The backends that are made of others, and the runtime for their connections.

use std::io;
use std::sync::Arc;

use lock_core::backend::SharedRuntime;
use lock_core::{
    AcquireRequest, Attempt, BackendError, BlockingBackend, Capabilities, Holder, LockBackend,
    LockError, LockKey, Owner, Ownership, Quorum, RenewRequest, Threaded,
};
use tokio::runtime::Handle;

use crate::implemented::Outside;
use crate::is;

types! {
    Quorum: LockBackend;
    SharedRuntime: Clone;
    Threaded<Outside>: Clone, LockBackend;
}

const _: fn() -> Option<SharedRuntime> = SharedRuntime::get;

const fn handle(runtime: &SharedRuntime) -> &Handle {
    runtime.handle()
}

fn quorum(stores: impl IntoIterator<Item = Arc<dyn LockBackend>>) -> Result<Quorum, LockError> {
    Quorum::new(stores)
}

fn threaded<B: BlockingBackend>(backend: B, threads: usize) -> io::Result<Threaded<B>> {
    Threaded::new(backend, threads)
}

fn blocking(store: &dyn BlockingBackend, request: AcquireRequest<'_>, all: &[RenewRequest<'_>]) {
    let (key, owner): (&LockKey, &Owner) = (request.key, request.owner);
    is::<Result<Attempt, BackendError>>(store.try_acquire(request));
    is::<Vec<Result<Ownership, BackendError>>>(store.renew(all));
    is::<Result<Ownership, BackendError>>(store.release(key, owner));
    is::<Result<Option<Holder>, BackendError>>(store.inspect(key));
    is::<Capabilities>(store.capabilities());
}
