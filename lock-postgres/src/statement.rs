//! The statements, and how they run over a connection that may lead to a pooler, which sends each
//! transaction over another session.
//!
//! A statement is called by a name that contains a hash of its text, as scripts are on Redis. So a
//! session has exactly this statement under the name, or none. Then the whole text is sent, and
//! the session gets the statement for later calls. Planning the text takes several times as long
//! as running it.

use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error, Row};

use crate::argument::{Argument, literals};

pub(crate) const ALL: [&Statement; 8] = [
    &ACQUIRE,
    &RELEASE,
    &INSPECT,
    &RENEW,
    &RENEW_OTHERS,
    &HAND_OVER,
    &FORCE,
    &LIST,
];

pub(crate) static ACQUIRE: Statement = Statement::new(
    "acquire",
    &[Type::BYTEA, Type::BYTEA, Type::INT8],
    include_str!("sql/acquire.sql"),
);
pub(crate) static HAND_OVER: Statement = Statement::new(
    "hand_over",
    &[Type::BYTEA, Type::BYTEA, Type::INT8, Type::BYTEA],
    include_str!("sql/hand_over.sql"),
);
/// Fails if another transaction keeps one of the rows locked.
pub(crate) static RENEW: Statement = Statement::new(
    "renew",
    &[
        Type::BYTEA_ARRAY,
        Type::BYTEA_ARRAY,
        Type::INT8_ARRAY,
        Type::BOOL_ARRAY,
    ],
    concat!(
        include_str!("sql/renew_lock.sql"),
        include_str!("sql/renew.sql")
    ),
);
/// Leaves out the rows that are locked.
pub(crate) static RENEW_OTHERS: Statement = Statement::new(
    "renew_others",
    &[
        Type::BYTEA_ARRAY,
        Type::BYTEA_ARRAY,
        Type::INT8_ARRAY,
        Type::BOOL_ARRAY,
    ],
    concat!(
        include_str!("sql/renew_lock.sql"),
        "SKIP LOCKED ",
        include_str!("sql/renew.sql")
    ),
);
pub(crate) static RELEASE: Statement = Statement::new(
    "release",
    &[Type::BYTEA, Type::BYTEA, Type::TEXT],
    include_str!("sql/release.sql"),
);
pub(crate) static INSPECT: Statement =
    Statement::new("inspect", &[Type::BYTEA], include_str!("sql/inspect.sql"));
pub(crate) static FORCE: Statement = Statement::new(
    "force",
    &[Type::BYTEA, Type::TEXT],
    include_str!("sql/force.sql"),
);
pub(crate) static LIST: Statement = Statement::new(
    "list",
    &[Type::BYTEA, Type::INT8],
    include_str!("sql/list.sql"),
);

/// A statement with at most nine parameters.
pub(crate) struct Statement {
    pub(crate) name: &'static str,
    pub(crate) types: &'static [Type],
    pub(crate) text: &'static str,
    hash: u64,
}

impl Statement {
    const fn new(name: &'static str, types: &'static [Type], text: &'static str) -> Self {
        Self {
            name,
            types,
            text,
            hash: hash(text.as_bytes()),
        }
    }

    /// Runs the statement. The arguments are part of the text, because `EXECUTE` has no parameters.
    /// The client does not log this text.
    pub(crate) async fn run(
        &self,
        client: &Client,
        arguments: &[Argument<'_>],
    ) -> Result<Vec<Row>, Error> {
        let call = format!("EXECUTE {}({})", self.full_name(), literals(arguments));
        match client.query_typed(&call, &[]).await {
            // Nothing has run.
            Err(error) if error.code() == Some(&SqlState::INVALID_SQL_STATEMENT_NAME) => {
                // Boxed, because it is rare.
                Box::pin(self.run_unprepared(client, arguments)).await
            }
            answer => answer,
        }
    }

    async fn run_unprepared(
        &self,
        client: &Client,
        arguments: &[Argument<'_>],
    ) -> Result<Vec<Row>, Error> {
        let types: Vec<_> = self.types.iter().map(Type::name).collect();
        let (name, types, text) = (self.full_name(), types.join(", "), self.text);
        let prepare = format!("PREPARE {name}({types}) AS {text}");
        // Behind a pooler, another session may get it, or have it. An error of the statement itself
        // is reported by the next call.
        let _ = client.batch_execute(&prepare).await;
        client
            .query_typed(&self.with_arguments(arguments), &[])
            .await
    }

    fn full_name(&self) -> String {
        format!("fencelock_{}_{:016x}", self.name, self.hash)
    }

    /// The text, with the arguments and their types in place of the parameters.
    fn with_arguments(&self, arguments: &[Argument<'_>]) -> String {
        let typed = self.types.iter().zip(arguments);
        let typed = typed.map(|(kind, argument)| format!("{argument}::{kind}"));
        (1_u8..)
            .zip(typed)
            .fold(self.text.to_owned(), |text, (number, argument)| {
                text.replace(&format!("${number}"), &argument)
            })
    }
}

/// FNV-1a. Processes of all versions must agree on it, because it names the messages for waiters.
pub(crate) const fn hash(mut bytes: &[u8]) -> u64 {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    while let [first, rest @ ..] = bytes {
        hash = (hash ^ *first as u64).wrapping_mul(0x0100_0000_01b3);
        bytes = rest;
    }
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_is_the_same_in_all_versions() {
        assert_eq!(hash(b""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(hash(b"a"), 0xaf63_dc4c_8601_ec8c);
        assert_eq!(hash(b"foobar"), 0x8594_4171_f739_67e8);
    }

    #[test]
    fn arguments_take_the_place_of_parameters() {
        let statement = Statement::new("t", &[Type::INT8, Type::TEXT], "SELECT $2, $1, $2");
        let arguments = [Argument::Number(7), Argument::Word("8")];
        let text = "SELECT '8'::text, 7::int8, '8'::text";
        assert_eq!(statement.with_arguments(&arguments), text);
    }
}
