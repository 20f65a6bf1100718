//! Sends each step to a store and to the model: [`Honest`], and a FIFO queue with limits.

use std::fmt::Debug;
use std::time::Duration;

use lock_core::{
    AcquireRequest, Attempt, FencingRange, LockBackend, LockKey, Owner, Place, Renew, RenewRequest,
    Wakeup,
};

use crate::Honest;
use crate::cases::steps::{HOLD, owner};

pub(super) const OWNERS: usize = 5;

/// Much longer than a sequence.
const TTL: Duration = Duration::from_mins(10);

/// An even owner uses the first client.
#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Try {
        owner: usize,
        limit: u32,
    },
    /// Enters the queue if the lock is busy. A waiter tries again.
    Wait {
        owner: usize,
        limit: u32,
    },
    Leave {
        owner: usize,
    },
    HandOver {
        from: usize,
        owner: usize,
    },
    Renew {
        owner: usize,
        ttls: u32,
        how: Renew,
    },
    Release {
        owner: usize,
    },
}

/// A difference from the model, or an error of the store.
type Compared<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

struct Waiter {
    owner: usize,
    limit: u32,
    place: Place,
    _wakeup: Box<dyn Wakeup>,
}

pub(super) struct Comparison<'a> {
    clients: [&'a dyn LockBackend; 2],
    key: LockKey,
    owners: [Owner; OWNERS],
    model: Honest,
    /// The limit of each owner that holds the lock.
    holders: [Option<u32>; OWNERS],
    queue: Vec<Waiter>,
    /// The newest tokens of the store and of the model.
    tokens: [Option<FencingRange>; 2],
}

fn same<T: PartialEq + Debug>(what: &str, is: T, should: T) -> Compared {
    if is == should {
        return Ok(());
    }
    Err(format!("{what} is {is:?}, and must be {should:?}").into())
}

impl<'a> Comparison<'a> {
    pub(super) fn new(clients: [&'a dyn LockBackend; 2], key: LockKey) -> Self {
        Self {
            clients,
            key,
            owners: std::array::from_fn(|_| owner()),
            model: Honest::new(),
            holders: [None; OWNERS],
            queue: Vec::new(),
            tokens: [None; 2],
        }
    }

    pub(super) async fn run(mut self, steps: &[Step]) -> Compared {
        for step in steps {
            self.take(*step).await?;
            let found = self.clients[0].inspect(&self.key).await?;
            let [is, should] = [found, self.model.inspect(self.key.as_str())].map(|holder| {
                holder.map(|it| {
                    (
                        it.others + 1,
                        it.remaining.map(|it| it.div_duration_f64(TTL).round()),
                    )
                })
            });
            same("(holders, remaining ttls)", is, should)?;
        }
        Ok(())
    }

    async fn take(&mut self, step: Step) -> Compared {
        match step {
            Step::Try { owner, limit } => self.attempt(owner, limit, None, false).await.map(drop),
            Step::Wait { owner, limit } => self.wait(owner, limit).await,
            Step::HandOver { owner, .. } if self.position(owner).is_some() => Ok(()),
            Step::HandOver { from, owner } => {
                self.attempt(owner, 1, Some(from), false).await.map(drop)
            }
            Step::Leave { owner } => {
                if let (Some(index), Some(wakeups)) =
                    (self.position(owner), self.clients[owner % 2].wakeups())
                {
                    wakeups
                        .leave(&self.key, &self.queue.remove(index).place)
                        .await?;
                }
                Ok(())
            }
            Step::Renew { owner, ttls, how } => {
                let renewal = RenewRequest::new(&self.key, &self.owners[owner], TTL * ttls, how);
                let answer = self.clients[owner % 2]
                    .renew(&[renewal])
                    .await
                    .pop()
                    .transpose()?;
                same("the response", answer, Some(self.model.renew(&renewal)))
            }
            Step::Release { owner } => self.release(owner).await,
        }
    }

    async fn release(&mut self, owner: usize) -> Compared {
        let client = self.clients[owner % 2];
        let answer = client.release(&self.key, &self.owners[owner]).await;
        let expected = self.model.release(self.key.as_str(), &self.owners[owner]);
        self.holders[owner] = None;
        same("the response", answer?, expected)
    }

    fn position(&self, owner: usize) -> Option<usize> {
        self.queue.iter().position(|waiter| waiter.owner == owner)
    }

    async fn wait(&mut self, owner: usize, limit: u32) -> Compared {
        let place = self.attempt(owner, limit, None, true).await?;
        if let (Some(place), None, Some(wakeups)) = (
            place,
            self.position(owner),
            self.clients[owner % 2].wakeups(),
        ) {
            let _wakeup = wakeups.subscribe(&self.key, Some(&place)).await?;
            self.queue.push(Waiter {
                owner,
                limit,
                place,
                _wakeup,
            });
            // It is queued after its second attempt at the latest.
            self.attempt(owner, limit, None, true).await?;
        }
        Ok(())
    }

    /// Returns the place in a busy response.
    async fn attempt(
        &mut self,
        owner: usize,
        limit: u32,
        from: Option<usize>,
        waits: bool,
    ) -> Compared<Option<Place>> {
        let waiter = self.position(owner).map(|index| &self.queue[index]);
        let limit = self.holders[owner]
            .or(waiter.map(|it| it.limit))
            .unwrap_or(limit);
        let mut request = AcquireRequest::new(&self.key, &self.owners[owner], TTL)
            .with_at_most(limit)
            .with_from(from.map(|from| &self.owners[from]))
            .with_place(waiter.map(|it| &it.place));
        (request.waits, request.max_silence) = (waits || waiter.is_some(), HOLD);
        request.park_for = waiter.map(|_| Duration::from_millis(1));
        let answer = self.clients[owner % 2].try_acquire(request).await?;
        // A store may admit waiters one by one, even if the lock has room for all of them.
        let is_behind = self.queue.first().is_some_and(|first| first.owner != owner);
        let is_deferred = is_behind && matches!(answer, Attempt::Busy(_));
        let is_admitted = self.has_room(owner, limit) && !is_deferred;
        let is_next = self.holders[owner].is_some() || from.is_some() || is_admitted;
        let expected = is_next.then(|| self.model.try_acquire(&request));
        let tokens = match (answer, expected) {
            (Attempt::Granted(is), Some(Attempt::Granted(should))) => [is.fencing, should.fencing],
            (Attempt::Granted(_), _) => return Err("the attempt must be busy".into()),
            (_, Some(Attempt::Granted(_))) => return Err("the attempt must be granted".into()),
            (Attempt::Busy(busy), _) => return Ok(busy.place),
        };
        if self.holders[owner].is_none() {
            self.holders[owner] = from.map_or(Some(limit), |from| self.holders[from].take());
        }
        self.queue.retain(|waiter| waiter.owner != owner);
        let before = std::mem::replace(&mut self.tokens, tokens);
        let order = |of: usize| {
            tokens[of]
                .map(|it| it.last())
                .cmp(&before[of].map(|it| it.last()))
        };
        if tokens[0].is_some() {
            same("the token, compared with the last one,", order(0), order(1))?;
        }
        Ok(None)
    }

    /// Whether the lock has room for `owner`, and for all waiters before it.
    fn has_room(&self, owner: usize, limit: u32) -> bool {
        let ahead = self
            .queue
            .iter()
            .take_while(|it| it.owner != owner)
            .map(|it| it.limit);
        let limits: Vec<_> = self
            .holders
            .into_iter()
            .flatten()
            .chain(ahead)
            .chain([limit])
            .collect();
        limits.iter().all(|limit| limits.len() <= *limit as usize)
    }
}
