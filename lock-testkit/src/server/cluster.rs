//! A cluster of Redis servers.

use std::assert_matches;
use std::time::Duration;

use super::control::Reply;
use super::options::{RedisOptions, Role};
use super::redis::{REPLICATION, RedisServer};

/// The number of hash slots in every cluster.
const SLOTS: usize = 16384;

/// A cluster of masters, each with its own replicas.
#[derive(Debug)]
pub struct RedisCluster {
    /// The nodes: first the initial masters, then their replicas, in the same order.
    pub nodes: Vec<RedisServer>,
    ids: Vec<String>,
}

impl RedisCluster {
    /// How long a node must be silent until the others consider it down.
    pub const NODE_TIMEOUT: Duration = Duration::from_secs(2);

    /// Starts three masters without replicas.
    ///
    /// # Panics
    ///
    /// If they do not form a cluster within a minute.
    #[must_use]
    pub fn start() -> Self {
        Self::with(&RedisOptions::new(), 3, 0)
    }

    /// Starts three masters with one replica each.
    ///
    /// # Panics
    ///
    /// If they do not form a cluster within a minute.
    #[must_use]
    pub fn start_with_replicas() -> Self {
        Self::with(&RedisOptions::new(), 3, 1)
    }

    /// Starts a cluster of servers with these options: `masters` masters with `replicas` replicas
    /// each. Passwords are not supported.
    ///
    /// # Panics
    ///
    /// If they do not form a cluster within a minute.
    #[must_use]
    pub fn with(options: &RedisOptions, masters: usize, replicas: usize) -> Self {
        let timeout = Self::NODE_TIMEOUT.as_millis().to_string();
        let options = options
            .clone()
            .with_role(Role::ClusterNode)
            .with_args(REPLICATION)
            .with_args(["--repl-diskless-sync-delay", "0"])
            .with_args(["--cluster-node-timeout", &timeout])
            // A replica that was disconnected may still be promoted. A slot without a master does
            // not affect the other slots.
            .with_args(["--cluster-replica-validity-factor", "0"])
            .with_args(["--cluster-require-full-coverage", "no"])
            .with_args(["--cluster-allow-replica-migration", "no"]);
        let count = masters * (1 + replicas);
        let nodes: Vec<_> = (0..count).map(|_| options.clone().start()).collect();
        let ids = nodes.iter().map(id).collect();
        let cluster = Self { nodes, ids };
        cluster.form(masters);
        cluster
    }

    fn form(&self, masters: usize) {
        for (index, master) in self.nodes[..masters].iter().enumerate() {
            // `ADDSLOTSRANGE` needs Redis 7.
            let slots = index * SLOTS / masters..(index + 1) * SLOTS / masters;
            let slots: Vec<_> = slots.map(|slot| slot.to_string()).collect();
            let mut command = vec!["CLUSTER", "ADDSLOTS"];
            command.extend(slots.iter().map(String::as_str));
            ok(&master.cli(&command));
            ok(&master.cli(&["CLUSTER", "SET-CONFIG-EPOCH", &(index + 1).to_string()]));
        }
        super::eventually("all nodes know all others", || {
            let mut is_complete = true;
            for node in &self.nodes {
                let (shaking, known): (Vec<_>, Vec<_>) = lines(node)
                    .into_iter()
                    .partition(|line| line.flag("handshake"));
                is_complete &= known.len() == self.nodes.len();
                // A node abandons a handshake after the node timeout, as on a busy machine.
                let others = self.nodes.iter().zip(&self.ids);
                for (other, id) in others.filter(|_| shaking.is_empty()) {
                    if known.iter().all(|line| line.id != *id) {
                        let meet = ["CLUSTER", "MEET", "127.0.0.1", &other.port().to_string()];
                        // After a broken connection, the next round sends it again.
                        node.try_cli(&meet).iter().for_each(ok);
                    }
                }
            }
            is_complete
        });
        for (index, replica) in self.nodes.iter().enumerate().skip(masters) {
            let master = &self.ids[index % masters];
            ok(&replica.cli(&["CLUSTER", "REPLICATE", master]));
        }
        self.wait_until_up();
        // A cluster that needs no full coverage is up before that.
        super::eventually("all nodes know all slots", || {
            let mut infos = self.nodes.iter().map(|it| it.cli(&["CLUSTER", "INFO"]));
            infos.all(|it| {
                it.text()
                    .contains(&format!("cluster_slots_assigned:{SLOTS}"))
            })
        });
        super::eventually("all nodes know the replicas, which are linked", || {
            let known =
                |node: &RedisServer| lines(node).iter().filter(|line| line.flag("slave")).count();
            let (masters, replicas) = self.nodes.split_at(masters);
            let counted: usize = masters.iter().map(RedisServer::replicas).sum();
            self.nodes.iter().all(|node| known(node) == replicas.len())
                && replicas.iter().all(RedisServer::is_linked)
                && counted == replicas.len()
        });
    }

    /// Waits until all nodes report that the cluster is up. A restarted node needs two seconds for
    /// this.
    ///
    /// # Panics
    ///
    /// If a node is stopped, or if this takes a minute.
    pub fn wait_until_up(&self) {
        super::eventually("the cluster is up", || {
            let is_up = |node: &RedisServer| {
                let info = node.cli(&["CLUSTER", "INFO"]).text();
                info.contains("cluster_state:ok")
            };
            self.nodes.iter().all(is_up)
        });
    }

    /// The URLs of all nodes.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        self.nodes.iter().map(RedisServer::url).collect()
    }

    /// The hash slot of `key`.
    ///
    /// # Panics
    ///
    /// If no node responds.
    #[must_use]
    pub fn slot_of(&self, key: &str) -> u16 {
        let node = self.nodes.iter().find(|node| node.is_started());
        let node = node.expect("a node that was not stopped");
        let slot = node.cli(&["CLUSTER", "KEYSLOT", key]).integer();
        u16::try_from(slot).expect("a slot")
    }

    /// The index of the node that serves `slot`, according to itself. If several nodes claim to,
    /// the newest claim counts.
    ///
    /// # Panics
    ///
    /// If no node does within a minute.
    #[must_use]
    pub fn master_of(&self, slot: u16) -> usize {
        let mut found = None;
        super::eventually("a node serves the slot", || {
            let serving = self
                .nodes
                .iter()
                .enumerate()
                .filter(|(_, node)| node.is_started());
            let serving = serving.filter_map(|(index, node)| {
                let own = lines(node).into_iter().find(|line| line.flag("myself"))?;
                (own.flag("master") && own.has(slot)).then_some((own.epoch, index))
            });
            found = serving.max().map(|(_, index)| index);
            found.is_some()
        });
        found.expect("the master was just found")
    }

    /// The server that serves `key` now.
    ///
    /// # Panics
    ///
    /// As [`master_of`](Self::master_of).
    #[must_use]
    pub fn server_of(&self, key: &str) -> &RedisServer {
        &self.nodes[self.master_of(self.slot_of(key))]
    }

    /// Starts to move `slot` to the node at index `to`. From now on, the old node redirects
    /// requests for keys that it does not have.
    ///
    /// # Panics
    ///
    /// If the nodes reject the commands.
    pub fn begin_move(&self, slot: u16, to: usize) {
        let from = self.master_of(slot);
        let slot = slot.to_string();
        let set = |node: usize, state, other: usize| {
            let command = ["CLUSTER", "SETSLOT", &slot, state, &self.ids[other]];
            ok(&self.nodes[node].cli(&command));
        };
        set(to, "IMPORTING", from);
        set(from, "MIGRATING", to);
    }

    /// Moves up to `count` keys of a slot, after [`begin_move`](Self::begin_move). Returns how many
    /// were moved.
    ///
    /// # Panics
    ///
    /// If the nodes reject the commands.
    pub fn move_keys(&self, slot: u16, to: usize, count: u32) -> usize {
        let (from, port) = (&self.nodes[self.master_of(slot)], self.nodes[to].port());
        let keys = from.cli(&[
            "CLUSTER",
            "GETKEYSINSLOT",
            &slot.to_string(),
            &count.to_string(),
        ]);
        for key in keys.array() {
            let moved = from.cli(&[
                "MIGRATE",
                "127.0.0.1",
                &port.to_string(),
                &key.text(),
                "0",
                "5000",
            ]);
            // `NOKEY`: the entry has expired since.
            assert_matches!(moved, Reply::Status(_));
        }
        keys.array().len()
    }

    /// Finishes the move of `slot`. Only the node at index `to` serves it now.
    ///
    /// # Panics
    ///
    /// If the nodes reject the commands.
    pub fn end_move(&self, slot: u16, to: usize) {
        let (slot, from) = (slot.to_string(), self.master_of(slot));
        for node in [to, from] {
            let command = ["CLUSTER", "SETSLOT", &slot, "NODE", &self.ids[to]];
            ok(&self.nodes[node].cli(&command));
        }
    }

    /// Waits until a node other than the one at `index` serves `slot`, and all running nodes agree.
    ///
    /// # Panics
    ///
    /// If this takes a minute.
    pub fn wait_for_failover(&self, slot: u16, index: usize) -> &RedisServer {
        super::eventually("another node is the master", || {
            let knows = |node: &RedisServer| {
                let owner = lines(node).into_iter().find(|line| line.has(slot));
                owner.is_some_and(|line| line.id != self.ids[index])
            };
            let up = self
                .nodes
                .iter()
                .enumerate()
                .filter(|(other, node)| *other != index && node.is_started());
            up.map(|(_, node)| node).all(knows)
        });
        &self.nodes[self.master_of(slot)]
    }

    /// Disconnects the replicas of the master at `index`. They keep their data and get no updates.
    ///
    /// # Panics
    ///
    /// If the master does not respond.
    pub fn pause_replication(&self, index: usize) {
        self.nodes[index].disconnect_replicas();
    }
}

fn ok(reply: &Reply) {
    assert_eq!(*reply, Reply::Status("OK".to_owned()));
}

fn id(node: &RedisServer) -> String {
    node.cli(&["CLUSTER", "MYID"]).text()
}

/// One line of `CLUSTER NODES`: a node as another node, or the node itself, sees it.
struct NodeLine {
    id: String,
    flags: Vec<String>,
    epoch: u64,
    slots: Vec<(u16, u16)>,
}

impl NodeLine {
    fn flag(&self, flag: &str) -> bool {
        self.flags.iter().any(|one| one == flag)
    }

    fn has(&self, slot: u16) -> bool {
        self.slots
            .iter()
            .any(|(first, last)| (*first..=*last).contains(&slot))
    }
}

/// The cluster as `node` sees it. Empty if the node does not respond.
fn lines(node: &RedisServer) -> Vec<NodeLine> {
    let Ok(Reply::Bulk(text)) = node.ask(&[b"CLUSTER", b"NODES"]) else {
        return Vec::new();
    };
    let parse = |line: &str| {
        let cells: Vec<_> = line.split(' ').collect();
        let slots = cells.iter().skip(8).filter(|range| !range.starts_with('['));
        let slots = slots.filter_map(|range| {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            Some((first.parse().ok()?, last.parse().ok()?))
        });
        Some(NodeLine {
            id: cells[0].to_owned(),
            flags: cells[2].split(',').map(str::to_owned).collect(),
            epoch: cells[6].parse().ok()?,
            slots: slots.collect(),
        })
    };
    String::from_utf8_lossy(&text)
        .lines()
        .filter_map(parse)
        .collect()
}
