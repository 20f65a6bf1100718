//! The subcommand `watch`.

use std::time::Duration;

use fencelock::{FencingToken, LockBackend as _, LockKey, Moment, Wakeup};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::commands::inspect::{LockState, print_line};
use crate::commands::prefix::name_key;
use crate::failure::Failure;
use crate::options::args::Watch;
use crate::store::Store;

/// The bounds of the polling interval. A wake-up triggers a read immediately.
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// The states that `watch` tells apart. A renewal does not change the state.
#[derive(PartialEq, Eq)]
enum State {
    Free,
    /// The lock has no entry, during a recovery pause.
    Paused,
    Held {
        /// `None` if the lock has several holders, because each renewal can change which of them
        /// the store reports.
        label: Option<String>,
        token: Option<FencingToken>,
        others: u32,
    },
    Unknown(String),
}

impl State {
    fn of(lock: &LockState) -> Self {
        match &lock.holder {
            Some(holder) => Self::Held {
                label: holder.label.clone().filter(|_| holder.others == 0),
                token: holder.fencing,
                others: holder.others,
            },
            None if lock.pause.is_some() => Self::Paused,
            None => Self::Free,
        }
    }
}

/// Prints the state of the lock now and when it changes, with the seconds since the start. Returns
/// only on an error.
pub(crate) async fn watch(watch: &Watch) -> Result<u8, Failure> {
    let lock = &watch.lock;
    let store = Store::connect(&lock.store).await?;
    let key = LockKey::with_prefix(&lock.store.prefix, &lock.key)?;
    if !watch.json {
        name_key(&key, true);
    }
    let (start, mut last, mut wakeup) = (Moment::now(), None, None);
    let mut pause = LONGEST_PAUSE;
    loop {
        if wakeup.is_none()
            && let Some(wakeups) = store.backend.wakeups()
        {
            wakeup = wakeups.subscribe(&key, None).await.ok();
        }
        let (state, text, mut json) = match LockState::read(&store, &key).await {
            Ok(lock) => (State::of(&lock), lock.line(), lock.json()),
            Err(error) => {
                let error = error.to_string();
                let json = json!({ "key": key.as_str(), "error": error });
                (
                    State::Unknown(error.clone()),
                    format!("unknown: {error}"),
                    json,
                )
            }
        };
        if last.as_ref() != Some(&state) {
            let seconds = start.elapsed().as_secs_f64();
            print_line(&if watch.json {
                if let Some(fields) = json.as_object_mut() {
                    fields.insert("seconds".to_owned(), seconds.into());
                }
                json.to_string()
            } else {
                format!("{seconds:10.3}  {text}")
            })?;
            last = Some(state);
        }
        match &mut wakeup {
            Some(wakeup) => pause = wait(wakeup.as_mut(), pause).await,
            None => sleep(LONGEST_PAUSE).await,
        }
    }
}

/// Waits for a wake-up or for `pause`, and returns the next polling interval. The read after a
/// wake-up often precedes the next grant, which sends no wake-up. So polling restarts at the
/// shortest interval and backs off.
async fn wait(wakeup: &mut dyn Wakeup, pause: Duration) -> Duration {
    match timeout(pause, wakeup.notified()).await {
        Ok(()) => SHORTEST_PAUSE,
        Err(_) => pause.saturating_mul(2).min(LONGEST_PAUSE),
    }
}

#[cfg(test)]
mod tests {
    use fencelock::backend::kit::Subscribers;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn readings_follow_soon_after_a_wakeup_and_then_once_a_second() {
        let subscribers = Subscribers::default();
        let mut wakeup = subscribers.subscribe(["k"], ());
        subscribers.wake("k");
        let mut pause = LONGEST_PAUSE;
        for expected in [50, 100, 200, 400, 800, 1000, 1000] {
            pause = wait(&mut wakeup, pause).await;
            assert_eq!(pause.as_millis(), expected);
        }
    }
}
