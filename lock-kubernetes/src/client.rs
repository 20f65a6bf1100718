//! The kube client for a URL. It runs on the library's thread.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use http::header::AUTHORIZATION;
use http::{Response, StatusCode};
use kube::client::AuthError;
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::{Client, Config};
use lock_core::backend::kit::{Connect, LoginPauses, Reconnecting, lock};
use lock_core::backend::plaintext_password::{self, is_local};
use lock_core::backend::{BackendError, BackendErrorCause, BackendErrorKind, SharedRuntime};
use lock_record::kit::{REQUEST_LIMIT, check_file_size, send_over};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::api::{Answer, Api, Body, Call, cause};
use crate::backend::{boxed, checked_namespace};
use crate::kubeconfig::{has_invalid_token, normalize};
use crate::proxy::is_exempt;
use crate::request_limiter::RequestLimiter;
use crate::token_file::TokenFile;

/// How long a credential plugin may take.
const PLUGIN_LIMIT: Duration = Duration::from_secs(60);

/// The cluster and the namespace that a URL selects.
#[derive(Clone)]
pub(crate) struct Cluster {
    pub(crate) namespace: Option<String>,
    pub(crate) context: Option<String>,
    pub(crate) kubeconfig: Option<String>,
    /// The files in `KUBECONFIG` that this client has found so far.
    pub(crate) seen_files: Arc<Mutex<BTreeSet<PathBuf>>>,
}

pub(crate) struct Connection {
    client: Client,
    token_file: Option<TokenFile>,
    namespace: String,
    server: String,
}

impl Cluster {
    /// A kubeconfig file that cannot be read is an error. Using the pod's account in its place
    /// could put the locks into another cluster.
    fn config(&self) -> Result<Config, BackendError> {
        let is_named = self.kubeconfig.is_some() || self.context.is_some();
        let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let in_home = default_kubeconfig().is_some_and(|path| path.exists());
        if !is_named && !is_set("KUBECONFIG") && !in_home {
            let what = "there is no kubeconfig file, and no service account of a pod";
            return Config::incluster().map_err(|error| self.unusable(what, &error));
        }
        let file = self.read_kubeconfig()?;
        let options = KubeConfigOptions {
            context: self.context.clone(),
            ..KubeConfigOptions::default()
        };
        let config = Handle::current().block_on(Config::from_custom_kubeconfig(file, &options));
        config.map_err(|error| match error {
            KubeconfigError::ParseNoProxy(_) => self.unusable("invalid NO_PROXY", &error),
            _ => self.unusable("cannot use the kubeconfig file", &error),
        })
    }

    /// kube reads the kubeconfig files, and the files that they name, without a size limit. So this
    /// checks each of them first.
    fn read_kubeconfig(&self) -> Result<Kubeconfig, BackendError> {
        let check = |what: &str, path: &Path| {
            check_file_size(path)
                .map_err(|error| self.unusable(&format!("cannot read {what}"), &error))
        };
        let mut file = Kubeconfig::default();
        for path in self.kubeconfig_paths()? {
            check("the kubeconfig file", &path)?;
            let next = Kubeconfig::read_from(&path).map_err(|error| self.unreadable(&error))?;
            let next = normalize(&next, &path).unwrap_or(next);
            file = file.merge(next).map_err(|error| self.unreadable(&error))?;
        }
        for (field, path) in named_files(&file) {
            check(field, Path::new(path))?;
        }
        Ok(file)
    }

    /// Skips the missing files in `KUBECONFIG`, as client-go does. A file that has disappeared is
    /// not skipped, because the next one could move held locks to another cluster.
    fn kubeconfig_paths(&self) -> Result<Vec<PathBuf>, BackendError> {
        if let Some(path) = &self.kubeconfig {
            return Ok(vec![path.into()]);
        }
        let list = std::env::var_os("KUBECONFIG").unwrap_or_default();
        let mut paths = Vec::from_iter(std::env::split_paths(&list));
        paths.retain(|path| !path.as_os_str().is_empty());
        if paths.is_empty() {
            let no_home = || self.unreadable(&KubeconfigError::FindPath);
            return Ok(vec![default_kubeconfig().ok_or_else(no_home)?]);
        }
        let mut seen = lock(&self.seen_files);
        paths.retain(|path| seen.contains(path) || path.try_exists().unwrap_or(true));
        seen.extend(paths.iter().cloned());
        if paths.is_empty() {
            // The value is not quoted: it may be the content of a file, with its secrets.
            return Err(BackendError::permanent(format!(
                "cannot connect to {self}: cannot read the kubeconfig file: none of the files in \
                 KUBECONFIG exists"
            )));
        }
        Ok(paths)
    }

    /// Blocks: it reads files, and may run a credential plugin.
    fn open(&self) -> Result<Connection, BackendError> {
        let refuse = |why| BackendError::permanent(format!("cannot connect to {self}: {why}"));
        lock_tls::ensure_default_provider().map_err(refuse)?;
        let mut config = self.config()?;
        if config.accept_invalid_certs {
            return Err(refuse(
                "certificate verification cannot be turned off: replace insecure-skip-tls-verify \
                 by certificate-authority in the kubeconfig file",
            ));
        }
        if has_invalid_token(&config.auth_info) {
            return Err(refuse(
                "the token in the kubeconfig file has several lines or a control character",
            ));
        }
        let host = config.cluster_url.host().unwrap_or_default().to_owned();
        let variable = |name: &str| std::env::var(name).ok();
        config
            .proxy_url
            .take_if(|proxy| is_exempt(&config.cluster_url, proxy, variable));
        // lock-core decides when to retry.
        config.default_retry = false;
        config.connect_timeout = Some(REQUEST_LIMIT);
        let namespace = self.namespace.as_ref().unwrap_or(&config.default_namespace);
        let namespace = checked_namespace(namespace.clone())?;
        let port = config.cluster_url.port_u16().unwrap_or(443);
        let has_token = config.auth_info.token.is_some() || config.auth_info.token_file.is_some();
        if has_token && config.cluster_url.scheme_str() == Some("http") && !is_local(&host) {
            plaintext_password::warn(std::slice::from_ref(&host), "use an https:// server");
        }
        let token_file = TokenFile::take_from(&mut config.auth_info)
            .map_err(|error| self.unusable("cannot read tokenFile", &error))?;
        let client = Client::try_from(config);
        Ok(Connection {
            client: client.map_err(|error| self.cannot_log_in(&error))?,
            token_file,
            namespace,
            server: format!("{host}:{port}"),
        })
    }

    fn unusable(&self, what: &str, error: &(dyn Error + 'static)) -> BackendError {
        let cause = cause(error);
        BackendError::permanent(format!("cannot connect to {self}: {what}: {cause}"))
    }

    /// For a syntax error, reports only the position, because the parser's message quotes the file.
    fn unreadable(&self, error: &KubeconfigError) -> BackendError {
        let failure = self.unusable("cannot read the kubeconfig file", error);
        if let KubeconfigError::Parse(error) = error
            && let Some(position) = error.location()
        {
            let line = position.line();
            let column = position.column();
            return BackendError::permanent(format!("{failure} at line {line}, column {column}"));
        }
        failure
    }

    /// Running a credential plugin can fail temporarily, or another part of the program may have
    /// reaped its process.
    fn cannot_log_in(&self, error: &kube::Error) -> BackendError {
        let failure = self.unusable("cannot log in", error);
        match error {
            kube::Error::Auth(AuthError::AuthExecStart(cause))
                if !matches!(
                    cause.kind(),
                    ErrorKind::NotFound | ErrorKind::PermissionDenied
                ) =>
            {
                failure.with_kind(BackendErrorKind::Transient)
            }
            _ => failure,
        }
    }
}

fn default_kubeconfig() -> Option<PathBuf> {
    Some(std::env::home_dir()?.join(".kube/config"))
}

/// The fields of a kubeconfig file that name a file for kube to read, with its path. [`TokenFile`]
/// has its own limit.
fn named_files(file: &Kubeconfig) -> impl Iterator<Item = (&'static str, &String)> {
    let clusters = file.clusters.iter().flat_map(|named| &named.cluster);
    let users = file.auth_infos.iter().flat_map(|named| &named.auth_info);
    let of_clusters =
        clusters.map(|cluster| ("certificate-authority", &cluster.certificate_authority));
    let of_users = users.flat_map(|user| {
        [
            ("client-certificate", &user.client_certificate),
            ("client-key", &user.client_key),
        ]
    });
    let fields = of_clusters.chain(of_users);
    fields.filter_map(|(field, path)| Some((field, path.as_ref()?)))
}

impl fmt::Display for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let namespace = self.namespace.as_deref().unwrap_or_default();
        write!(f, "kubernetes://{namespace}")?;
        if let Some(context) = &self.context {
            write!(f, " in the context {context}")?;
        }
        match &self.kubeconfig {
            Some(file) => write!(f, " of {file}"),
            None => Ok(()),
        }
    }
}

impl Connect for Cluster {
    type Connection = Connection;

    async fn connect(&self) -> Result<Connection, BackendError> {
        let cluster = self.clone();
        match timeout(PLUGIN_LIMIT, spawn_blocking(move || cluster.open())).await {
            Ok(Ok(connection)) => connection,
            _ => Err(BackendError::transient(format!(
                "cannot connect to {self}: the credential plugin did not respond"
            ))),
        }
    }

    /// Returns `false` once the client certificate from a credential plugin has expired.
    fn is_usable(&self, connection: &Connection) -> bool {
        let end = *connection.client.valid_until();
        end.is_none_or(|end| SystemTime::from(end).elapsed().is_err())
    }
}

impl Connection {
    async fn send(&self, call: Call) -> Result<Response<Body>, BackendError> {
        let mut request = call.into_request(&self.namespace)?;
        if let Some(file) = &self.token_file {
            request.headers_mut().insert(AUTHORIZATION, file.header());
        }
        boxed(self.client.send(request.map(Into::into)).await)
    }
}

pub(crate) struct OwnClient {
    pool: Reconnecting<Cluster>,
    runtime: SharedRuntime,
    limiter: RequestLimiter,
    /// The backoff until the first successful login. It applies to every request, because each one
    /// authenticates.
    pauses: LoginPauses,
}

impl OwnClient {
    pub(crate) fn new(cluster: Cluster) -> Result<Self, BackendError> {
        let no_thread = || BackendError::transient("cannot start the library's background thread");
        let runtime = SharedRuntime::get().ok_or_else(no_thread)?;
        Ok(Self {
            pool: Reconnecting::on(runtime.clone(), cluster),
            runtime,
            limiter: RequestLimiter::new(),
            pauses: LoginPauses::default(),
        })
    }
}

#[async_trait]
impl Api for OwnClient {
    async fn open(&self, call: Call) -> Result<Response<Body>, BackendError> {
        let request = send_over(&self.pool, &self.runtime, |open| async move {
            open.send(call).await
        });
        request.await
    }

    async fn ask(self: Arc<Self>, call: Call) -> Result<Answer, BackendError> {
        let this = Arc::clone(&self);
        let request = send_over(&self.pool, &self.runtime, |open| async move {
            let answer = this
                .limiter
                .send(call, |call| Answer::of(open.send(call)))
                .await;
            let answer = answer.map_err(|error| match error.known_cause() {
                // The error is permanent only until a request has succeeded.
                Some(BackendErrorCause::Tls) => error.with_kind(BackendErrorKind::Permanent),
                _ => error,
            });
            let answer = answer.map_err(|error| error.with_prefix(&open.server))?;
            match answer.status {
                // The kubeconfig file may have new credentials by now.
                StatusCode::UNAUTHORIZED => this.pool.discard(&open),
                // As an error, this replaces the pool: the address may point to another server.
                status if status.is_server_error() => {}
                _ => return Ok(answer),
            }
            Err(answer.into_error())
        });
        self.pauses.run(self.pool.connector(), request).await
    }

    fn retries(&self) -> bool {
        false
    }

    fn runtime(&self) -> Option<&Handle> {
        Some(self.runtime.handle())
    }
}
