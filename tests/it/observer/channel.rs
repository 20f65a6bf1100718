//! The channel of the guide's page on leader election.

use tokio::runtime::Handle;
use tokio::time::sleep;

use super::{SECOND, candidate};

use fencelock::CandidateObserver;
use tokio::sync::watch;

/// Feeds a channel that was created with `watch::channel(false)`.
async fn publish(mut observer: CandidateObserver, leadership: watch::Sender<bool>) {
    while let Some(is_leader) = observer.changed().await {
        leadership.send_replace(is_leader);
    }
}

#[test]
fn the_guide_quotes_this_code() {
    let guide = include_str!("../../../src/guide/leader-election.md");
    let code = guide.split("```rust\n").nth(2).unwrap();
    assert!(include_str!("channel.rs").contains(code.split("```").next().unwrap()));
}

#[tokio::test(start_paused = true)]
async fn the_channel_follows_the_leadership() {
    let store = crate::store();
    let candidate = candidate(&store);
    let (sender, leadership) = watch::channel(false);
    Handle::current().spawn(publish(candidate.observer(), sender));
    let expect = async |is_leader: bool| {
        sleep(60 * SECOND).await;
        assert_eq!(*leadership.borrow(), is_leader);
    };
    expect(true).await;
    store.partition();
    expect(false).await;
    store.heal();
    expect(true).await;
    candidate.resign().await;
    expect(true).await;
    drop(candidate);
    expect(false).await;
    assert!(leadership.has_changed().is_err());
}
