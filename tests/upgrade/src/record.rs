//! lock-record. The `RecordStore` has each method that has no default, and no other.

use std::sync::Arc;
use std::time::Duration;

use lock_core::force::{Finding, ForceCondition, ForceOutcome, LockDetails};
use lock_record::lock_core::{
    AcquireRequest, Attempt, BackendError, Capabilities, FencingRange, ForceRelease, Forced,
    Holder, LockBackend, LockKey, Owner, Ownership, Place, RenewRequest, Wakeups,
};
use lock_record::rules::{Entry, LockState, Now, Remaining, Step, Waiter, stranger};
use lock_record::{
    CheckError, Draft, ForeignWrite, RecordBackend, RecordStore, Stamp, Stored, WriteOutcome,
};

use crate::{is, returns, sends};

#[derive(Debug)]
struct Table;

/// It implements only the traits that a version needs.
struct Version;

type Answer<T> = Result<T, BackendError>;
type Backend = RecordBackend<Table>;
type State = LockState<u8>;

#[async_trait::async_trait]
impl RecordStore for Table {
    type Version = Version;

    async fn read(&self, _: &LockKey) -> Answer<Option<Stored<Version>>> {
        Ok(None)
    }

    async fn write(
        &self,
        _: &LockKey,
        _: Option<&Version>,
        _: Draft<'_>,
    ) -> Answer<Option<Version>> {
        Ok(None)
    }
}

types! {
    Backend: ForceRelease, LockBackend;
    CheckError: Clone, std::error::Error, From<BackendError>;
    Draft<'_>: Copy;
    Entry<u8>: Clone, Eq;
    ForeignWrite: Clone, Eq;
    Now: Copy;
    Remaining: Copy, Eq;
    Stamp: Copy, Eq;
    State: Clone, Default, Eq;
    Step<u8>: Clone, Eq;
    Stored<u8>: Clone;
    Waiter: Clone, Eq;
    WriteOutcome<u8>: Copy, Eq;
}

fields! {
    Draft<'_> { text: &str, holder: Option<&Holder>, }
    Entry<u8> {
        owner: Owner, at_most: u32, remaining: Remaining, granted: Duration, is_set: bool,
        notes: u8,
    }
    State { tokens: Option<FencingRange>, entries: Vec<Entry<u8>>, waiters: Vec<Waiter>, }
    Step<u8> { answer: u8, is_changed: bool, is_release: bool, wake: Vec<Place>, }
    Stored<u8> {
        text: Option<String>, version: u8, written: Option<Stamp>, foreign: Option<ForeignWrite>,
    }
}

const _: fn(&str) -> Owner = stranger;
const _: fn() -> Answer<u64> = lock_record::random_version;
const _: (usize, Duration) = (lock_record::REQUESTS_AT_ONCE, lock_record::REQUEST_LIMIT);
const _: fn(&LockKey) -> String = lock_record::hashed_name;
const _: [WriteOutcome<u8>; 3] = [
    WriteOutcome::Applied(1),
    WriteOutcome::Rejected,
    WriteOutcome::InDoubt,
];

functions! {
    Backend { new: fn(Table) -> Backend, }
    Draft<'static> { lasts: fn(&Draft<'static>) -> Duration, }
    State {
        new: fn(Option<FencingRange>, Vec<Entry<u8>>, Vec<Waiter>) -> State,
        holder: fn(&State) -> Option<Holder>,
        details: fn(&State, Duration) -> LockDetails,
        renew: fn(&mut State, &RenewRequest<'_>) -> Step<Ownership>,
        release: fn(&mut State, &Owner) -> Step<Ownership>,
        force: fn(&mut State, Now) -> Answer<Step<Option<Forced>>>,
        force_if: fn(&mut State, &ForceCondition, Now) -> Answer<Step<ForceOutcome>>,
        leave: fn(&mut State, &[Place]) -> Step<()>,
    }
    Step<u8> { changed: fn(u8) -> Step<u8>, }
    Stored<u8> { with_foreign: fn(Stored<u8>, Option<ForeignWrite>) -> Stored<u8>, }
    Table {
        wakeups: fn(&Table) -> Option<Arc<dyn Wakeups>>,
        capabilities: fn(&Table) -> Capabilities,
        address: fn(&Table) -> Option<String>,
        is_reserved: fn(&Table, &Version) -> bool,
    }
    WriteOutcome<Version> { into_version: fn(WriteOutcome<Version>) -> Option<Version>, }
}

constant! {
    Backend {
        with_margin(it: Backend, margin: Duration) -> Backend;
        without_stamps(it: Backend) -> Backend;
        store(it: &Backend) -> &Table;
        store_mut(it: &mut Backend) -> &mut Table;
    }
    CheckError { usual_cause(error: &CheckError) -> &'static str; }
    Entry<u8> {
        new(owner: Owner, at_most: u32, left: Remaining, granted: Duration, notes: u8) -> Entry<u8>;
    }
    Now { at(wall: Duration) -> Now; }
    Remaining { exactly(time: Duration) -> Remaining; }
    Step<u8> { unchanged(answer: u8) -> Step<u8>; }
    Stored<u8> { new(text: Option<String>, version: u8, written: Option<Stamp>) -> Stored<u8>; }
}

const fn draft<'a>(text: &'a str, holder: Option<&'a Holder>) -> Draft<'a> {
    Draft::new(text, holder)
}

/// These structs are exhaustive.
fn literals(ttl: Duration, holder: Option<String>, id: String, place: Place, at_most: u32) {
    is(ForeignWrite { holder, ttl, id });
    is(Now {
        wall: ttl,
        token_floor: ttl,
    });
    is(Remaining {
        least: ttl,
        most: ttl,
    });
    is(Stamp {
        since_epoch: ttl,
        resolution: ttl,
    });
    is(Waiter {
        place,
        at_most,
        remaining: ttl,
    });
}

fn errors(error: BackendError) {
    use CheckError::*;
    is([Store(error), LosesWrite, CreatesTwice, IgnoresVersion]);
    is([SwapsMissing, NotAtomic, WrongStamp, FastClock]);
    is([CreatesNotAtomically, MixesKeys("how"), CutsRecords]);
    is([ExpiresRecords, LaggingClock]);
}

fn futures(backend: Backend, key: &LockKey, now: impl Fn() -> Duration + Send + Sync + 'static) {
    sends::<Answer<Option<Stamp>>>(Table.now());
    sends::<Answer<Vec<Stored<Version>>>>(Table.list(key.prefix()));
    sends::<Vec<Finding>>(Table.diagnose(key));
    sends::<Answer<()>>(backend.sample_clock());
    sends::<Result<(), CheckError>>(backend.check(key.prefix()));
    sends::<Result<(), CheckError>>(backend.check_extended(key.prefix()));
    sends::<Result<(), CheckError>>(backend.check_contract(key.prefix()));
    is::<Backend>(backend.with_wall_clock(now));
}

fn write_with_outcome(key: &LockKey, expected: Option<&Version>, draft: Draft<'_>) {
    sends::<Answer<WriteOutcome<Version>>>(Table.write_with_outcome(key, expected, draft));
}

fn attempt<N: Default>(
    state: &mut LockState<N>,
    request: &AcquireRequest<'_>,
    now: Now,
    place: impl FnOnce() -> Option<Place>,
) -> Answer<Step<Attempt>> {
    state.attempt(request, now, place)
}

fn renew<'a, F: Future<Output = Answer<Ownership>>>(
    all: &'a [RenewRequest<'a>],
    one: impl Fn(&'a RenewRequest<'a>) -> F,
) {
    returns::<Vec<Answer<Ownership>>>(lock_record::renew_each(all, one));
}

/// The helpers for a store's client. The `ChangeFeed` has each item that has no default.
mod clients {
    use lock_core::Wakeups;
    use lock_core::backend::SharedRuntime;
    use lock_record::{ChangeFeed, DetachedRequests, FeedWakeups};

    use super::Answer;
    use crate::sends;

    #[derive(Debug)]
    struct Feed;

    /// It is not `Sync`, which a stream does not need.
    struct Stream(std::cell::Cell<u8>);

    impl ChangeFeed for Feed {
        type Stream = Stream;

        async fn open(&self) -> Answer<Stream> {
            Ok(Stream(0.into()))
        }

        async fn next(&self, _: &mut Stream) -> Answer<Option<String>> {
            Ok(None)
        }
    }

    types! {
        DetachedRequests: Default;
        FeedWakeups<Feed>: Wakeups;
    }

    fn feed<F: ChangeFeed>(feed: F, stream: &mut F::Stream, on: SharedRuntime) -> FeedWakeups<F> {
        sends::<Answer<F::Stream>>(feed.open());
        sends::<Answer<Option<String>>>(feed.next(stream));
        FeedWakeups::new(feed, on)
    }

    fn detach<T: Send + 'static>(
        requests: &DetachedRequests,
        request: impl Future<Output = T> + Send + 'static,
    ) {
        sends::<Answer<Option<T>>>(requests.run(request));
    }
}

/// The published stores use the kit, and accept each later version of lock-record.
mod kit {
    use std::sync::Arc;
    use std::time::Duration;

    use lock_core::backend::SharedRuntime;
    use lock_core::backend::kit::{Connect, Open, Reconnecting};
    use lock_core::{BackendError, ForceRelease, LockBackend, LockKey};
    use lock_record::kit::{self, Url};

    use super::{Answer, Backend};
    use crate::returns;

    #[derive(Debug)]
    struct Wrapper(Arc<Backend>);

    lock_record::forward_backend!(Wrapper);

    types! {
        Url: Clone;
        Wrapper: ForceRelease, LockBackend;
    }

    fields! { Url { scheme: String, name: String, path: String, margin: Option<Duration>, } }

    functions! {
        Url {
            parse: fn(&str, &[&str]) -> Answer<Url>,
            option: for<'a> fn(&'a Url, &str) -> Option<&'a str>,
        }
    }

    const _: (usize, Duration) = (kit::REQUESTS_AT_ONCE, kit::REQUEST_LIMIT);
    const _: fn(&LockKey) -> String = kit::hashed_name;
    const _: fn(&str) -> bool = kit::is_hashed_name;
    const _: fn(&'static str) -> BackendError = kit::invalid_url;

    fn check_file_size(path: impl AsRef<std::path::Path>) -> std::io::Result<()> {
        kit::check_file_size(path)
    }

    fn send_over<C: Connect, T: Send + 'static, R>(
        pool: &Reconnecting<C>,
        runtime: &SharedRuntime,
        [one, other]: [impl FnOnce(Arc<Open<C::Connection>>) -> R; 2],
    ) where
        R: Future<Output = Answer<T>> + Send + 'static,
    {
        returns::<Answer<T>>(kit::send_over(pool, runtime, one));
        returns::<Answer<T>>(lock_record::send_over(pool, runtime, other));
    }
}

fn filtered_feed<F: lock_record::ChangeFeed>(feed: &F, keys: Vec<String>) -> bool {
    crate::sends::<Result<F::Stream, lock_core::BackendError>>(feed.open_for(keys));
    F::FILTERS
}
