//! Which node of a cluster has which slot.

use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;
use std::time::Duration;

use lock_core::backend::{LockKey, Moment};

use crate::connect::endpoint::Address;
use crate::errors::failure::Failure;
use crate::reply::Reply;

const SLOTS: u16 = 16384;

/// How often the slot map is read while no request fails. Otherwise a client that uses one node
/// would know only old addresses once all nodes have new ones.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// The slot of `key`: of its hash tag, if it has one.
pub(crate) fn slot(key: &str) -> u16 {
    let hashed = LockKey::__hash_tag(key).unwrap_or(key);
    crc16::State::<crc16::XMODEM>::calculate(hashed.as_bytes()) % SLOTS
}

/// The smallest number that hashes to the slot `wanted`, for use as a hash tag.
pub(super) fn tag_in_slot(wanted: u16) -> u32 {
    /// The numbers below this one reach all slots.
    const END: u32 = 110_000;
    static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
        let mut tags = vec![0; SLOTS.into()];
        for tag in (0..END).rev() {
            if let Some(place) = tags.get_mut(usize::from(slot(&tag.to_string()))) {
                *place = tag;
            }
        }
        tags
    });
    TAGS.get(usize::from(wanted)).copied().unwrap_or_default()
}

/// First and last slot of a range, and the node that has them.
pub(super) type Range = (u16, u16, Address);

/// The last known mapping from slots to nodes.
#[derive(Default)]
pub(super) struct SlotMap {
    /// Sorted.
    ranges: Vec<Range>,
    /// Slots that have moved since the ranges were read.
    moved: HashMap<u16, Address>,
    /// The ids of the nodes that have slots.
    primaries: HashSet<Vec<u8>>,
    /// When the ranges were read, or [`begin_refresh`](Self::begin_refresh) returned `true`.
    refreshed: Option<Moment>,
}

impl SlotMap {
    pub(super) fn owner(&self, slot: u16) -> Option<&Address> {
        self.moved.get(&slot).or_else(|| {
            let index = self.ranges.partition_point(|(_, last, _)| *last < slot);
            let (first, _, owner) = self.ranges.get(index)?;
            (*first <= slot).then_some(owner)
        })
    }

    /// The lowest slot that `node` had when the ranges were read.
    pub(super) fn lowest_slot(&self, node: &Address) -> Option<u16> {
        let range = self.ranges.iter().find(|(_, _, owner)| owner == node);
        range.map(|(first, ..)| *first)
    }

    /// All nodes that have slots.
    pub(super) fn owners(&self) -> Vec<Address> {
        let owners = self.ranges.iter().map(|(_, _, owner)| owner);
        let mut owners: Vec<_> = owners.chain(self.moved.values()).collect();
        owners.sort_unstable();
        owners.dedup();
        owners.into_iter().cloned().collect()
    }

    pub(super) fn set_owner(&mut self, slot: u16, owner: &Address) {
        self.moved.insert(slot, owner.clone());
    }

    pub(super) fn replace(&mut self, mut ranges: Vec<Range>) {
        ranges.sort_unstable();
        self.ranges = ranges;
        self.moved.clear();
        self.refreshed = Some(Moment::now());
    }

    /// Reads the ids in a reply to `CLUSTER SLOTS`. Returns whether a primary has lost all its
    /// slots. A node that only has a new address keeps its id.
    pub(super) fn replace_primaries(&mut self, reply: &Reply) -> bool {
        let ids =
            items(reply)
                .iter()
                .filter_map(|range| match items(items(range).get(2)?).get(2)? {
                    Reply::Text(id) => Some(id.clone()),
                    _ => None,
                });
        let former = std::mem::replace(&mut self.primaries, ids.collect());
        !former.is_subset(&self.primaries)
    }

    /// Identifies the cluster, regardless of its host names.
    pub(super) fn least_primary_id(&self) -> Option<String> {
        String::from_utf8(self.primaries.iter().min()?.clone()).ok()
    }

    /// Whether the caller must read the ranges again, because they are old. Returns `true` once per
    /// [`REFRESH_INTERVAL`].
    pub(super) fn begin_refresh(&mut self) -> bool {
        let is_old = |refreshed: Moment| refreshed.elapsed() >= REFRESH_INTERVAL;
        let begins = self.refreshed.is_some_and(is_old);
        if begins {
            self.refreshed = Some(Moment::now());
        }
        begins
    }
}

fn items(reply: &Reply) -> &[Reply] {
    match reply {
        Reply::List(items) => items,
        _ => &[],
    }
}

/// Parses the reply of the node at `from` to `CLUSTER SLOTS`. Leaves out nodes without a host.
pub(super) fn parse_ranges(reply: &Reply, from: &Address) -> Option<Vec<Range>> {
    match reply {
        Reply::List(ranges) => {
            let ranges = ranges.iter().map(|range| parse_range(range, from));
            let ranges: Vec<_> = ranges.collect::<Option<_>>()?;
            let ranges = ranges.into_iter();
            let known = ranges.filter_map(|(first, last, owner)| Some((first, last, owner?)));
            Some(known.collect())
        }
        _ => None,
    }
}

fn parse_range(reply: &Reply, from: &Address) -> Option<(u16, u16, Option<Address>)> {
    let Reply::List(parts) = reply else {
        return None;
    };
    let [
        Reply::Number(first),
        Reply::Number(last),
        Reply::List(owner),
        ..,
    ] = parts.as_slice()
    else {
        return None;
    };
    let (host, port) = match owner.as_slice() {
        [Reply::Text(host), Reply::Number(port), ..] => {
            (String::from_utf8(host.clone()).ok()?, port)
        }
        [Reply::Nil, Reply::Number(port), ..] => (String::new(), port),
        _ => return None,
    };
    let port = u16::try_from(*port).ok()?;
    Some((
        u16::try_from(*first).ok()?,
        u16::try_from(*last).ok()?,
        address(&host, port, from),
    ))
}

/// An empty host means the one that the reply came from. `?` means that the node has none: the
/// cluster names its nodes by host name, and this one has not announced any.
fn address(host: &str, port: u16, from: &Address) -> Option<Address> {
    match (host, from) {
        ("?", _) => None,
        ("", Address::Tcp(host, _)) => Some(Address::Tcp(host.clone(), port)),
        _ => Some(Address::Tcp(host.to_owned(), port)),
    }
}

/// The node to which a request is redirected.
pub(super) struct Redirection {
    pub(super) slot: Option<u16>,
    pub(super) to: Address,
    /// Whether the redirection is for this request only, which must directly follow `ASKING`.
    pub(super) asking: bool,
}

/// Parses `MOVED slot host:port` and `ASK slot host:port` from the node at `from`.
pub(super) fn parse_redirection(failure: &Failure, from: &Address) -> Option<Redirection> {
    let mut words = failure.server_error()?.split(' ');
    let asking = match words.next()? {
        "MOVED" => false,
        "ASK" => true,
        _ => return None,
    };
    let slot = words.next()?.parse().ok();
    let (host, port) = words.next()?.rsplit_once(':')?;
    Some(Redirection {
        slot,
        to: address(host, port.parse().ok()?, from)?,
        asking,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_has_a_tag() {
        for wanted in 0..SLOTS {
            assert_eq!(slot(&tag_in_slot(wanted).to_string()), wanted);
        }
    }
    use crate::errors::failure::FailureKind;

    fn node(port: u16) -> Address {
        Address::Tcp("h".to_owned(), port)
    }

    #[test]
    fn slots_are_those_of_the_cluster_specification() {
        // The specification's test vector is the CRC of "123456789": 0x31C3.
        assert_eq!(slot("123456789"), 0x31c3 % SLOTS);
        assert_eq!(slot("{user1000}.following"), slot("user1000"));
        assert_eq!(slot("foo{}{bar}"), slot("foo{}{bar}"));
        assert_ne!(slot("foo{}{bar}"), slot("bar"));
        assert_eq!(slot("foo{{bar}}zap"), slot("{bar"));
    }

    #[test]
    fn a_new_address_is_no_failover() {
        let mut map = SlotMap::default();
        let mut has_failed_over = |port, id: &str| {
            let owner = vec![Reply::Nil, Reply::Number(port), Reply::Text(id.into())];
            let range = vec![Reply::Number(0), Reply::Number(9), Reply::List(owner)];
            map.replace_primaries(&Reply::List(vec![Reply::List(range)]))
        };
        assert!(!has_failed_over(1, "a"));
        assert!(!has_failed_over(2, "a"));
        assert!(has_failed_over(3, "b"));
    }

    #[test]
    fn a_slot_belongs_to_its_range_until_it_moves() {
        let mut map = SlotMap::default();
        assert_eq!(map.owner(1), None);
        map.replace(vec![(5, 9, node(2)), (0, 4, node(1))]);
        assert_eq!(map.owner(4), Some(&node(1)));
        assert_eq!(map.owner(5), Some(&node(2)));
        assert_eq!(map.owner(10), None);
        map.set_owner(5, &node(3));
        assert_eq!(map.owner(5), Some(&node(3)));
        assert_eq!(map.owner(6), Some(&node(2)));
        assert_eq!(map.owners(), [1, 2, 3].map(node));
        map.replace(vec![(0, 9, node(2))]);
        assert_eq!(map.owner(5), Some(&node(2)));
        assert_eq!(map.owners(), [node(2)]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_ranges_are_read_again_once_a_minute() {
        let mut map = SlotMap::default();
        assert!(!map.begin_refresh(), "they were never read");
        map.replace(vec![(0, 9, node(1))]);
        for _ in 0..2 {
            tokio::time::advance(REFRESH_INTERVAL / 2).await;
            assert!(!map.begin_refresh());
            tokio::time::advance(REFRESH_INTERVAL / 2).await;
            assert!(map.begin_refresh());
        }
    }

    #[test]
    fn an_empty_host_is_where_the_node_was_asked_and_a_question_mark_is_nowhere() {
        let text = |text: &str| Reply::Text(text.as_bytes().to_vec());
        let row = |host| {
            let owner = Reply::List(vec![host, Reply::Number(7), text("id")]);
            Reply::List(vec![Reply::List(vec![
                Reply::Number(0),
                Reply::Number(16383),
                owner,
            ])])
        };
        for (host, expected) in [(text("x"), "x"), (text(""), "h"), (Reply::Nil, "h")] {
            let ranges = parse_ranges(&row(host), &node(1)).unwrap();
            assert_eq!(ranges, [(0, 16383, Address::Tcp(expected.to_owned(), 7))]);
        }
        assert_eq!(parse_ranges(&row(text("?")), &node(1)), Some(vec![]));
        assert!(parse_ranges(&text("x"), &node(1)).is_none());
    }

    #[test]
    fn redirections_name_a_node() {
        let parse = |text| {
            let failure = Failure::new(FailureKind::ServerError, text);
            let parsed = parse_redirection(&failure, &node(1));
            parsed.map(|it| (it.slot, it.to, it.asking))
        };
        let x = Address::Tcp("x".to_owned(), 7);
        assert_eq!(parse("MOVED 3 x:7"), Some((Some(3), x, false)));
        assert_eq!(parse("ASK 3 :7"), Some((Some(3), node(7), true)));
        assert_eq!(parse("MOVED 3 x"), None);
        assert_eq!(parse("MOVED 3 ?:7"), None);
        assert_eq!(parse("TRYAGAIN x"), None);
    }
}
