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
    /// By the hash of the text without the check, and the timeline.
    on_timelines: HashMap<(u64, u64), Arc<Text>>,
}

impl Texts {
    pub(crate) fn new(table: TableName) -> Self {
        Self(Mutex::new(Cache {
            table,
            texts: HashMap::new(),
            on_timelines: HashMap::new(),
        }))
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
        let Cache { table, texts, .. } = &mut *lock(&self.0);
        let text = texts.entry((statement.id(), layout));
        Arc::clone(text.or_insert_with(|| Arc::new(statement.text(table, layout))))
    }

    /// Returns `text` with a check that the server has `timeline`.
    pub(crate) fn on_timeline(&self, text: &Text, timeline: u64) -> Arc<Text> {
        let mut cache = lock(&self.0);
        let checked = cache.on_timelines.entry((text.hash, timeline));
        Arc::clone(checked.or_insert_with(|| Arc::new(text.on_timeline(timeline))))
    }
}
