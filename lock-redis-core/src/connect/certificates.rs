//! The certificate files of a URL, and the errors if either side rejects the other's certificate.

use lock_core::backend::kit::{boxed, read_credentials_file};
use lock_tls::{Connector, Remedies, Settings, UrlFiles};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::connect::endpoint::{Address, Endpoint};
use crate::connect::server_url::TlsFile;
use crate::errors::failure::{Failure, FailureKind};

/// The TLS alerts with which a server rejects the certificate that the client has sent.
const REJECTIONS: [&str; 7] = [
    "BadCertificate",
    "CertificateExpired",
    "CertificateRevoked",
    "CertificateUnknown",
    "DecryptError",
    "UnknownCA",
    "UnsupportedCertificate",
];

const REMEDIES: Remedies = Remedies {
    ca_parameter: "cacert",
    without_name: Some("name the file of the server's own certificate with cacert=FILE in the URL"),
};

const OVERRIDDEN: &str = " (`cacert` has no effect with `with_certificates` or the application's \
    own client, whose TLS settings apply instead)";

impl Endpoint {
    /// Reads the certificate files in the URL. Each connection reads them again, because
    /// certificates are renewed.
    ///
    /// # Errors
    ///
    /// If a file cannot be read or is invalid, or there is no usable crypto provider.
    pub fn read_tls_files(&self) -> Result<UrlFiles, Failure> {
        let Some(files) = &self.tls_files else {
            return Ok(UrlFiles::default());
        };
        let identity = match (&files.cert, &files.key) {
            (Some(cert), Some(key)) => Some((read(cert)?, read(key)?)),
            (None, None) => None,
            _ => return Err(unusable("a client certificate needs both `cert` and `key`")),
        };
        let settings = Settings {
            authorities: files.cacert.as_ref().map(read).transpose()?,
            identity,
            ..Settings::default()
        };
        UrlFiles::new(settings, files.keeps_system_cas).map_err(unusable)
    }
}

fn read(file: &TlsFile) -> Result<Vec<u8>, Failure> {
    read_credentials_file(&file.path).map_err(|error| {
        unusable(&format!("cannot read `{}`: {error}", file.parameter))
            .with_advice("name a readable PEM file, or remove the parameter from the URL")
    })
}

/// The failure is permanent until the first login. After that, `LoginPauses` makes it transient,
/// because a file can be missing or incomplete while it is replaced.
fn unusable(problem: &str) -> Failure {
    Failure::new(FailureKind::Config, problem)
}

/// Connects to the resolved address of `server` with `open`, unless a file of the URL is unusable.
/// Adds to a failure what is wrong with the certificates.
pub(super) async fn open_with_files<T, F>(
    server: Endpoint,
    open: impl Fn(Endpoint) -> F,
) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    let opening = Box::pin(open(server.clone()));
    if server.tls_files.is_none() || server.client.has_certificates() {
        let opened = opening.await;
        return opened.map_err(|failure| {
            rejection(failure.text(), "").unwrap_or_else(|| with_remedy(failure, OVERRIDDEN))
        });
    }
    let files = server.read_tls_files()?;
    let failure = match opening.await {
        Err(failure) if !failure.is_server_error() => failure,
        opened => return opened,
    };
    let mut alert = None;
    if may_hide_alert(&failure) {
        let reading = boxed(read_alert(&server, &files));
        alert = tokio::time::timeout(server.probe_timeout, reading)
            .await
            .ok()
            .flatten();
    }
    let advice = ": name its files with `cert` and `key` in the URL";
    let text = alert.as_deref().unwrap_or(failure.text());
    Err(rejection(text, advice).unwrap_or_else(|| with_remedy(failure, "")))
}

/// Adds advice, followed by `caveat`, if the client has rejected the server's certificate.
fn with_remedy(failure: Failure, caveat: &str) -> Failure {
    match REMEDIES.advice(failure.text()) {
        Some(advice) => failure.with_advice(&format!("{advice}{caveat}")),
        None => failure,
    }
}

/// The failure for an alert about the client certificate. Both client libraries report rustls
/// errors only as text.
fn rejection(error: &str, advice: &str) -> Option<Failure> {
    let (_, alert) = error
        .split_once("fatal alert: ")
        .or_else(|| error.split_once("AlertReceived("))?;
    let text = if alert.starts_with("CertificateRequired") {
        format!("the server requires a client certificate{advice}")
    } else if alert.starts_with("HandshakeFailure") {
        // TLS 1.2 has no alert of its own for a missing certificate.
        format!(
            "the server rejected the TLS handshake, and may require a client certificate{advice}"
        )
    } else {
        let name = REJECTIONS.iter().find(|name| alert.starts_with(**name))?;
        format!("the server rejected the client certificate: {name}")
    };
    Some(Failure::new(FailureKind::Config, text))
}

/// With TLS 1.3, the server rejects a certificate after the client has finished its handshake. The
/// client library often fails to write its first command, and then never reads the alert.
fn may_hide_alert(failure: &Failure) -> bool {
    // The pub/sub connection of redis-rs does not say why its login has failed.
    failure.is_closed_by_peer()
        || (failure.kind() == FailureKind::NotSent
            && failure.mentions(&["rejected the connection"]))
}

/// Repeats the handshake without sending a command, and returns the error that ends the connection.
async fn read_alert(server: &Endpoint, files: &UrlFiles) -> Option<String> {
    let Address::Tcp(host, port) = &server.address else {
        return None;
    };
    let socket = TcpStream::connect((host.as_str(), *port)).await.ok()?;
    let connector = Connector::from(files.client_config().ok()?);
    let name = server.host_name.as_ref().unwrap_or(host);
    let mut stream = connector.wrap(name, socket).await.ok()?;
    // This makes a server close the connection if it has accepted the handshake.
    drop(stream.shutdown().await);
    stream.read_u8().await.err().map(|error| error.to_string())
}
