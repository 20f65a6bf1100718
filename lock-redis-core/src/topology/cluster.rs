//! Sending commands to the nodes of a cluster, over one connection to each node.
//!
//! This replaces the cluster support of the client libraries. Their implementation resends
//! requests, lets one unresponsive node delay requests to the others, and can separate `ASKING`
//! from its command. As a result, a held lock could be granted again while its slot migrates.

mod discovery;
mod markers;
mod node;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use lock_core::backend::Moment;
use lock_core::backend::kit::{boxed, lock};

use self::node::{Node, PendingNode, Wait};
use super::resent::stop_repeated_release;
use super::server::Server;
use super::slots::{self, Redirection, SlotMap};
use super::{Dispatch, no_owner};
use crate::connect::endpoint::{Address, Endpoint};
use crate::errors::failure::{Failure, after_earlier_copy, unless_all_failed};
use crate::errors::no_connection_within;
use crate::reply::Reply;
use crate::topology::connection::{Attempting, ManagedConnection, OpenConnection, not_sent};

/// How many redirections a request follows. Nodes that redirect have not applied it.
pub(crate) const MAX_REDIRECTIONS: usize = 16;

/// The slot map is read again at most this often, however many requests fail.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// The shortest timeout for resent commands: see [`Cluster::repeat_early_commands`].
const MIN_REPEAT_TIMEOUT: Duration = Duration::from_millis(20);

/// What all runtimes share about a cluster.
pub(super) struct ClusterInfo {
    /// The nodes that the application configured.
    pub(super) seeds: Vec<Address>,
    /// How to connect to each node.
    pub(super) template: Endpoint,
    /// Shared, so that each runtime learns from the others where a slot is.
    pub(super) slots: Mutex<SlotMap>,
}

/// The connections of one runtime to the nodes of a cluster.
pub(crate) struct Cluster {
    /// For a task that reads the slot map.
    this: Weak<Self>,
    info: Arc<ClusterInfo>,
    state: Mutex<State>,
    /// Held while the slot map is read for a request. Other requests wait for the same result.
    discovering: tokio::sync::Mutex<()>,
}

struct State {
    nodes: HashMap<Address, Arc<Node>>,
    refreshed: Option<Moment>,
    /// Why the last request could not read the slot map. Requests that arrive within
    /// [`MIN_REFRESH_INTERVAL`] report this too.
    discovery_failure: Option<Failure>,
}

/// One of several commands, its reply if there is one, and the last round in which it was sent.
struct Sent<'a, 'b> {
    command: &'a Vec<&'b str>,
    reply: Option<Result<Reply, Failure>>,
    round: usize,
}

impl Cluster {
    pub(super) fn new(info: Arc<ClusterInfo>) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            info,
            state: Mutex::new(State {
                nodes: HashMap::new(),
                refreshed: None,
                discovery_failure: None,
            }),
            discovering: tokio::sync::Mutex::default(),
        })
    }

    /// How to connect to the node at `address`.
    fn endpoint(&self, address: &Address) -> Endpoint {
        self.info.template.at(address.clone())
    }

    /// Sends one of our scripts to the node that has `slot`.
    pub(super) async fn send_script(
        &self,
        slot: u16,
        command: &[&str],
        attempting: Option<Attempting<'_>>,
    ) -> Result<Reply, Failure> {
        let mut is_resent = false;
        let result = self
            .follow_script(slot, command, attempting, &mut is_resent)
            .await;
        after_earlier_copy(is_resent, result)
    }

    /// Sends a script until a node does not redirect it. Sets `is_resent` if a node has redirected
    /// it after it was sent twice.
    async fn follow_script(
        &self,
        slot: u16,
        command: &[&str],
        attempting: Option<Attempting<'_>>,
        is_resent: &mut bool,
    ) -> Result<Reply, Failure> {
        let mut redirection = None;
        for _ in 0..MAX_REDIRECTIONS {
            let (node, asking) = self.follow(slot, redirection.take()).await?;
            let attempting = self.with_marker(attempting, &node, asking).await?;
            let pending = PendingNode::new(&node);
            let open = node.open(Wait::Request).await;
            let open = open.map_err(|error| not_sent(&error))?;
            let result = if asking {
                let replies = boxed(send_asking(&node, &open, &[command], attempting)).await;
                replies.and_then(|mut replies| replies.pop().unwrap_or_else(|| Err(no_owner(slot))))
            } else {
                node.connection
                    .send_script(&open, command, attempting)
                    .await
            };
            let failure = match pending.finish(result) {
                Err(failure) => stop_repeated_release(command, failure),
                reply => return reply,
            };
            redirection = self.read_redirection(&failure, &node);
            if redirection.is_none() {
                return Err(failure);
            }
            *is_resent |= failure.may_be_resent();
        }
        Err(no_owner(slot))
    }

    /// Sends commands for keys in `slot`, and returns a result for each. Fails if there is no
    /// result for any of them.
    pub(super) async fn send_all(
        &self,
        slot: u16,
        commands: &[Vec<&str>],
        dispatch: Dispatch,
        attempting: Option<Attempting<'_>>,
    ) -> Result<Vec<Result<Reply, Failure>>, Failure> {
        let began = Moment::now();
        let together = dispatch == Dispatch::SameNode;
        let sent = commands.iter().map(|command| Sent {
            command,
            reply: None,
            round: 0,
        });
        let mut all: Vec<_> = sent.collect();
        let mut redirection = None;
        // Each round sends the commands that have no reply yet or were redirected.
        for round in 0..MAX_REDIRECTIONS {
            let mut open: Vec<_> = all
                .iter_mut()
                .filter(|sent| together || sent.is_unsettled())
                .collect();
            let batch: Vec<_> = open.iter().map(|sent| &sent.command[..]).collect();
            match self
                .send_once(slot, &batch, attempting, redirection.take())
                .await
            {
                Ok((node, replies)) => {
                    for (index, (sent, reply)) in open.iter_mut().zip(replies).enumerate() {
                        let reply =
                            reply.map_err(|failure| stop_repeated_release(sent.command, failure));
                        // If the first of the commands that stay together was redirected, so were
                        // the others.
                        if let Err(failure) = &reply
                            && (index == 0 || !together)
                        {
                            let new = self.read_redirection(failure, &node);
                            redirection = redirection.or(new);
                        }
                        sent.round = round;
                        sent.set_reply(reply);
                    }
                }
                Err(failure) if round == 0 || together => return Err(failure),
                Err(failure) => {
                    for sent in open {
                        sent.set_reply(Err(failure.clone()));
                    }
                }
            }
            if redirection.is_none() || dispatch == Dispatch::Direct {
                break;
            }
        }
        if dispatch == Dispatch::Sequential {
            // Limit the delay for the known replies to the time that they took to arrive.
            let timeout = began.elapsed().max(MIN_REPEAT_TIMEOUT);
            let _ =
                tokio::time::timeout(timeout, boxed(self.repeat_early_commands(slot, &mut all)))
                    .await;
        }
        let replies = all.into_iter().map(|sent| sent.reply);
        Ok(replies
            .map(|reply| reply.unwrap_or_else(|| Err(no_owner(slot))))
            .collect())
    }

    /// Resends the commands that ran before an earlier command had reached its node. An example is
    /// a wake-up that was published before the release had happened. An attempt is never among
    /// them, because it is sent alone.
    async fn repeat_early_commands(&self, slot: u16, all: &mut [Sent<'_, '_>]) {
        let mut latest = 0;
        let mut early: Vec<_> = all
            .iter_mut()
            .filter(|sent| {
                latest = latest.max(sent.round);
                sent.round < latest
            })
            .collect();
        if early.is_empty() {
            return;
        }
        let batch: Vec<_> = early.iter().map(|sent| &sent.command[..]).collect();
        if let Ok((_, replies)) = self.send_once(slot, &batch, None, None).await {
            for (sent, reply) in early.iter_mut().zip(replies) {
                // A failure does not replace an earlier reply.
                if reply.is_ok() {
                    sent.reply = Some(reply);
                }
            }
        }
    }

    /// Sends commands to one node as a pipeline. Returns the node and its replies.
    async fn send_once(
        &self,
        slot: u16,
        commands: &[&[&str]],
        attempting: Option<Attempting<'_>>,
        redirection: Option<Redirection>,
    ) -> Result<(Arc<Node>, Vec<Result<Reply, Failure>>), Failure> {
        let (node, asking) = self.follow(slot, redirection).await?;
        let attempting = self.with_marker(attempting, &node, asking).await?;
        let pending = PendingNode::new(&node);
        let open = node.open(Wait::Request).await;
        let open = open.map_err(|error| not_sent(&error))?;
        let result = if asking {
            boxed(send_asking(&node, &open, commands, attempting)).await
        } else {
            let commands: Vec<_> = commands.iter().map(|command| command.to_vec()).collect();
            node.connection.send_all(&open, &commands, attempting).await
        };
        pending
            .finish_all(result)
            .map(|replies| (Arc::clone(&node), replies))
    }

    /// The node to send to, and whether `ASKING` must come first.
    async fn follow(
        &self,
        slot: u16,
        redirection: Option<Redirection>,
    ) -> Result<(Arc<Node>, bool), Failure> {
        Ok(match redirection {
            Some(redirection) => (self.node(&redirection.to), redirection.asking),
            None => (self.node(&self.owner(slot).await?), false),
        })
    }

    /// Returns the node that serves `slot`. If that node has stopped responding, the slot map is
    /// first read from the other nodes.
    pub(super) async fn owner(&self, slot: u16) -> Result<Address, Failure> {
        let known = || {
            let owner = self.slots().owner(slot)?.clone();
            let is_suspect = |node: &Arc<Node>| node.suspect.load(Ordering::Relaxed);
            let suspect = self.state().nodes.get(&owner).is_some_and(is_suspect);
            Some((owner, suspect))
        };
        if let Some((owner, false)) = known() {
            self.refresh_if_old();
            return Ok(owner);
        }
        let patience = match known() {
            // If no node responds, the old map may still be correct.
            Some(_) => self.node_patience(),
            None => self.info.template.request_wait(),
        };
        let discovering = tokio::time::timeout(patience, self.discovering.lock()).await;
        if let Some((owner, false)) = known() {
            return Ok(owner);
        }
        let refreshed = self.state().refreshed;
        if discovering.is_ok()
            && refreshed.is_none_or(|refreshed| refreshed.elapsed() > MIN_REFRESH_INTERVAL)
        {
            boxed(self.discover_for_request(known().is_some())).await;
        }
        known().map(|(owner, _)| owner).ok_or_else(|| {
            if discovering.is_err() {
                return not_sent(&no_connection_within("the cluster", patience));
            }
            let failure = self.state().discovery_failure.clone();
            failure.unwrap_or_else(|| no_owner(slot))
        })
    }

    /// Returns the redirection in a reply of the node `from`, if there is one. A permanent
    /// redirection updates the slot map.
    fn read_redirection(&self, failure: &Failure, from: &Node) -> Option<Redirection> {
        let redirection = slots::parse_redirection(failure, &from.address)?;
        self.remember(&redirection);
        if !redirection.asking {
            // Either node may have changed its role without closing the connection.
            from.connection.forget_markers();
            self.node(&redirection.to).connection.forget_markers();
        }
        Some(redirection)
    }

    /// Updates the slot map if the slot has moved permanently.
    pub(super) fn remember(&self, redirection: &Redirection) {
        if let (false, Some(slot)) = (redirection.asking, redirection.slot) {
            self.slots().set_owner(slot, &redirection.to);
        }
    }

    fn node(&self, address: &Address) -> Arc<Node> {
        let mut state = self.state();
        let node = state.nodes.entry(address.clone()).or_insert_with(|| {
            let server = Server::Endpoint(Box::new(self.endpoint(address)));
            Arc::new(Node {
                address: address.clone(),
                connection: ManagedConnection::new(server),
                connected: AtomicBool::new(false),
                suspect: AtomicBool::new(false),
                demotions: AtomicU32::new(0),
            })
        });
        Arc::clone(node)
    }

    /// The connections to the nodes that have slots.
    pub(super) fn primaries(&self) -> Vec<Arc<ManagedConnection>> {
        let owners = self.slots().owners();
        let nodes = owners.iter().map(|address| self.node(address));
        nodes.map(|node| Arc::clone(&node.connection)).collect()
    }

    /// The connection to the node that has `slot`, according to the slot map.
    pub(super) fn primary_of(&self, slot: u16) -> Option<Arc<ManagedConnection>> {
        let owner = self.slots().owner(slot)?.clone();
        Some(Arc::clone(&self.node(&owner).connection))
    }

    pub(super) fn slots(&self) -> MutexGuard<'_, SlotMap> {
        lock(&self.info.slots)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

/// Sends each command directly after an `ASKING` of its own, which allows only the command that
/// follows it.
async fn send_asking(
    node: &Node,
    open: &Arc<OpenConnection>,
    commands: &[&[&str]],
    attempting: Option<Attempting<'_>>,
) -> Result<Vec<Result<Reply, Failure>>, Failure> {
    let pairs = commands
        .iter()
        .flat_map(|command| [vec!["ASKING"], command.to_vec()]);
    let pairs: Vec<_> = pairs.collect();
    let replies = node.connection.send_all(open, &pairs, attempting).await?;
    unless_all_failed(replies.into_iter().skip(1).step_by(2).collect())
}

impl Sent<'_, '_> {
    /// Records the reply to the last copy.
    fn set_reply(&mut self, reply: Result<Reply, Failure>) {
        let redirected = self.reply.as_ref().and_then(|reply| reply.as_ref().err());
        let is_resent = redirected.is_some_and(Failure::may_be_resent);
        self.reply = Some(after_earlier_copy(is_resent, reply));
    }

    /// Whether the command has not reached the right node: it has no reply yet, or was redirected.
    fn is_unsettled(&self) -> bool {
        match &self.reply {
            None => true,
            Some(reply) => reply.as_ref().is_err_and(Failure::is_redirection),
        }
    }
}
