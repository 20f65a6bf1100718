//! The `PG*` environment variables, which supply the settings that a URL omits.

use std::path::{Path, PathBuf};

use super::Reader;
use super::parameters::{Treatment, treatment};

/// The variables that apply to any URL, with their parameters.
const FILLING_IN: [(&str, &str); 21] = [
    ("PGPORT", "port"),
    ("PGUSER", "user"),
    ("PGDATABASE", "dbname"),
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
    ("PGREQUIREAUTH", "require_auth"),
    ("PGREQUIREPEER", "requirepeer"),
    ("PGGSSENCMODE", "gssencmode"),
    ("PGSSLCRL", "sslcrl"),
    ("PGSSLCRLDIR", "sslcrldir"),
    ("PGSSLCERTMODE", "sslcertmode"),
    ("PGSSLMINPROTOCOLVERSION", "ssl_min_protocol_version"),
    ("PGSSLMAXPROTOCOLVERSION", "ssl_max_protocol_version"),
];

/// The variables that apply only to a URL without a host. They could otherwise move the locks to
/// another server or schema, although the URL seems to say where they are.
const MOVING: [(&str, &str); 2] = [("PGHOSTADDR", "hostaddr"), ("PGOPTIONS", "options")];

/// The parameters that a URL must have besides its host, so that a service in `PGSERVICE` can
/// change neither the database nor the TLS mode for psql.
const OVERRIDING_SERVICE: [&str; 4] = ["port", "user", "dbname", "sslmode"];

/// Where libpq and sqlx look for the socket of a server.
const SOCKET_FOLDERS: [&str; 3] = ["/var/run/postgresql", "/private/tmp", "/tmp"];

impl Reader {
    pub(super) fn read_variables(
        &mut self,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<(), String> {
        let variable = |name| variable(name).filter(|value| !value.is_empty());
        let has_host = self.has("host") || self.has("hostaddr");
        let is_complete = has_host && OVERRIDING_SERVICE.into_iter().all(|name| self.has(name));
        if variable("PGSERVICE").is_some() && !is_complete {
            return Err(
                "PGSERVICE is not supported: unset PGSERVICE, or let the URL name the host, \
                 `port`, `user`, `dbname` and `sslmode` with which the locks are stored"
                    .to_owned(),
            );
        }
        for (name, parameter) in FILLING_IN {
            let Some(value) = variable(name).filter(|_| !self.has(parameter)) else {
                continue;
            };
            match treatment(parameter, &value) {
                Some(Treatment::Honour(parameter)) => self.set(parameter, value.into_bytes())?,
                Some(Treatment::Refuse(cure)) => {
                    return Err(format!("{name} is not supported, so unset it: {cure}"));
                }
                _ => {}
            }
        }
        if variable("PGREQUIRESSL").is_some_and(|value| value == "1") {
            self.values.entry("sslmode").or_insert("require".to_owned());
        }
        for (name, parameter) in MOVING {
            let Some(value) = variable(name).filter(|_| !self.has(parameter)) else {
                continue;
            };
            if !has_host {
                self.set(parameter, value.into_bytes())?;
            } else if let Some(setting) = self.contradicted_setting(parameter, &value) {
                return Err(format!(
                    "{name} contradicts it, and does not apply to a URL with a host: to keep the \
                     locks where they are, unset {name} or add {setting} to the URL"
                ));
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

    /// Describes the setting that applies without a variable, if the locks would be elsewhere with
    /// its `value`.
    fn contradicted_setting(&self, parameter: &str, value: &str) -> Option<&'static str> {
        let has_schema = self.has("schema") || self.has("search_path");
        match parameter {
            "hostaddr" if self.get("host") != Some(value) => {
                Some("`hostaddr=` with the address of its host")
            }
            "options" if selects_schema(value) && !has_schema => {
                Some("`schema=` with the schema that is used without it")
            }
            _ => None,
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

/// Whether the server's `options`, such as `-c role=app`, can change the schema of the lock table.
fn selects_schema(options: &str) -> bool {
    options.split_whitespace().any(|word| {
        let setting = word.trim_prefix("-c");
        let setting = setting.trim_start_matches('-').replace('-', "_");
        let setting = setting.to_ascii_lowercase();
        setting.contains("search_path=") || setting.starts_with("role=")
    })
}

fn default_password_file(variable: &dyn Fn(&'static str) -> Option<String>) -> Option<PathBuf> {
    let (folder, file) = if cfg!(windows) {
        ("APPDATA", "postgresql/pgpass.conf")
    } else {
        ("HOME", ".pgpass")
    };
    Some(Path::new(&variable(folder)?).join(file))
}
