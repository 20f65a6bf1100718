//! The arguments of statements, as parameters or as SQL literals.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use bytes::BytesMut;
use lock_core::backend::{LockKey, Owner};
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};

/// A value of the type that its statement declares. `Display` writes it as an SQL literal.
#[derive(Clone)]
pub(crate) enum Argument {
    /// A `bytea`, because `text` rejects NUL and depends on the encoding of the database.
    Bytes(String),
    /// Letters and digits that this crate generated.
    Word(String),
    Number(i64),
    Flag(bool),
    /// Must not be empty.
    Array(Vec<Self>),
}

impl Argument {
    /// An array with a value for each item.
    pub(crate) fn array<T>(items: &[T], value: impl Fn(&T) -> Self) -> Self {
        Self::Array(items.iter().map(value).collect())
    }
}

impl From<&LockKey> for Argument {
    fn from(key: &LockKey) -> Self {
        Self::Bytes(key.as_str().to_owned())
    }
}

impl From<&Owner> for Argument {
    fn from(owner: &Owner) -> Self {
        Self::Bytes(owner.expose().to_owned())
    }
}

/// Empty for `None`.
impl From<Option<&Owner>> for Argument {
    fn from(owner: Option<&Owner>) -> Self {
        owner.map_or(Self::Bytes(String::new()), Self::from)
    }
}

/// In microseconds, rounded up.
impl From<Duration> for Argument {
    fn from(time: Duration) -> Self {
        Self::Number(i64::try_from(time.as_nanos().div_ceil(1000)).unwrap_or(i64::MAX))
    }
}

impl fmt::Display for Argument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes(text) => write!(f, r"E'\\x{}'::bytea", hex::encode(text)),
            Self::Word(word) => write!(f, "'{word}'"),
            Self::Number(number) => write!(f, "{number}"),
            Self::Flag(flag) => write!(f, "{flag}"),
            Self::Array(values) => write!(f, "ARRAY[{}]", literals(values)),
        }
    }
}

/// SQL literals with commas between them.
pub(crate) fn literals(values: &[Argument]) -> String {
    let literals: Vec<_> = values.iter().map(ToString::to_string).collect();
    literals.join(", ")
}

/// Hides the value, because the client logs parameters with `Debug`, and owners are secret.
impl fmt::Debug for Argument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

impl ToSql for Argument {
    fn to_sql(
        &self,
        kind: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        match self {
            Self::Bytes(text) => text.as_bytes().to_sql_checked(kind, out),
            Self::Word(word) => word.to_sql_checked(kind, out),
            Self::Number(number) => number.to_sql_checked(kind, out),
            Self::Flag(flag) => flag.to_sql_checked(kind, out),
            Self::Array(values) => values.to_sql_checked(kind, out),
        }
    }

    /// `to_sql` checks the type, which depends on the value.
    fn accepts(_: &Type) -> bool {
        true
    }

    to_sql_checked!();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_contain_no_text_of_callers() {
        let times = Argument::array(&[1000, 1001], |nanos| Duration::from_nanos(*nanos).into());
        let values = [Argument::Bytes("'k\0".to_owned()), times];
        assert_eq!(literals(&values), r"E'\\x276b00'::bytea, ARRAY[1, 2]");
    }

    #[test]
    fn the_log_of_the_client_gets_no_owner() {
        let owner = Owner::fresh(None).unwrap();
        assert_eq!(format!("{:?}", Argument::from(&owner)), "..");
    }
}
