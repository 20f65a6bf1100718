//! A relay delivers the reply of one request to another request.

use std::sync::{Arc, Mutex};

use lock_core::backend::force::{ForceCondition, ForceOutcome};
use lock_core::{
    AcquireRequest, Attempt, BackendError, ForceRelease as _, LockBackend as _, Ownership, Place,
};
use lock_postgres::PostgresBackend;
use tokio::io::{AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;

use super::unpaused_client_of;
use super::wire::*;
use crate::support::*;

/// Concerns only the replies to calls, and not those that set up a session or prepare a statement.
#[derive(Default)]
struct Replies {
    seen: Vec<Vec<u8>>,
    /// Takes the place of the next reply.
    foreign: Option<Vec<u8>>,
    logins: usize,
}

type Shared = Arc<Mutex<Replies>>;

/// Returns the URL of a relay to the server at `port`.
async fn start_relay(port: u16, is_pooler: bool, replies: &Shared) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = url("postgres", &[listener.local_addr().unwrap().port()]);
    let replies = Arc::clone(replies);
    Handle::current().spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            Handle::current().spawn(relay(client, port, is_pooler, Arc::clone(&replies)));
        }
    });
    url + "?sslmode=disable"
}

async fn relay(client: TcpStream, port: u16, is_pooler: bool, replies: Shared) -> Option<()> {
    client.set_nodelay(true).ok()?;
    let mut client = BufReader::new(client);
    let mut server = BufReader::new(TcpStream::connect(("127.0.0.1", port)).await.ok()?);
    server
        .write_all(&read_startup(&mut client).await?)
        .await
        .ok()?;
    client
        .write_all(&read_login(&mut server, is_pooler).await?)
        .await
        .ok()?;
    replies.lock().unwrap().logins += 1;
    loop {
        let (_, request) = read_until(&mut client, &[QUERY, SYNC]).await?;
        server.write_all(&request).await.ok()?;
        let (_, mut reply) = read_until(&mut server, &[READY_FOR_QUERY]).await?;
        let is_statement = request.ends_with(b"E\0\0\0\x09\0\0\0\0\0S\0\0\0\x04")
            || request[0] == QUERY && request[5..].starts_with(b"/* fencelock");
        // An error cannot name its request.
        let has_failed = reply.windows(7).any(|bytes| bytes == b"SERROR\0");
        if is_statement && !has_failed {
            let mut replies = replies.lock().unwrap();
            replies.seen.push(reply.clone());
            reply = replies.foreign.take().unwrap_or(reply);
        }
        client.write_all(&reply).await.ok()?;
    }
}

#[derive(Clone, Copy, Debug)]
enum Operation {
    TryFree,
    TryHeld,
    TryShared,
    TakeTurn,
    RenewOwn,
    RenewOther,
    ReleaseOwn,
    ReleaseTogether,
    Inspect,
    Force,
    ForceIf,
}

use Operation::*;

const OPERATIONS: [Operation; 11] = [
    TryFree,
    TryHeld,
    TryShared,
    TakeTurn,
    RenewOwn,
    RenewOther,
    ReleaseOwn,
    ReleaseTogether,
    Inspect,
    Force,
    ForceIf,
];

struct Scene {
    direct: PostgresBackend,
    relayed: PostgresBackend,
    replies: Shared,
}

impl Scene {
    /// Runs `operation` on a new lock, whose first reply is `foreign`. Returns whether the result
    /// is the true one.
    async fn run(
        &self,
        operation: Operation,
        foreign: Option<&[u8]>,
    ) -> Result<bool, BackendError> {
        let backend = &self.relayed;
        let holder = owner();
        let other = owner();
        let k = key(holder.expose());
        let second = key(other.expose());
        if !matches!(operation, TryFree | TakeTurn) {
            take(&self.direct, &k, &holder).await;
            take(&self.direct, &second, &holder).await;
        }
        // The login, and enough turns that the short statements are used.
        for _ in 0..2 {
            take(backend, &key("warm"), &other).await;
            backend.release(&key("warm"), &other).await.unwrap();
        }
        self.replies.lock().unwrap().foreign = foreign.map(<[u8]>::to_vec);
        let request = AcquireRequest::new(&k, &other, TTL);
        let place = Place::new("1");
        let is_granted = |attempt| matches!(attempt, Attempt::Granted(_));
        Ok(match operation {
            TryFree => is_granted(backend.try_acquire(request).await?),
            TryHeld => !is_granted(backend.try_acquire(request).await?),
            TryShared => !is_granted(backend.try_acquire(request.with_at_most(2)).await?),
            TakeTurn => is_granted(
                backend
                    .try_acquire(request.with_place(Some(&place)))
                    .await?,
            ),
            RenewOwn => renew(backend, &[&k], &holder).await.pop().unwrap()? == Ownership::Held,
            RenewOther => renew(backend, &[&k], &other).await.pop().unwrap()? == Ownership::Taken,
            ReleaseOwn => backend.release(&k, &holder).await? == Ownership::Held,
            ReleaseTogether => {
                let both = tokio::join!(
                    backend.release(&k, &holder),
                    backend.release(&second, &holder)
                );
                [both.0?, both.1?] == [Ownership::Held; 2]
            }
            Inspect => {
                let id = backend.inspect(&k).await?.and_then(|found| found.id);
                id == Some(lock_core::Owner::id_of(holder.expose()))
            }
            Force => backend.force_release(&k).await?.is_some(),
            ForceIf => {
                let outcome = backend.force_release_if(&k, &ForceCondition::new()).await?;
                matches!(outcome, ForceOutcome::Released(_))
            }
        })
    }
}

/// Each operation gets each kind of reply that any operation has got, including the empty ones.
async fn no_foreign_reply_counts(is_pooler: bool) {
    let (server, direct) = server_and_client().await;
    let replies = Shared::default();
    let relayed = unpaused_client_of(&start_relay(server.port(), is_pooler, &replies).await).await;
    let scene = Scene {
        direct,
        relayed,
        replies,
    };
    // The first round prepares the statements.
    for _ in 0..2 {
        scene.replies.lock().unwrap().seen.clear();
        for operation in OPERATIONS {
            assert!(scene.run(operation, None).await.unwrap(), "{operation:?}");
        }
    }
    let mut kinds = std::mem::take(&mut scene.replies.lock().unwrap().seen);
    kinds.sort_by_key(Vec::len);
    kinds.dedup_by_key(|reply| reply.len());
    let mut rejected = 0;
    for foreign in &kinds {
        for operation in OPERATIONS {
            match scene.run(operation, Some(foreign)).await {
                Ok(is_true) => assert!(is_true, "{operation:?} trusts {}", foreign.escape_ascii()),
                Err(error) => {
                    let is_read = matches!(operation, Inspect | Force | ForceIf);
                    assert!(
                        error.may_have_been_applied() || is_read,
                        "{operation:?}: {error}"
                    );
                    rejected += 1;
                }
            }
        }
    }
    assert!(rejected > kinds.len() * OPERATIONS.len() / 2, "{rejected}");
}

#[tokio::test]
async fn no_foreign_reply_counts_on_a_direct_connection() {
    no_foreign_reply_counts(false).await;
}

#[tokio::test]
async fn no_foreign_reply_counts_behind_a_pooler() {
    no_foreign_reply_counts(true).await;
}

#[tokio::test]
async fn a_repeated_reply_is_reported_and_its_connection_is_replaced() {
    let (server, _) = server_and_client().await;
    let replies = Shared::default();
    let backend = unpaused_client_of(&start_relay(server.port(), true, &replies).await).await;
    let k = key("k");
    let me = owner();
    take(&backend, &k, &me).await;
    renew(&backend, &[&k], &me).await.remove(0).unwrap();
    server.sql("DELETE FROM fencelock");
    {
        let mut replies = replies.lock().unwrap();
        replies.foreign = replies.seen.pop();
    }
    let error = renew(&backend, &[&k], &me).await.remove(0).unwrap_err();
    assert_says(&error, "belongs to another request");
    let renewed = renew(&backend, &[&k], &me).await.remove(0);
    assert_eq!(renewed.unwrap(), Ownership::Absent);
    assert_eq!(replies.lock().unwrap().logins, 2);
}
