//! The texts of the statements for the table that a backend uses.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use lock_core::backend::kit::lock;

use super::{Layout, Statement, TableName, Text};

/// A cache of texts. Once the table is found, they name its schema, so that no `search_path` can
/// lead a statement to another table.
pub(crate) struct Texts(Mutex<Cache>);

struct Cache {
    table: TableName,
    texts: HashMap<((&'static str, bool), Layout), Arc<Text>>,
}

impl Texts {
    pub(crate) fn new(table: TableName) -> Self {
        let texts = HashMap::new();
        Self(Mutex::new(Cache { table, texts }))
    }

    pub(crate) fn table(&self) -> TableName {
        lock(&self.0).table.clone()
    }

    pub(crate) fn set_table(&self, table: TableName) {
        let mut cache = lock(&self.0);
        if cache.table != table {
            cache.table = table;
            cache.texts.clear();
        }
    }

    pub(crate) fn get(&self, statement: &'static Statement, layout: Layout) -> Arc<Text> {
        let Cache { table, texts } = &mut *lock(&self.0);
        let text = texts.entry((statement.id(), layout));
        Arc::clone(text.or_insert_with(|| Arc::new(statement.text(table, layout))))
    }
}
