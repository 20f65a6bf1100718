//! Chooses the member for a new connection: one that has a leader, in the cluster that has our
//! locks.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::force::Finding;
use lock_core::backend::kit::{
    Connect, CredentialsSource, LoginPauses, LoginTimeout, first_to_answer, lock, within,
};
use lock_core::backend::{BackendError, BackendErrorKind, plaintext_password};

use super::connection::Connection;
use super::dialer::{CONNECT_TIMEOUT, Dialer, Login, PACE, is_final};
use super::messages::LeaseTimeToLive;
use super::survey::Survey;
use crate::url::{Member, Url};

pub(crate) struct Connector {
    dialer: Arc<Dialer>,
    /// The index of the member to try first. It is the one after the last connection's member,
    /// because a connection is replaced when its member is down, is unresponsive or has no leader.
    preferred: AtomicUsize,
    /// The survey of the last connection.
    survey: Mutex<Option<Arc<Survey>>>,
    /// Whether an attempt has been allowed.
    has_allowed_attempt: AtomicBool,
    login_timeout: LoginTimeout,
    pauses: LoginPauses,
}

impl Connector {
    pub(crate) fn new(url: Url, source: Option<CredentialsSource>) -> Result<Self, BackendError> {
        Ok(Self {
            dialer: Arc::new(Dialer::new(url, source)?),
            preferred: AtomicUsize::new(0),
            survey: Mutex::new(None),
            has_allowed_attempt: AtomicBool::new(false),
            login_timeout: LoginTimeout::growing(CONNECT_TIMEOUT),
            pauses: LoginPauses::default(),
        })
    }

    /// Makes the next connection go to `member` again, because only the login has to be renewed.
    pub(super) fn prefer(&self, member: &Member) {
        let index = self.dialer.url.members.iter().position(|it| it == member);
        self.preferred.store(index.unwrap_or(0), Ordering::Relaxed);
    }

    /// Waits until attempts no longer have to wait for an unresponsive host.
    pub(crate) async fn finish_survey(&self) {
        let survey = lock(&self.survey).clone();
        if let Some(survey) = survey {
            let _ = survey.foreign_host().await;
        }
    }

    /// Fails if the hosts belong to several clusters. It sends no request, and needs an earlier
    /// connection.
    ///
    /// The error is transient once locks have worked, so that a stray server ends no candidate.
    pub(crate) async fn allow_attempt(&self) -> Result<(), BackendError> {
        let survey = lock(&self.survey).clone();
        if let Some(survey) = survey
            && let Some(host) = survey.foreign_host().await?
        {
            let error = survey.conflict_with(&host);
            return Err(if self.has_allowed_attempt.load(Ordering::Relaxed) {
                error
            } else {
                error.with_kind(BackendErrorKind::Permanent)
            });
        }
        self.has_allowed_attempt.store(true, Ordering::Relaxed);
        Ok(())
    }

    pub(crate) fn diagnose_tls(&self) -> Finding {
        let is_local = |member: &Member| plaintext_password::is_local(&member.host);
        let is_local = self.dialer.url.members.iter().all(is_local);
        Finding::tls(self.dialer.uses_tls(), is_local, "use etcds://")
    }

    /// Connects to each of several members. Servers with default settings have the same cluster ID,
    /// so each is also asked whether it knows `lease`.
    pub(crate) async fn diagnose_hosts(&self, lease: i64) -> Vec<Finding> {
        let cluster_of = async |member| {
            let login = self.dialer.login().await?;
            let ask = async {
                let connection = self.dialer.open(member, &login).await?;
                let left = connection
                    .call(LeaseTimeToLive {
                        id: lease,
                        keys: false,
                    })
                    .await;
                let left = left
                    .map_err(|status| self.dialer.refusal(&status, member))?
                    .ttl;
                Ok(Some(format!("{:?} {}", connection.cluster, left > 0)))
            };
            within(CONNECT_TIMEOUT, ask).await
        };
        let members = &self.dialer.url.members;
        if members.len() == 1 {
            return Vec::new();
        }
        let mut asked = Vec::new();
        for member in members {
            asked.push(cluster_of(member));
        }
        let clusters = join_all(asked).await;
        Finding::of_hosts(
            members
                .iter()
                .map(Member::to_string)
                .zip(clusters)
                .collect(),
        )
    }

    async fn open_any(&self) -> Result<Connection, BackendError> {
        let login = self.dialer.login().await?;
        let previous = lock(&self.survey).clone();
        let previous = previous.as_deref();
        let restored = Mutex::new(None);
        let opened = self.open_home(&login, previous, &restored).await;
        // No host responds for the previous cluster, so the new one has replaced it.
        let connection = opened.or_else(|error| lock(&restored).take().ok_or(error))?;
        let survey = Survey::start(Arc::clone(&self.dialer), login, &connection, previous);
        *lock(&self.survey) = Some(Arc::new(survey));
        Ok(connection)
    }

    /// Connects to the cluster of the `previous` connection, or to any cluster without one. A
    /// connection to another cluster is set aside in `restored`.
    async fn open_home(
        &self,
        login: &Login,
        previous: Option<&Survey>,
        restored: &Mutex<Option<Connection>>,
    ) -> Result<Connection, BackendError> {
        let open_member = |member: Member| async move {
            let opened = self.dialer.open(&member, login).await;
            let Some(previous) = previous else {
                return opened;
            };
            // Another cluster has other users, so its error must not end the search.
            let connection = opened.map_err(|error| {
                if previous.is_home(&member) {
                    error
                } else {
                    error.with_kind(BackendErrorKind::Transient)
                }
            })?;
            if previous.leads_home(&connection) {
                return Ok(connection);
            }
            *lock(restored) = Some(connection);
            Err(previous.conflict_with(&member))
        };
        let mut members: Vec<_> = self
            .dialer
            .url
            .members
            .iter()
            .cloned()
            .enumerate()
            .collect();
        members.rotate_left(self.preferred.load(Ordering::Relaxed));
        // A member that is down must not hide that the others have no leader.
        let failures = &Mutex::new(BTreeMap::new());
        let failures = || lock(failures);
        let open = |(index, member): (usize, Member)| async move {
            let opened = open_member(member).await;
            match &opened {
                Ok(_) => self
                    .preferred
                    .store(index.saturating_add(1), Ordering::Relaxed),
                Err(error) => drop(failures().insert(index, error.clone())),
            }
            opened
        };
        let opening = first_to_answer(&members, PACE, open, is_final);
        let limit = self.login_timeout.get();
        match self.login_timeout.run(opening, |_| None).await {
            Ok(connection) => Ok(connection),
            Err(Some(error)) if is_final(&error) => Err(error),
            Err(Some(error)) => {
                let (failures, mut kind) = (failures(), error.kind());
                let is_lasting = |it: &&BackendError| it.kind() == BackendErrorKind::Permanent;
                if failures.values().filter(is_lasting).count() < members.len() {
                    kind = BackendErrorKind::Transient;
                }
                let all: Vec<_> = failures.values().map(ToString::to_string).collect();
                Err(BackendError::new(kind, all.join("; ")).with_cause(error.known_cause()))
            }
            Err(None) => Err(self.dialer.no_answer(limit)),
        }
    }
}

impl Connect for Connector {
    type Connection = Connection;

    async fn connect(&self) -> Result<Connection, BackendError> {
        self.pauses.run(self, self.open_any()).await
    }

    fn is_usable(&self, connection: &Connection) -> bool {
        !connection.is_closed()
    }

    fn hedge_after(&self) -> Option<Duration> {
        Some(CONNECT_TIMEOUT)
    }
}

impl fmt::Display for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.dialer.fmt(f)
    }
}
