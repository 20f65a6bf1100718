//! Names of locks: text, or a tuple of parts, which are escaped and joined.
//! [`LockKey`](crate::LockKey) adds the prefix and checks the result.

use std::borrow::Cow;
use std::fmt::{self, Display, Write};
use std::sync::Arc;

/// A lock name: text, which is used as it is, or a tuple of parts.
///
/// A tuple of one to six values that implement [`Display`] is joined by `:`. In each part `:`, `{`,
/// `}` and `%` are written as `%3A`, `%7B`, `%7D` and `%25`. So different tuples always give
/// different names, and no part is mistaken for a Redis hash tag. This encoding is part of the wire
/// format and never changes.
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::LockKey;
///
/// let key = |name| Ok::<_, fencelock::LockError>(LockKey::new(name)?.as_str().to_owned());
/// assert_eq!(key(("order", "7"))?, "order:7");
/// assert_eq!(key(("a:b", "c"))?, "a%3Ab:c");
/// assert_eq!(key(("a", "b:c"))?, "a:b%3Ac");
/// assert_eq!(LockKey::new(format!("order:{}", 7))?, LockKey::new(("order", 7))?);
/// # Ok::<(), fencelock::LockError>(())
/// ```
///
/// **Warning:** every program that uses the lock must print a part in the same way, and different
/// values must print differently. Do not use floats, or types that print themselves as `***`.
///
/// Implement the trait to name locks by a type of your own:
///
/// ```
/// # extern crate lock_core as fencelock;
/// use fencelock::{LockKey, LockName, NameWriter};
///
/// enum Shop {
///     Order(u64),
///     Stock { shelf: String },
/// }
///
/// impl LockName for Shop {
///     fn write_to(&self, name: &mut NameWriter<'_>) {
///         match self {
///             Self::Order(id) => ("order", id).write_to(name),
///             Self::Stock { shelf } => ("stock", shelf).write_to(name),
///         }
///     }
/// }
///
/// assert_eq!(LockKey::new(Shop::Order(7))?.as_str(), "order:7");
/// assert_eq!(LockKey::new(Shop::Stock { shelf: "a:3".into() })?.as_str(), "stock:a%3A3");
/// # Ok::<(), fencelock::LockError>(())
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not name a lock",
    label = "neither text nor a tuple of parts",
    note = "a lock is named by text, such as `\"order\"` or `format!(\"order:{{id}}\")`, or by a tuple of one to six values that \
            implement `Display`, such as `(\"order\", id)`; a type of your own may implement `LockName`"
)]
pub trait LockName {
    /// Writes the name. The same lock must always give the same bytes, in every process.
    fn write_to(&self, name: &mut NameWriter<'_>);
}

/// Receives the name that a [`LockName`] writes.
#[derive(Debug)]
pub struct NameWriter<'a> {
    out: &'a mut String,
    failed: bool,
}

impl<'a> NameWriter<'a> {
    pub(crate) fn new(out: &'a mut String) -> Self {
        Self { out, failed: false }
    }

    /// Appends text as it is, such as the `:` between two parts.
    pub fn text(&mut self, text: &str) {
        self.out.push_str(text);
    }

    /// Appends a value and escapes `:`, `{`, `}` and `%` in it, as in a tuple. If its [`Display`]
    /// fails, the key is [`Invalid`](crate::LockError::Invalid).
    pub fn part(&mut self, part: &(impl Display + ?Sized)) {
        self.failed |= write!(Escape(self.out), "{part}").is_err();
    }

    /// Makes the key invalid, like a part whose [`Display`] fails.
    pub(crate) fn fail(&mut self) {
        self.failed = true;
    }

    /// Whether the [`Display`] of a part failed.
    pub(crate) fn failed(&self) -> bool {
        self.failed
    }
}

/// Escapes the characters that separate parts.
struct Escape<'a>(&'a mut String);

impl Write for Escape<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let mut rest = text;
        while let Some((plain, special)) = rest
            .find([':', '{', '}', '%'])
            .and_then(|at| rest.split_at_checked(at))
        {
            self.0.push_str(plain);
            let mut after = special.chars();
            self.0.push_str(match after.next() {
                Some(':') => "%3A",
                Some('{') => "%7B",
                Some('}') => "%7D",
                _ => "%25",
            });
            rest = after.as_str();
        }
        self.0.push_str(rest);
        Ok(())
    }
}

impl<T: LockName + ?Sized> LockName for &T {
    fn write_to(&self, name: &mut NameWriter<'_>) {
        (**self).write_to(name);
    }
}

macro_rules! texts {
    ($($text:ty),*) => {$(
        impl LockName for $text {
            fn write_to(&self, name: &mut NameWriter<'_>) {
                name.text(self);
            }
        }
    )*};
}
texts!(str, String, Box<str>, Arc<str>, Cow<'_, str>);

/// `format_args!("order:{id}")`: used as text, without an intermediate `String`.
impl LockName for fmt::Arguments<'_> {
    fn write_to(&self, name: &mut NameWriter<'_>) {
        name.failed |= name.out.write_fmt(*self).is_err();
    }
}

macro_rules! tuples {
    ($first:ident $($part:ident)*) => {
        impl<$first: Display, $($part: Display),*> LockName for ($first, $($part,)*) {
            #[allow(non_snake_case, reason = "the variables have the names of their types")]
            fn write_to(&self, name: &mut NameWriter<'_>) {
                let ($first, $($part,)*) = self;
                name.part($first);
                $(
                    name.text(":");
                    name.part($part);
                )*
            }
        }
        tuples!($($part)*);
    };
    () => {};
}
tuples!(A B C D E F);

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::net::Ipv6Addr;

    use super::*;
    use crate::types::error::LockError;
    use crate::types::key::LockKey;

    #[track_caller]
    fn assert_name(name: impl LockName, expected: &str) {
        assert_eq!(LockKey::new(name).unwrap().as_str(), expected);
    }

    /// Part of the wire format: other processes and versions rely on it.
    #[test]
    fn the_encoding_of_names_never_changes() {
        assert_name("a:b%{c}", "a:b%{c}");
        assert_name(String::from("order:7"), "order:7");
        assert_name(Cow::from("order:7"), "order:7");
        assert_name(&*String::from("x"), "x");
        assert_name(format_args!("order:{}", "a:7"), "order:a:7");
        assert_name(Arc::<str>::from("x"), "x");
        assert_name(Box::<str>::from("x"), "x");

        assert_name(("a:b%{c}",), "a%3Ab%25%7Bc%7D");
        assert_name(("order", 7), "order:7");
        assert_name(("order", -7_i128, true), "order:-7:true");
        assert_name(("", ""), ":");
        assert_name(("a", "b:c"), "a:b%3Ac");
        assert_name(("a:b", "c"), "a%3Ab:c");
        assert_name(("a", ":", "c"), "a:%3A:c");
        assert_name(("peer", Ipv6Addr::LOCALHOST), "peer:%3A%3A1");
        let id = uuid::Uuid::from_u128(0xa1a2_a3a4_b1b2_c1c2_d1d2_d3d4_d5d6_d7d8);
        assert_name(("user", id), "user:a1a2a3a4-b1b2-c1c2-d1d2-d3d4d5d6d7d8");
        assert_name(
            ("e\u{301}", "\u{e9}", ' ', "\n", 5_u8, "%3A"),
            "e\u{301}:\u{e9}: :\n:5:%253A",
        );
    }

    #[test]
    fn a_name_whose_display_fails_is_invalid() {
        struct Fails;
        impl Display for Fails {
            fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
                Err(fmt::Error)
            }
        }
        for key in [
            LockKey::new(("a", Fails)),
            LockKey::new(format_args!("a:{Fails}")),
        ] {
            let error = key.unwrap_err();
            assert_matches!(error, LockError::Invalid { .. });
            assert!(error.to_string().contains("Display"), "{error}");
        }
    }
}
