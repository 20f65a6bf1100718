//! A row of a result.

/// A row. Its accessors parse the values of a simple query, which arrive as text without types.
pub(crate) struct Row(pub(crate) Vec<Value>);

pub(crate) enum Value {
    /// Null, or a value of a type that this crate does not read.
    Null,
    Flag(bool),
    Number(i64),
    Bytes(Vec<u8>),
    /// Text, or any value in the server's text format.
    Text(String),
}

impl Row {
    pub(crate) fn number(&self, column: usize) -> Option<i64> {
        match self.0.get(column)? {
            Value::Number(number) => Some(*number),
            Value::Text(text) => text.parse().ok(),
            _ => None,
        }
    }

    /// Returns 0 for null and for a negative number.
    pub(crate) fn unsigned(&self, column: usize) -> u64 {
        u64::try_from(self.number(column).unwrap_or_default()).unwrap_or_default()
    }

    pub(crate) fn is_true(&self, column: usize) -> bool {
        matches!(self.0.get(column), Some(Value::Flag(true))) || self.text(column) == Some("t")
    }

    /// Reads a column of the type `bytea`.
    pub(crate) fn bytes(&self, column: usize) -> Option<Vec<u8>> {
        match self.0.get(column)? {
            Value::Bytes(bytes) => Some(bytes.clone()),
            Value::Text(text) => match text.strip_prefix(r"\x") {
                Some(digits) => hex::decode(digits).ok(),
                None => unescape(text),
            },
            _ => None,
        }
    }

    /// Reads a key. Returns `None` for a key of another program that is not UTF-8.
    pub(crate) fn key(&self, column: usize) -> Option<String> {
        String::from_utf8(self.bytes(column)?).ok()
    }

    /// Reads a column of the type `text`.
    pub(crate) fn text(&self, column: usize) -> Option<&str> {
        match self.0.get(column)? {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Removes the last column, and returns it as a row.
    pub(crate) fn split_off_last(&mut self) -> Self {
        Self(self.0.split_off(self.0.len().saturating_sub(1)))
    }
}

impl From<Option<&str>> for Value {
    fn from(text: Option<&str>) -> Self {
        text.map_or(Self::Null, |text| Self::Text(text.to_owned()))
    }
}

/// Reads the format of `bytea_output = escape`.
fn unescape(mut text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some((plain, rest)) = text.split_once('\\') {
        bytes.extend(plain.bytes());
        let (byte, rest) = match rest.strip_prefix('\\') {
            Some(rest) => (b'\\', rest),
            None => (u8::from_str_radix(rest.get(..3)?, 8).ok()?, rest.get(3..)?),
        };
        bytes.push(byte);
        text = rest;
    }
    bytes.extend(text.bytes());
    Some(bytes)
}
