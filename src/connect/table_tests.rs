//! The table of stores in the guide says what the code does.

use super::Connector;
use crate::STORES;

/// The capabilities that the guide explains.
const CAPABILITIES: [&str; 8] = [
    "fencing",
    "wakeups",
    "order",
    "shared",
    "counted",
    "hand_over",
    "any_ttl",
    "survives_restart",
];

/// The cells of the table's header and of its rows, without backticks.
fn table() -> (Vec<String>, Vec<Vec<String>>) {
    let lines = include_str!("../guide/stores.md").lines();
    let lines = lines.skip_while(|line| !line.starts_with("| Store | Feature | URL |"));
    let mut rows = lines.take_while(|line| line.starts_with('|')).map(|line| {
        let cells = line.trim_matches('|').split('|');
        cells.map(|cell| cell.trim().replace('`', "")).collect()
    });
    (rows.next().unwrap(), rows.skip(1).collect())
}

#[test]
fn the_table_has_a_row_for_each_store() {
    let (_, rows) = table();
    for kind in STORES {
        let is_its = |url: &str| kind.beginnings.iter().any(|it| url.starts_with(it));
        let has_row = rows
            .iter()
            .any(|row| row[1] == kind.feature && is_its(&row[2]));
        assert!(has_row, "{}", kind.feature);
    }
}

/// Nothing connects here.
#[test]
fn each_store_has_the_capabilities_of_its_row() {
    let (header, rows) = table();
    assert_eq!(header[3], "Lacks");
    for row in rows {
        assert_eq!(row.len(), header.len(), "{row:?}");
        let store = match Connector::new(&row[2]).connect_lazy() {
            Ok(store) => store,
            Err(error) => {
                let is_missing = STORES.iter().any(|kind| {
                    let advice = format!("enable the feature `{}`", kind.feature);
                    kind.client.is_none() && error.to_string().contains(&advice)
                });
                assert!(is_missing, "{row:?}: {error}");
                continue;
            }
        };
        let declared = format!("{:?}", store.backend().capabilities());
        let lacks: Vec<&str> = row[3].split(", ").collect();
        for capability in CAPABILITIES {
            let expected = format!(" {capability}: {}", !lacks.contains(&capability));
            assert!(
                declared.contains(&expected),
                "{row:?}:{expected}, {declared}"
            );
        }
    }
}
