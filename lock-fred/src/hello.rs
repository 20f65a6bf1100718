//! Switching to RESP3.
//!
//! fred sends `HELLO` when it connects, but that does not always work:
//!
//! - It writes an inline command, which the server splits at white space and quotes. With such
//!   characters in user or password, the connection authenticates with RESP2 first.
//! - If the server closes the connection instead of replying, fred treats that as a reply.
//!
//! So `HELLO` is sent again once the connection is open.

use fred::interfaces::AuthInterface;
use fred::types::RespVersion;
use fred::types::config::Config;
use lock_redis_core::Failure;

use crate::connection::{FredConnection, connect_failure};

/// Whether user and password survive in an inline command.
pub(crate) fn can_be_inlined(config: &Config) -> bool {
    let mut words = config.username.iter().chain(&config.password);
    let is_special = |byte: u8| {
        // \x0b is white space for the server, and not for Rust.
        byte.is_ascii_whitespace() || matches!(byte, 0 | b'\x0b' | b'"' | b'\'')
    };
    words.all(|word| !word.is_empty() && !word.bytes().any(is_special))
}

pub(crate) async fn say_hello(connection: &FredConnection) -> Result<(), Failure> {
    let hello = Box::pin(connection.client.hello(RespVersion::RESP3, None, None));
    let answer = connection.while_open(hello).await;
    answer.map_err(|error| connect_failure(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn white_space_and_quotes_cannot_be_inlined() {
        let with = |username: Option<&str>, password: Option<&str>| Config {
            username: username.map(str::to_owned),
            password: password.map(str::to_owned),
            ..Config::default()
        };
        for (username, password) in [
            (None, None),
            (None, Some("pw")),
            (Some("user"), Some("p\u{e9}w#$%&()\\")),
        ] {
            assert!(can_be_inlined(&with(username, password)), "{password:?}");
        }
        for odd in [
            "", " ", "a b", "a\tb", "a\nb", "a\x0bb", "a\x0cb", "a\rb", "a\0b", "\"", "'",
        ] {
            assert!(!can_be_inlined(&with(None, Some(odd))), "{odd:?}");
            assert!(!can_be_inlined(&with(Some(odd), Some("pw"))), "{odd:?}");
        }
    }
}
