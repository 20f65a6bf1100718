//! Opens a connection to one host, and logs in.

use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;
use std::{fmt, io};

use lock_core::backend::kit::{CredentialsSource, Resolver, first_to_answer};
use lock_core::backend::{BackendError, BackendErrorCause, BackendErrorKind, plaintext_password};
use tokio::net::TcpStream;
use tonic::{Code, Status};

use super::connection::Connection;
use super::error::{Effect, classify, root_cause};
use super::keys::Keys;
use super::messages::Authenticate;
use super::tls::{self, Tls};
use crate::url::{Member, Url, invalid};

/// The initial login timeout. It grows after a login times out.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The next address is tried after a fifth of this. A lock with a ttl of 10 s must find another
/// member between two renewals.
pub(super) const PACE: Duration = Duration::from_millis(2500);

pub(super) struct Dialer {
    pub(super) url: Url,
    credentials: Option<CredentialsSource>,
}

/// The settings that all attempts to open one connection share.
pub(super) struct Login {
    tls: Option<Tls>,
    user: Option<Authenticate>,
}

impl Dialer {
    pub(super) fn new(url: Url, source: Option<CredentialsSource>) -> Result<Self, BackendError> {
        if source.is_none() && url.user.is_empty() != url.password.is_none() {
            return Err(invalid(
                "write both user and password, or neither, as in etcd://user:password@host",
            ));
        }
        if let Some(files) = &url.tls {
            tls::load(files)?;
        } else if source.is_some() || url.password.is_some() {
            let members = url.members.iter();
            let remote = members.filter(|member| !plaintext_password::is_local(&member.host));
            let remote: Vec<_> = remote.map(Member::to_string).collect();
            plaintext_password::warn(&remote, "use etcds://");
        }
        Ok(Self {
            url,
            credentials: source,
        })
    }

    pub(super) const fn uses_tls(&self) -> bool {
        self.url.tls.is_some()
    }

    pub(super) async fn login(&self) -> Result<Login, BackendError> {
        let mut name = self.url.user.clone();
        let mut password = self.url.password.clone();
        if let Some(source) = &self.credentials {
            let asked = source.ask().await?;
            password = Some(asked.1);
            if !asked.0.is_empty() {
                name = asked.0;
            }
        }
        // The files were readable earlier, so a failure may mean that they are being rotated.
        let tls = self.url.tls.as_ref().map(tls::load).transpose();
        Ok(Login {
            tls: tls.map_err(|error| BackendError::transient(error.to_string()))?,
            user: password.map(|password| Authenticate { name, password }),
        })
    }

    /// Tries the addresses of one member: a host name can resolve to a whole cluster.
    pub(super) async fn open(
        &self,
        member: &Member,
        login: &Login,
    ) -> Result<Connection, BackendError> {
        let resolver = Resolver::default();
        let addresses = resolver.resolve(&member.host, member.port, PACE).await;
        let addresses = addresses.map_err(|error| cannot_connect(member, &error))?;
        let open = |address| async move {
            let mut connection = dial(member, address, login.tls.as_ref()).await?;
            let greeted = self.greet(&mut connection, login.user.clone()).await;
            greeted.map_err(|status| self.refusal(&status, member))?;
            Ok(connection)
        };
        let opened = first_to_answer(&addresses, PACE, open, is_final).await;
        opened.map_err(|error| error.unwrap_or_else(|| self.no_answer(PACE)))
    }

    async fn greet(
        &self,
        connection: &mut Connection,
        user: Option<Authenticate>,
    ) -> Result<(), Status> {
        if let Some(user) = user {
            match connection.call(user).await {
                Ok(answer) => {
                    connection.set_token(&answer.token)?;
                    connection.cluster = answer.header.map(|it| it.cluster_id);
                }
                Err(status) if !status.message().ends_with("authentication is not enabled") => {
                    return Err(status);
                }
                _ => {}
            }
        }
        connection.cluster = self
            .read_cluster_id(connection)
            .await?
            .or(connection.cluster);
        Ok(())
    }

    /// Reads a key, and returns the cluster ID of the response unless the read is denied.
    ///
    /// A member responds to a read only after a majority has confirmed its leader. It checks the
    /// permissions after that, and a user may have them for only a part of the folder.
    pub(super) async fn read_cluster_id(
        &self,
        connection: &Connection,
    ) -> Result<Option<u64>, Status> {
        let any_key = Keys::one(format!("{}\0", self.url.folder).as_bytes());
        match connection.call(any_key.range()).await {
            Ok(found) => Ok(found.header.map(|header| header.cluster_id)),
            Err(status) if status.code() == Code::PermissionDenied => Ok(None),
            Err(status) => Err(status),
        }
    }

    pub(super) fn refusal(&self, status: &Status, member: &Member) -> BackendError {
        if let Some(source) = status.source() {
            let advice = match &self.url.tls {
                None => {
                    "check that this etcd member is running. If it uses TLS, write etcds:// in the \
                     URL"
                }
                Some(_) => {
                    "the server may need a client certificate, or may have rejected the one in the \
                     URL: check the URL parameters cert and key"
                }
            };
            let cause = self.uses_tls().then_some(BackendErrorCause::Tls);
            return cannot_connect(member, source)
                .with_cause(cause)
                .with_advice(advice);
        }
        let error = classify(status, Effect::None, member);
        match self.credentials {
            // The next credentials may be right.
            Some(_) => error.with_kind(BackendErrorKind::Transient),
            None => error,
        }
    }

    pub(super) fn no_answer(&self, limit: Duration) -> BackendError {
        let why = format!("no response within {limit:?}");
        BackendError::transient(format!("cannot connect to {self}: {why}"))
    }
}

async fn dial(
    member: &Member,
    address: SocketAddr,
    tls: Option<&Tls>,
) -> Result<Connection, BackendError> {
    let stream = TcpStream::connect(address).await;
    let stream = stream.and_then(|stream| stream.set_nodelay(true).map(|()| stream));
    let stream = stream.map_err(|error| cannot_connect(member, &error))?;
    let opened = async {
        match tls {
            Some(tls) => {
                let stream = tls.wrap(&member.host, stream).await?;
                Connection::over(stream, "https", member.clone()).await
            }
            None => Connection::over(stream, "http", member.clone()).await,
        }
    };
    let cause = tls.map(|_| BackendErrorCause::Tls);
    opened
        .await
        .map_err(|error| tls::with_remedy(cannot_connect(member, &*error).with_cause(cause)))
}

fn cannot_connect(member: &Member, error: &(dyn Error + 'static)) -> BackendError {
    // rustls uses this kind when either side rejects a certificate.
    let (kind, advice) = match error.downcast_ref::<io::Error>().map(io::Error::kind) {
        Some(io::ErrorKind::InvalidData) => (BackendErrorKind::Permanent, ""),
        // A load balancer without a member behind it does the same, so this may be temporary.
        Some(io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => (
            BackendErrorKind::Transient,
            "if this port has no TLS, write etcd:// instead of etcds://",
        ),
        _ => (BackendErrorKind::Transient, ""),
    };
    let text = format!("cannot connect to {member}: {}", root_cause(error));
    BackendError::new(kind, text).with_advice(advice)
}

/// Whether trying other members is pointless. All members have the same users, but each has its own
/// certificate.
pub(super) fn is_final(error: &BackendError) -> bool {
    error.kind() == BackendErrorKind::Permanent
        && error.known_cause() != Some(BackendErrorCause::Tls)
}

impl fmt::Display for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut members: Vec<_> = self.url.members.iter().map(Member::to_string).collect();
        members.sort();
        f.write_str(&members.join(","))
    }
}
