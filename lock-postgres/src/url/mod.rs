//! Parsing the URL of a database. A URL that psql or sqlx accepts either has the same meaning here,
//! or is rejected with an error that says how to fix it.

mod parameters;
mod password_file;
mod pitfalls;
mod security;
mod syntax;
#[cfg(test)]
mod tests;
mod variables;

use std::collections::BTreeMap;
use std::error::Error as _;

use lock_core::backend::kit::{RecoveryPause, misplaced_password};
use lock_core::backend::{BackendError, BackendErrorKind};
use tokio_postgres::Config;

use self::parameters::{OF_CLIENT, Treatment, treatment};
pub(crate) use self::password_file::PasswordFile;
pub(crate) use self::security::{Mode, Security};
use crate::statement::TableName;

/// All settings from a URL and the environment variables.
pub(crate) struct Settings {
    /// Without its TLS mode.
    pub(crate) config: Config,
    pub(crate) security: Security,
    pub(crate) table: TableName,
    pub(crate) recovery_pause: RecoveryPause,
    pub(crate) password_file: Option<PasswordFile>,
}

/// Reads a URL, or settings such as `host=db user=app`.
pub(crate) fn parse(url: &str) -> Result<Settings, BackendError> {
    read(url, &|name| std::env::var(name).ok()).map_err(|why| {
        let text = format!("the URL of the database is invalid: {why}");
        BackendError::new(BackendErrorKind::Invalid, text)
    })
}

/// An error never quotes a value that may be secret.
fn read(url: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<Settings, String> {
    let mut parts = syntax::split(url, |name| treatment(name, "").is_some())?;
    let names = Vec::from_iter(parts.parameters.iter().map(|(name, _)| name.clone()));
    security::keep_strictest_ssl(&mut parts.parameters);
    let mut reader = Reader {
        names,
        values: BTreeMap::new(),
        password: None,
        ignored: Vec::new(),
    };
    for (name, value) in parts.address {
        reader.read_parameter(&name, value, url)?;
    }
    pitfalls::reject(&parts.parameters)?;
    if parts.parameters.iter().any(|(name, _)| name == "port") {
        reader.values.remove("port");
    }
    for (name, value) in parts.parameters {
        reader.read_parameter(&name, value, url)?;
    }
    reader.read_variables(variable)?;
    reader.finish()
}

/// The default user, for a URL without one.
fn os_user() -> String {
    whoami::username().unwrap_or_default()
}

/// The parameters read so far, under their canonical names.
struct Reader {
    /// The names of all parameters as the URL has them, in its order.
    names: Vec<String>,
    values: BTreeMap<&'static str, String>,
    password: Option<Vec<u8>>,
    /// The names of ignored parameters. They still take precedence over their environment
    /// variables.
    ignored: Vec<String>,
}

impl Reader {
    fn has(&self, name: &str) -> bool {
        let is_password = name == "password" && self.password.is_some();
        is_password || self.values.contains_key(name) || self.ignored.iter().any(|it| it == name)
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    fn read_parameter(&mut self, name: &str, value: Vec<u8>, url: &str) -> Result<(), String> {
        let text = String::from_utf8_lossy(&value);
        match treatment(name, &text) {
            Some(Treatment::Honour("options")) if name != "options" => {
                let setting = name.trim_start_matches("options[").trim_end_matches(']');
                self.set("options", option(setting, &text).into_bytes())
            }
            Some(Treatment::Honour("ssl")) => {
                let mode = security::sslmode_for_ssl(&text);
                self.values.entry("sslmode").or_insert(mode.to_owned());
                Ok(())
            }
            Some(Treatment::Honour(name)) => self.set(name, value),
            Some(Treatment::Ignore) => {
                self.ignored.push(name.to_owned());
                Ok(())
            }
            Some(Treatment::Refuse(cure)) => Err(format!("`{name}` is not supported: {cure}")),
            None => {
                // A part of an unescaped password may be parsed as a parameter.
                let query = url.split_once('?').map_or("", |(_, query)| query);
                let is_name = name
                    .chars()
                    .all(|c| c.is_ascii_alphabetic() || "_-".contains(c));
                let is_safe = is_name && !query.contains('@') && !url.contains("password");
                let earlier = self.names.iter().take_while(|other| *other != name);
                let position = earlier.count().saturating_add(1);
                let name = if is_safe {
                    format!(" `{name}`")
                } else {
                    String::new()
                };
                Err(format!(
                    "it has an unknown parameter{name} at position {position}: correct or remove it"
                ))
            }
        }
    }

    fn set(&mut self, name: &'static str, value: Vec<u8>) -> Result<(), String> {
        if name == "password" {
            self.password = Some(value).filter(|password| !password.is_empty());
            return Ok(());
        }
        let value = String::from_utf8(value).map_err(|_| format!("`{name}` is not UTF-8"))?;
        // Errors quote these values, and would show the password of the second URL.
        if name != "application_name" && value.contains("://") {
            return Err(
                "a parameter contains another URL: separate two URLs with a space".to_owned(),
            );
        }
        if !matches!(name, "application_name" | "options") && misplaced_password::is_in(&value) {
            return Err(format!(
                "the value of `{name}` seems to contain a password setting: check the separator \
                 before that setting"
            ));
        }
        let value = match (name, self.values.remove(name)) {
            ("hostaddr" | "port", Some(first)) => format!("{first},{value}"),
            ("options", Some(first)) => format!("{first} {value}"),
            _ => value,
        };
        if !value.is_empty() || name == "schema" {
            self.values.insert(name, value);
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Settings, String> {
        let table = self.table()?;
        if let Some(addresses) = self.values.get("hostaddr").cloned() {
            // TLS needs a name.
            self.values.entry("host").or_insert(addresses);
        }
        let pairs = OF_CLIENT.into_iter().filter_map(|name| {
            let value = self.get(name)?.replace('\\', r"\\").replace('\'', r"\'");
            Some(format!("{name}='{value}' "))
        });
        let config = pairs.collect::<String>().parse::<Config>();
        let mut config =
            config.map_err(|it| it.source().map_or(it.to_string(), ToString::to_string))?;
        if let Some(password) = &self.password {
            config.password(password);
        }
        Ok(Settings {
            config,
            table,
            recovery_pause: self.recovery_pause()?,
            security: Security::read(&self)?,
            password_file: self.values.remove("passfile").map(PasswordFile),
        })
    }

    fn recovery_pause(&self) -> Result<RecoveryPause, &'static str> {
        let pause = self.get("recovery_pause").map(str::parse).transpose();
        pause
            .map(Option::unwrap_or_default)
            .map_err(|_| "`recovery_pause` must be a duration, such as 30s, or 0 for no pause")
    }

    /// A `search_path` with one plain name is used as the schema, because poolers drop `options`.
    fn table(&mut self) -> Result<TableName, String> {
        let mut schema = self.values.remove("schema");
        if let Some(path) = self.values.remove("search_path") {
            if path.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
                schema.get_or_insert(path.to_ascii_lowercase());
            } else {
                self.set("options", option("search_path", &path).into_bytes())?;
            }
        }
        let table = schema.as_deref().map(TableName::in_schema).transpose();
        Ok(table
            .map_err(|error| error.to_string())?
            .unwrap_or_default())
    }
}

/// The text in `options` that changes a setting of the session.
fn option(name: &str, value: &str) -> String {
    let setting = format!("{name}={value}");
    format!("-c {}", setting.replace('\\', r"\\").replace(' ', r"\ "))
}
