//! The name of the table in SQL. The schema is user input, so every character that could mean
//! something to SQL or to a template is escaped.

use lock_core::backend::{BackendError, BackendErrorKind};

/// The table `fencelock` in a schema, or the one that `search_path` finds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TableName {
    schema: Option<String>,
}

impl TableName {
    pub(crate) fn in_schema(schema: &str) -> Result<Self, BackendError> {
        // The server would truncate a longer name.
        if schema.is_empty() || schema.len() > 63 || schema.contains('\0') {
            let text = "the name of a schema must have 1 to 63 bytes, and no NUL";
            return Err(BackendError::new(BackendErrorKind::Invalid, text));
        }
        let schema = Some(schema.to_owned());
        Ok(Self { schema })
    }

    pub(crate) fn schema(&self) -> Option<&str> {
        self.schema.as_deref()
    }

    pub(crate) fn identifier(&self) -> String {
        match &self.schema {
            Some(schema) => format!(r#"U&"{}".fencelock"#, escaped(schema, r"\00")),
            None => "fencelock".to_owned(),
        }
    }

    /// The argument of `to_regclass`.
    pub(crate) fn literal(&self) -> String {
        match self.quoted_schema() {
            Some(schema) => string_literal(&format!("{schema}.fencelock")),
            None => "'fencelock'".to_owned(),
        }
    }

    /// A `search_path` with only the schema, as a string.
    pub(crate) fn search_path(&self) -> Option<String> {
        self.quoted_schema().as_deref().map(string_literal)
    }

    fn quoted_schema(&self) -> Option<String> {
        let schema = self.schema.as_ref()?;
        Some(format!("\"{}\"", schema.replace('"', "\"\"")))
    }
}

pub(super) fn string_literal(text: &str) -> String {
    format!("E'{}'", escaped(text, r"\x"))
}

/// Escapes every ASCII character except letters and digits as `prefix` and two hex digits.
fn escaped(text: &str, prefix: &str) -> String {
    let escape = |c: char| match u8::try_from(c) {
        Ok(byte) if byte.is_ascii() && !byte.is_ascii_alphanumeric() => {
            format!("{prefix}{byte:02x}")
        }
        _ => c.to_string(),
    };
    text.chars().map(escape).collect()
}
