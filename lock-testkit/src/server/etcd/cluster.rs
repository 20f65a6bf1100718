//! An etcd cluster of three members, and the network between them.

use super::EtcdServer;
use super::peers::Peers;
use crate::server::eventually;

/// An etcd cluster of three members. Its methods panic if the cluster does not do what they ask
/// for.
#[derive(Debug)]
pub struct EtcdCluster {
    /// The members.
    pub members: [EtcdServer; 3],
    peers: Peers,
}

impl EtcdCluster {
    /// Starts the members, and waits until they have a leader.
    #[must_use]
    pub fn start() -> Self {
        Self::start_behind(|port| port)
    }

    /// The same, with proxies between the members. `proxy` maps a member's port to its proxy's.
    #[must_use]
    pub fn start_behind(proxy: impl FnMut(u16) -> u16) -> Self {
        let mut members = [(); 3].map(|()| EtcdServer::new(&["--pre-vote"]));
        let ports = members
            .each_ref()
            .map(|it| it.peer_port.number())
            .map(proxy);
        let peers = Peers::start(&ports);
        for (member, port) in members.iter_mut().zip(&peers.ports) {
            member.join(*port, &peers.ports);
            member.spawn();
        }
        members.iter_mut().for_each(EtcdServer::await_start);
        Self { members, peers }
    }

    /// A URL with all members, which begins with the one at index `first`.
    #[must_use]
    pub fn url(&self, first: usize) -> String {
        let members = self.members.iter().cycle().skip(first).take(3);
        let members: Vec<_> = members
            .map(|it| format!("127.0.0.1:{}", it.port()))
            .collect();
        format!("etcd://{}", members.join(","))
    }

    /// Waits until all members run and have a leader, and returns its index.
    #[must_use]
    pub fn leader(&self) -> usize {
        let mut leaders = Vec::new();
        eventually("all members have one leader", || {
            let is = |member: &EtcdServer, what| member.metric(what) == Some(1.0);
            let members = self.members.iter().enumerate();
            let leading = members.filter(|(_, it)| is(it, "etcd_server_is_leader "));
            leaders = leading.map(|(index, _)| index).collect();
            leaders.len() == 1
                && self
                    .members
                    .iter()
                    .all(|it| is(it, "etcd_server_has_leader "))
        });
        leaders.pop().expect("there is a leader")
    }

    /// Drops all data between the member at this index and the others. Clients still reach it.
    /// `None` heals the partition.
    pub fn cut_off(&self, member: Option<usize>) {
        self.peers.cut_off(member);
    }
}
