//! Finds out whether all hosts of the URL belong to one cluster. Separate clusters do not share
//! locks, so a client that sees two of them at the same time makes no attempts.
//!
//! Each new connection starts a survey in the background. Its cluster is the *home* cluster.
//!
//! - A host that the home cluster lists as a member is not contacted, so it delays nothing if it is
//!   down. It may have left for another cluster, but the clients there find our host and refuse.
//! - Any other host, such as a proxy, gets a connection of its own. Attempts wait for the result,
//!   because two processes that list the hosts in different orders would both get their first lock.
//!   That wait is short, and happens once.
//! - A host is checked again until it is known to belong to the home cluster. So the survey notices
//!   a host that starts later, and a conflict that an operator has resolved.

use std::sync::Arc;

use futures_util::future::{join, join_all};
use lock_core::backend::kit::boxed;
use lock_core::backend::{BackendError, BackendErrorCause};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::connection::Connection;
use super::dialer::{CONNECT_TIMEOUT, Dialer, Login, PACE};
use super::messages::{LeaseGrant, LeaseTimeToLive, MemberList};
use crate::url::Member;

/// The ttl in seconds of a lease that identifies a cluster. It is far longer than a check takes.
const MARKER_TTL: i64 = 60;

/// What the survey knows about a host.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// Attempts wait for the verdict.
    Pending,
    /// The host is down, or its check has failed.
    Unknown,
    Home,
    /// The host belongs to another cluster, which has this ID if the host has reported it.
    Foreign(Option<u64>),
}

impl Verdict {
    const fn is_foreign(self) -> bool {
        matches!(self, Self::Foreign(_))
    }

    fn stop_waiting(&mut self) {
        if *self == Self::Pending {
            *self = Self::Unknown;
        }
    }
}

/// The survey of one connection. Dropping it stops its task.
pub(super) struct Survey {
    home: Member,
    cluster: Option<u64>,
    /// One verdict for each host of the URL, in its order.
    verdicts: watch::Receiver<Vec<(Member, Verdict)>>,
    task: AbortHandle,
}

impl Survey {
    /// Starts a survey for `home`. It keeps the verdicts of `previous` that still apply, so that a
    /// failover does not wait for the host that has failed. Its task runs on the current runtime.
    pub(super) fn start(
        dialer: Arc<Dialer>,
        login: Login,
        home: &Connection,
        previous: Option<&Self>,
    ) -> Self {
        let previous = previous.filter(|survey| survey.leads_home(home));
        let is_confirmed = previous.is_some_and(|survey| survey.is_home(&home.member));
        let verdict_of = |host: &Member| match previous.map(|survey| survey.verdict(host)) {
            _ if *host == home.member => Verdict::Home,
            Some(verdict) if is_confirmed || verdict.is_foreign() => verdict,
            _ => Verdict::Pending,
        };
        let hosts = dialer.url.members.iter();
        let verdicts = hosts.map(|host| (host.clone(), verdict_of(host)));
        let (sender, verdicts) = watch::channel(verdicts.collect());
        let surveyor = Surveyor {
            dialer,
            login,
            home: home.clone(),
            verdicts: sender,
        };
        Self {
            home: home.member.clone(),
            cluster: home.cluster,
            verdicts,
            task: Handle::current()
                .spawn(boxed(surveyor.run()))
                .abort_handle(),
        }
    }

    fn verdict(&self, host: &Member) -> Verdict {
        let verdicts = self.verdicts.borrow();
        let found = verdicts.iter().find(|(other, _)| other == host);
        found.map_or(Verdict::Unknown, |(_, verdict)| *verdict)
    }

    /// Whether `host` is known to belong to the home cluster.
    pub(super) fn is_home(&self, host: &Member) -> bool {
        self.verdict(host) == Verdict::Home
    }

    /// Whether a new connection leads to the home cluster. Two clusters can have the same ID.
    pub(super) fn leads_home(&self, connection: &Connection) -> bool {
        self.verdict(&connection.member) != Verdict::Foreign(connection.cluster)
            && !are_different(self.cluster, connection.cluster)
    }

    /// Waits for the pending verdicts, and returns a host of another cluster if there is one.
    pub(super) async fn foreign_host(&self) -> Result<Option<Member>, BackendError> {
        let mut verdicts = self.verdicts.clone();
        let decided =
            verdicts.wait_for(|all| all.iter().all(|(_, verdict)| *verdict != Verdict::Pending));
        let stopped = |_| BackendError::transient("the library's background thread has stopped");
        let decided = decided.await.map_err(stopped)?;
        let foreign = decided.iter().find(|(_, verdict)| verdict.is_foreign());
        Ok(foreign.map(|(host, _)| host.clone()))
    }

    /// The transient error for a `host` of another cluster.
    pub(super) fn conflict_with(&self, host: &Member) -> BackendError {
        let home = &self.home;
        BackendError::transient(format!(
            "etcd at {home} and etcd at {host} belong to different clusters, so a lock could have \
             two holders"
        ))
        .with_advice(
            "list only hosts of one cluster in the URL, or join the hosts into one cluster",
        )
    }
}

impl Drop for Survey {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Whether both cluster IDs are known, and differ.
fn are_different(one: Option<u64>, other: Option<u64>) -> bool {
    one.zip(other).is_some_and(|(one, other)| one != other)
}

/// The task of a survey.
struct Surveyor {
    dialer: Arc<Dialer>,
    login: Login,
    home: Connection,
    verdicts: watch::Sender<Vec<(Member, Verdict)>>,
}

impl Surveyor {
    async fn run(self) {
        if self.unconfirmed_hosts().is_empty() {
            return;
        }
        let check_all = async {
            self.accept_members().await;
            let hosts = self.unconfirmed_hosts();
            join_all(hosts.iter().map(|host| self.check_until_home(host))).await;
        };
        // An unresponsive host gets as long as it would if it were the first one in the URL.
        let limit_wait = async {
            sleep(PACE.mul_f64(0.2)).await;
            self.verdicts.send_modify(|verdicts| {
                for (_, verdict) in verdicts {
                    verdict.stop_waiting();
                }
            });
        };
        join(check_all, limit_wait).await;
    }

    fn unconfirmed_hosts(&self) -> Vec<Member> {
        let verdicts = self.verdicts.borrow();
        let others = verdicts
            .iter()
            .filter(|(_, verdict)| *verdict != Verdict::Home);
        others.map(|(host, _)| host.clone()).collect()
    }

    fn update(&self, host: &Member, change: impl Fn(&mut Verdict)) {
        self.verdicts.send_modify(|verdicts| {
            for (_, verdict) in verdicts.iter_mut().filter(|(other, _)| other == host) {
                change(verdict);
            }
        });
    }

    /// Accepts the hosts that the home cluster lists as its members.
    async fn accept_members(&self) {
        let Ok(Ok(list)) = timeout(CONNECT_TIMEOUT, self.home.call(MemberList {})).await else {
            return;
        };
        let is_listed = |host: &Member| {
            let urls = list.members.iter().flat_map(|member| &member.client_urls);
            let mut addresses = urls.filter_map(|url| url.split_once("://"));
            addresses.any(|(_, address)| address.eq_ignore_ascii_case(&host.to_string()))
        };
        // Otherwise the cluster has other names than we do, and its `localhost` is not ours.
        if !is_listed(&self.home.member) {
            return;
        }
        self.verdicts.send_modify(|verdicts| {
            for (host, verdict) in verdicts {
                if is_listed(host) && !verdict.is_foreign() {
                    *verdict = Verdict::Home;
                }
            }
        });
    }

    /// A check without a result keeps the last verdict: behind a network partition, the other
    /// cluster may still grant locks.
    async fn check_until_home(&self, host: &Member) {
        loop {
            let found = timeout(CONNECT_TIMEOUT, self.check(host)).await;
            let found = found.ok().flatten();
            match found {
                Some(found) => self.update(host, |verdict| *verdict = found),
                None => self.update(host, Verdict::stop_waiting),
            }
            if found == Some(Verdict::Home) || self.home.is_closed() {
                return;
            }
            sleep(CONNECT_TIMEOUT).await;
        }
    }

    /// Servers with default settings have the same cluster ID, so this also asks `host` for a new
    /// lease of the home cluster. That lease proves too that both clusters run at the same time.
    async fn check(&self, host: &Member) -> Option<Verdict> {
        let other = match self.dialer.open(host, &self.login).await {
            Ok(other) => other,
            // The password may have been rotated since our login.
            Err(error) if error.known_cause() == Some(BackendErrorCause::Credentials) => {
                return None;
            }
            Err(_) => return Some(Verdict::Unknown),
        };
        let lease = self.home.call(LeaseGrant { ttl: MARKER_TTL }).await.ok()?;
        let foreign = Verdict::Foreign(other.cluster);
        if are_different(lease.header.map(|header| header.cluster_id), other.cluster) {
            return Some(foreign);
        }
        // After a read, a member has applied all earlier writes of its cluster.
        self.dialer.read_cluster_id(&other).await.ok()?;
        let question = LeaseTimeToLive {
            id: lease.id,
            keys: false,
        };
        let is_known = other.call(question).await.ok()?.ttl > 0;
        Some(if is_known { Verdict::Home } else { foreign })
    }
}
