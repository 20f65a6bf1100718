//! Wake-ups from a stream of changes. The stream's task runs on the library's thread, in real time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use futures_util::FutureExt as _;
use lock_core::backend::SharedRuntime;
use lock_core::{BackendError, LockKey, Wakeup, Wakeups as _};
use lock_record::{ChangeFeed, FeedWakeups};
use lock_testkit::eventually;
use tokio::sync::{Mutex, mpsc};
use tokio::time::timeout;

type Event = Result<Option<String>, BackendError>;

#[derive(Debug)]
struct Script {
    events: Mutex<mpsc::UnboundedReceiver<Event>>,
    refuses: AtomicBool,
    opened: AtomicUsize,
}

#[derive(Debug)]
struct Feed(Arc<Script>);

impl ChangeFeed for Feed {
    type Stream = ();

    async fn open(&self) -> Result<(), BackendError> {
        if self.0.refuses.load(SeqCst) {
            return Err(BackendError::permanent("refused"));
        }
        self.0.opened.fetch_add(1, SeqCst);
        Ok(())
    }

    async fn next(&self, (): &mut ()) -> Event {
        self.0.events.lock().await.recv().await.unwrap()
    }
}

async fn is_woken(subscription: &mut Box<dyn Wakeup>) {
    let limit = Duration::from_secs(60);
    timeout(limit, subscription.notified()).await.unwrap();
}

#[tokio::test]
async fn one_stream_wakes_by_key_is_replaced_after_a_failure_and_ends_with_its_backend() {
    let (events, receiver) = mpsc::unbounded_channel();
    let script = Arc::new(Script {
        events: Mutex::new(receiver),
        refuses: AtomicBool::new(false),
        opened: AtomicUsize::new(0),
    });
    let wakeups = FeedWakeups::new(Feed(Arc::clone(&script)), SharedRuntime::get().unwrap());
    let subscribe = async |name| wakeups.subscribe(&LockKey::new(name).unwrap(), None).await;
    let (mut a, mut b) = (subscribe("a").await.unwrap(), subscribe("b").await.unwrap());
    events.send(Ok(Some("a".to_owned()))).unwrap();
    is_woken(&mut a).await;
    assert!(b.notified().now_or_never().is_none());
    assert_eq!(script.opened.load(SeqCst), 1);

    script.refuses.store(true, SeqCst);
    events.send(Err(BackendError::unknown("cut"))).unwrap();
    is_woken(&mut b).await;
    assert_eq!(subscribe("c").await.unwrap_err().to_string(), "refused");
    script.refuses.store(false, SeqCst);
    eventually("a stream is open again", async || {
        subscribe("c").await.is_ok()
    })
    .await;
    assert_eq!(script.opened.load(SeqCst), 2);

    drop((a, b, wakeups));
    let _ = events.send(Ok(None));
    eventually("the task ends", async || Arc::strong_count(&script) == 1).await;
}
