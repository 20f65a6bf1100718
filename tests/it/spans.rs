//! Work that runs in a task of the library keeps the tracing span of its caller.

use fencelock::{LockError, Locks, Per};
use tokio::sync::mpsc;
use tracing::{Instrument as _, Span, info_span};

#[tokio::test(start_paused = true)]
async fn spawned_work_and_spawned_jobs_run_in_the_span_of_their_caller() {
    let _subscriber =
        tracing::subscriber::set_default(tracing_subscriber::fmt().with_test_writer().finish());
    let locks = Locks::new(crate::store());
    let request = info_span!("request");
    let handler = async {
        let guard = locks.lock("payment").acquire().await.unwrap();
        let of_work = guard.spawn(async |_| Span::current().id()).await.unwrap();

        let (sender, mut receiver) = mpsc::unbounded_channel();
        let job = locks.lock("report").once_per(Per::Day);
        job.spawn(async move |_| {
            sender.send(Span::current().id()).unwrap();
            Ok::<_, LockError>(())
        });
        [of_work, receiver.recv().await.unwrap()]
    };
    let spans = Box::pin(handler.instrument(request.clone())).await;
    assert!(request.id().is_some());
    assert_eq!(spans, [request.id(), request.id()]);
}
