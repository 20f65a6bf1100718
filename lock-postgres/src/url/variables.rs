//! The `PG*` environment variables, which supply the settings that a URL omits.
//!
//! Earlier versions of this crate ignore these variables. So for a URL with a host, no variable may
//! change where the locks are stored: old and new processes would not exclude each other.

use std::path::{Path, PathBuf};

use super::parameters::{Treatment, treatment};
use super::{Reader, os_user};

/// The variables that do not decide where the locks are, with their parameters.
const FILLING_IN: [(&str, &str); 19] = [
    ("PGPASSWORD", "password"),
    ("PGPASSFILE", "passfile"),
    ("PGAPPNAME", "application_name"),
    ("PGCONNECT_TIMEOUT", "connect_timeout"),
    ("PGSSLMODE", "sslmode"),
    ("PGSSLROOTCERT", "sslrootcert"),
    ("PGSSLCERT", "sslcert"),
    ("PGSSLKEY", "sslkey"),
    ("PGSSLNEGOTIATION", "sslnegotiation"),
    ("PGCHANNELBINDING", "channel_binding"),
    // These are ignored or rejected, like their parameters.
    ("PGSERVICE", "service"),
    ("PGREQUIREAUTH", "require_auth"),
    ("PGREQUIREPEER", "requirepeer"),
    ("PGGSSENCMODE", "gssencmode"),
    ("PGSSLCRL", "sslcrl"),
    ("PGSSLCRLDIR", "sslcrldir"),
    ("PGSSLCERTMODE", "sslcertmode"),
    ("PGSSLMINPROTOCOLVERSION", "ssl_min_protocol_version"),
    ("PGSSLMAXPROTOCOLVERSION", "ssl_max_protocol_version"),
];

/// The variables that decide where the locks are. The user comes before the database, because the
/// database defaults to the user's name.
const MOVING: [(&str, &str); 5] = [
    ("PGHOSTADDR", "hostaddr"),
    ("PGPORT", "port"),
    ("PGUSER", "user"),
    ("PGDATABASE", "dbname"),
    ("PGOPTIONS", "options"),
];

/// Where libpq and sqlx look for the socket of a server.
const SOCKET_FOLDERS: [&str; 3] = ["/var/run/postgresql", "/private/tmp", "/tmp"];

impl Reader {
    pub(super) fn read_variables(
        &mut self,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<(), String> {
        let variable = |name| variable(name).filter(|value| !value.is_empty());
        for (name, parameter) in FILLING_IN {
            let Some(value) = variable(name).filter(|_| !self.has(parameter)) else {
                continue;
            };
            match treatment(parameter, &value) {
                Some(Treatment::Honour(parameter)) => self.set(parameter, value.into_bytes())?,
                Some(Treatment::Refuse(cure)) => {
                    let cure = format!("{name} is not supported, so unset it: {cure}");
                    if parameter != "service" {
                        return Err(cure);
                    }
                    self.conflict(cure)?;
                }
                _ => {}
            }
        }
        if variable("PGREQUIRESSL").is_some_and(|value| value == "1") {
            self.values.entry("sslmode").or_insert("require".to_owned());
        }
        let has_host = self.has("host") || self.has("hostaddr");
        for (name, parameter) in MOVING {
            let Some(value) = variable(name).filter(|_| !self.has(parameter)) else {
                continue;
            };
            if !has_host {
                self.set(parameter, value.into_bytes())?;
            } else if self.would_move(parameter, &value) {
                self.conflict(format!(
                    "{name} does not apply to a URL with a host, because that would change where \
                     the locks are stored: add `{parameter}={value}` to the URL in all processes, \
                     or unset {name}"
                ))?;
            }
        }
        if !has_host {
            let host = variable("PGHOST").unwrap_or_else(|| self.default_host());
            self.set("host", host.into_bytes())?;
        }
        if !self.has("passfile")
            && let Some(file) = default_password_file(&variable)
        {
            self.set("passfile", file.display().to_string().into_bytes())?;
        }
        Ok(())
    }

    /// Whether the locks would be elsewhere with this value than without it.
    fn would_move(&self, parameter: &str, value: &str) -> bool {
        let user = || self.get("user").map_or_else(os_user, str::to_owned);
        match parameter {
            "hostaddr" => self.get("host") != Some(value),
            "port" => value != "5432",
            "user" | "dbname" => value != user(),
            _ => {
                let has_schema = self.has("schema") || self.has("search_path");
                !has_schema && (value.contains("search_path") || value.contains("role"))
            }
        }
    }

    fn default_host(&self) -> String {
        let socket = format!(".s.PGSQL.{}", self.get("port").unwrap_or("5432"));
        let mut folders = SOCKET_FOLDERS.into_iter();
        let folder = folders.find(|folder| Path::new(folder).join(&socket).exists());
        let host = self.get("hostaddr").or(folder).unwrap_or("localhost");
        host.to_owned()
    }
}

fn default_password_file(variable: &dyn Fn(&'static str) -> Option<String>) -> Option<PathBuf> {
    let (folder, file) = if cfg!(windows) {
        ("APPDATA", "postgresql/pgpass.conf")
    } else {
        ("HOME", ".pgpass")
    };
    Some(Path::new(&variable(folder)?).join(file))
}
