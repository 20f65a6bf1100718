//! Whether a member has a vote of its own. A replica, or a second host name for another member's
//! server, would give one server several votes.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crate::backend::Role;
use crate::runtime::clock::Moment;
use crate::runtime::mutex::lock;
use crate::types::error::BackendError;

/// The time after which a member without a vote is asked for its role again.
const RECHECK: Duration = Duration::from_secs(1);

/// What the quorum knows about the role of one member.
pub(super) struct Independence {
    /// The index of this member.
    member: usize,
    /// The states of all members, so that only one of them can claim a server.
    states: Arc<Mutex<Vec<State>>>,
}

#[derive(Clone)]
enum State {
    /// The member was not asked yet, or a request to it has failed since.
    Unknown,
    /// The member has a vote. `server_id` is `None` if its server does not identify itself.
    Votes {
        name: String,
        server_id: Option<String>,
    },
    /// The member has no vote, according to its response at `asked`.
    Refused { error: BackendError, asked: Moment },
}

impl Independence {
    /// One value for each of `count` members.
    pub(super) fn of_members(count: usize) -> impl Iterator<Item = Self> {
        let states = Arc::new(Mutex::new(vec![State::Unknown; count]));
        (0..count).map(move |member| Self {
            member,
            states: Arc::clone(&states),
        })
    }

    /// Whether the member has a vote, or the reason why not. `None` if its server must be asked.
    pub(super) fn known(&self) -> Option<Result<(), BackendError>> {
        match self.states().get(self.member)? {
            State::Votes { .. } => Some(Ok(())),
            State::Refused { error, asked } if asked.elapsed() < RECHECK => {
                Some(Err(error.clone()))
            }
            _ => None,
        }
    }

    /// Records the `role` of the member, which is called `name`. Fails if the member has no vote.
    /// Of two members with the same server, the one that responded first keeps its vote.
    pub(super) fn record(&self, name: &str, role: Role) -> Result<(), BackendError> {
        let mut states = self.states();
        let mut others = states.iter().enumerate();
        let twin = others.find_map(|(member, state)| match state {
            State::Votes {
                name,
                server_id: server_id @ Some(_),
            } if member != self.member && *server_id == role.server_id => Some(name),
            _ => None,
        });
        let reason = match twin {
            _ if role.is_replica => Some("is a replica".to_owned()),
            Some(twin) => Some(format!("is the same server as {twin}")),
            None => None,
        };
        let refusal = reason.map(|reason| {
            BackendError::permanent(format!(
                "{name} {reason}, and has no vote of its own: a quorum needs separate servers that \
                 do not replicate each other"
            ))
        });
        if let Some(state) = states.get_mut(self.member) {
            *state = match refusal.clone() {
                Some(error) => State::Refused {
                    error,
                    asked: Moment::now(),
                },
                None => State::Votes {
                    name: name.to_owned(),
                    server_id: role.server_id,
                },
            };
        }
        refusal.map_or(Ok(()), Err)
    }

    /// Makes the next request ask the server for its role again.
    pub(super) fn forget(&self) {
        if let Some(state) = self.states().get_mut(self.member) {
            *state = State::Unknown;
        }
    }

    fn states(&self) -> MutexGuard<'_, Vec<State>> {
        lock(&self.states)
    }
}
