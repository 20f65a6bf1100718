//! The floor for a contended lock on Redis: a token in a list. It has no ttl and no owner.

use std::sync::{Arc, Mutex};

use redis::aio::MultiplexedConnection;

use super::raw::redis;
use crate::client::{Client, Target};

/// `BLPOP` blocks its connection, so each waiter takes an idle one, with its last list.
#[derive(Clone)]
pub(crate) struct TokenList {
    url: String,
    idle: Arc<Mutex<Vec<(MultiplexedConnection, String)>>>,
}

const CREATE: &str =
    "return redis.call('SADD', KEYS[2], KEYS[1]) == 1 and redis.call('RPUSH', KEYS[1], 1)";

impl Client for TokenList {
    type Held = (MultiplexedConnection, String);

    const SENDS: &[&str] = &["blpop", "rpush"];

    fn name() -> String {
        "a token in a list".to_owned()
    }

    async fn connect(target: &Target) -> Self {
        Self {
            url: target.url.clone(),
            idle: Arc::default(),
        }
    }

    async fn take(&self, key: &str) -> Self::Held {
        let idle = self.idle.lock().expect("no panic").pop();
        let (mut connection, last) = match idle {
            Some(idle) => idle,
            None => (redis(&self.url).await, String::new()),
        };
        let (list, mut commands) = (format!("list:{key}"), redis::pipe());
        if list != last {
            commands.cmd("EVAL").arg((CREATE, 2, &list, "lists"));
        }
        let taken = commands.blpop(&list, 0.0).exec_async(&mut connection);
        taken.await.expect("an answer");
        (connection, list)
    }

    async fn give_back(&self, (mut connection, list): Self::Held) {
        let push = redis::Cmd::rpush(&list, 1);
        push.exec_async(&mut connection).await.expect("an answer");
        self.idle.lock().expect("no panic").push((connection, list));
    }
}
