//! A success is recorded although the program ends just after it.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

use super::*;

fn job(locks: &Locks, name: &str) -> OncePer {
    let month = Period::at(Per::Month, SystemTime::UNIX_EPOCH, "UTC").unwrap();
    locks.lock(name).once_in(month)
}

/// Drops the call so many `polls` after its body has succeeded. Returns whether it has ended.
async fn succeed(job: OncePer, mut polls: u32) -> bool {
    let has_succeeded = Cell::new(false);
    let mut call = Box::pin(job.with(async |_| Ok::<_, LockError>(has_succeeded.replace(true))));
    poll_fn(|context| match call.as_mut().poll(context) {
        Poll::Ready(ran) => Poll::Ready(ran.unwrap().is_some()),
        Poll::Pending if has_succeeded.get() && polls == 0 => Poll::Ready(false),
        Poll::Pending => {
            polls -= u32::from(has_succeeded.get());
            Poll::Pending
        }
    })
    .await
}

/// Ends a process at each poll after the success: with a shutdown, and with the end of `main`.
fn assert_recorded_at_each_poll(process: impl Fn() -> Locks) {
    let observer = Runtime::new().unwrap();
    for (shuts_down, has_threads) in [(true, false), (false, false), (false, true)] {
        let has_ended = |polls| {
            let name = format!("job-{shuts_down}-{has_threads}-{polls}");
            let mut main = if has_threads {
                Builder::new_multi_thread()
            } else {
                Builder::new_current_thread()
            };
            let has_ended = main.enable_all().build().unwrap().block_on(async {
                let locks = process();
                let has_ended = succeed(job(&locks, &name), polls).await;
                assert!(!shuts_down || locks.shutdown().await, "{name}");
                has_ended
            });
            observer.block_on(async {
                assert_eq!(
                    process().lock(&name).status().await.unwrap(),
                    None,
                    "{name}"
                );
                assert!(!runs(job(&process(), &name)).await, "{name}");
            });
            has_ended
        };
        assert!((0..100).any(has_ended));
    }
}

#[test]
fn a_success_is_recorded_at_each_poll_in_memory() {
    let store = crate::store();
    assert_recorded_at_each_poll(|| Locks::new(store.client()));
}

#[test]
#[cfg(all(feature = "files", feature = "redis", unix))]
fn a_success_is_recorded_at_each_poll_on_redis_and_on_files() {
    use lock_testkit::server::{Directory, RedisServer};

    let (server, directory) = (RedisServer::start(), Directory::new());
    for url in [
        server.url(),
        format!("file://{}/locks", directory.path().display()),
    ] {
        assert_recorded_at_each_poll(|| {
            fencelock::Connector::new(&url)
                .connect_lazy()
                .unwrap()
                .locks()
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_statement_of_a_job_may_start_the_shutdown() {
    let (store, (finished, is_finished)) = (crate::store(), oneshot::channel());
    let (locks, (begun, has_begun)) = (Locks::new(store.client()), std::sync::mpsc::channel());
    let first = job(&locks, "job");
    let call = tokio::runtime::Handle::current().spawn(async move {
        first
            .run(async move |_| {
                finished.send(()).unwrap();
                has_begun.recv()
            })
            .await
    });
    is_finished.await.unwrap();
    let (is_done, ()) = tokio::join!(biased; locks.shutdown(), async { begun.send(()).unwrap() });
    assert!(is_done && call.await.unwrap().unwrap().is_some());
    assert!(!runs(job(&Locks::new(store), "job")).await);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_keeps_the_lock_until_the_note_is_written_or_reports_its_failure() {
    for (ttl, is_recorded) in [(30 * SECOND, true), (SECOND, false)] {
        let store = Scripted::honest();
        let locks = Locks::new(store.clone()).with_ttl(ttl);
        let guard = job(&locks, "job").acquire().await.unwrap().unwrap();
        store
            .on(Op::Acquire)
            .always(Effect::FailBefore(BackendError::transient("full")));
        drop(guard.done());
        assert!(!locks.shutdown().await);
        assert_eq!(store.calls_of(Op::Release).is_empty(), is_recorded);
        store.on(Op::Acquire).clear();
        assert_eq!(locks.shutdown().await, is_recorded);
        assert_eq!(runs(job(&Locks::new(store), "job")).await, !is_recorded);
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_about_a_note_names_the_job() {
    let store = Scripted::honest();
    store
        .on(Op::Inspect)
        .always(Effect::FailBefore(BackendError::permanent("denied")));
    let error = job(&Locks::new(store), "job")
        .try_acquire()
        .await
        .unwrap_err();
    assert_eq!(error.key().unwrap().as_str(), "job");
}

#[tokio::test(start_paused = true)]
async fn a_success_is_recorded_if_its_future_is_neither_polled_nor_dropped() {
    let (store, (finished, is_finished)) = (crate::store(), oneshot::channel());
    let locks = Locks::new(store.client());
    let first = job(&locks, "job");
    let mut call = Box::pin(first.run(async move |_| finished.send(())));
    tokio::select! {
        biased;
        _ = is_finished => {}
        _ = &mut call => panic!("the store has no latency"),
    }
    assert!(locks.shutdown().await);
    assert!(!runs(job(&Locks::new(store), "job")).await);
}

/// Lets another thread poll a job at the moment at which a shutdown begins to release locks.
struct PollsJob {
    begin: std::sync::mpsc::Sender<()>,
    has_begun: std::sync::Mutex<std::sync::mpsc::Receiver<()>>,
}

impl std::task::Wake for PollsJob {
    fn wake(self: Arc<Self>) {
        if self.begin.send(()).is_ok() {
            let _ = self.has_begun.lock().unwrap().recv();
        }
    }
}

/// The shutdown wakes a waiter after its wait for the bodies of jobs, and before its releases.
#[tokio::test]
async fn no_body_succeeds_unrecorded_between_two_steps_of_a_shutdown() {
    use std::sync::mpsc::channel;
    use std::task::{Context, Waker};

    let (store, runtime) = (MemoryBackend::new(), tokio::runtime::Handle::current());
    let locks = Locks::new(store.client());
    let ((begin, may_begin), (begun, has_begun)) = (channel(), channel());
    let ((started, has_started), (stop, stopped)) = (oneshot::channel(), oneshot::channel());
    let (shut_down, is_shut_down) = channel();
    let (first, has_succeeded) = (job(&locks, "job"), Arc::new(std::sync::OnceLock::new()));
    let (entered, succeeded) = (begun.clone(), Arc::clone(&has_succeeded));
    let mut call = Box::pin(async move {
        let body = async move |_: &_| {
            started.send(()).unwrap();
            stopped.await.unwrap();
            entered.send(()).unwrap();
            is_shut_down.recv().unwrap();
            succeeded.set(())
        };
        first.run(body).await
    });
    tokio::select! {
        biased;
        _ = has_started => stop.send(()).unwrap(),
        _ = &mut call => panic!("the body waits"),
    }
    let worker = std::thread::spawn(move || {
        let (_runtime, ()) = (runtime.enter(), may_begin.recv().unwrap());
        drop(may_begin);
        let _ = call.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        let _ = begun.send(());
    });
    let (other, has_begun) = (locks.lock("other"), has_begun.into());
    let _held = other.acquire().await.unwrap();
    let mut waiter = Box::pin(other.acquire());
    let waker = Waker::from(Arc::new(PollsJob { begin, has_begun }));
    assert!(
        waiter
            .as_mut()
            .poll(&mut Context::from_waker(&waker))
            .is_pending()
    );

    let is_done = locks.shutdown().await;
    let _ = shut_down.send(());
    worker.join().unwrap();
    let runs_again = runs(job(&Locks::new(store), "job")).await;
    assert!(!(has_succeeded.get().is_some() && is_done && runs_again));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_fails_if_a_body_computes_on() {
    let (locks, (started, has_started)) = (Locks::new(crate::store()), oneshot::channel());
    let (first, (end, may_end)) = (job(&locks, "job"), std::sync::mpsc::channel());
    let runtime = tokio::runtime::Handle::current();
    let call = std::thread::spawn(move || {
        runtime.block_on(first.run(async move |_| {
            started.send(()).unwrap();
            may_end.recv()
        }))
    });
    has_started.await.unwrap();
    assert!(!locks.shutdown().await);
    end.send(()).unwrap();
    assert!(call.join().unwrap().unwrap_err().is_lost());
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_inside_a_job_releases_all_locks() {
    let locks = Locks::new(crate::store());
    let other = locks.lock("other").acquire().await.unwrap();
    let ended = job(&locks, "job")
        .run(async |_| Ok::<_, ()>(locks.shutdown().await))
        .await;
    assert!(ended.unwrap_err().is_lost() && !other.is_held());
}
