//! The recovery pause in the output of `status`, `watch` and `list`. During a pause, a lock without
//! an entry cannot be acquired, and its holder may still be running.

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

use fencelock::Store;
use serde_json::Value;
use tokio::task::JoinSet;

use crate::commands::report::{date, milliseconds};
use crate::duration::for_people;

/// The rest of a pause. `Display` prints its end.
#[derive(Clone, Copy)]
pub(crate) struct Pause(Duration);

impl Pause {
    /// Returns the pause of the lock `name`, or without a name that of any lock under `prefix`. A
    /// quorum pauses until a majority of its servers grants locks.
    ///
    /// The caller has read the locks already. So a server that fails counts as one without a
    /// pause, and does not fail the command.
    pub(crate) async fn read(store: &Store, prefix: &str, name: Option<&str>) -> Option<Self> {
        let mut requests = JoinSet::new();
        for member in store.members() {
            let prefix = prefix.to_owned();
            let name = name.map(str::to_owned);
            requests.spawn(async move { member.pause_left(&prefix, name.as_deref()).await.ok()? });
        }
        let majority = (requests.len() / 2).saturating_add(1);
        let mut pauses = Vec::new();
        while let Some(pause) = requests.join_next().await {
            pauses.push(pause.ok().flatten());
            if pauses.iter().filter(|pause| pause.is_none()).count() == majority {
                return None;
            }
        }
        pauses.sort();
        pauses.into_iter().take(majority).next_back()?.map(Self)
    }
}

impl fmt::Display for Pause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        let end = date(now.saturating_add(self.0)).unwrap_or_default();
        write!(f, "recovery pause until {end}, in {}", for_people(self.0))
    }
}

/// The state of a lock without an entry. Scripts may rely on its first word.
pub(crate) fn free(pause: Option<Pause>) -> String {
    match pause {
        Some(pause) => format!("free in the store, but a holder may still be running: {pause}"),
        None => "free".to_owned(),
    }
}

/// Adds the field `pause_ms` to the object of a lock, if there is a pause.
pub(crate) fn with_pause(mut json: Value, pause: Option<Pause>) -> Value {
    if let (Some(fields), Some(Pause(left))) = (json.as_object_mut(), pause) {
        fields.insert("pause_ms".to_owned(), milliseconds(Some(left)).into());
    }
    json
}
