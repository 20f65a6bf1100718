//! `fencelock init`: creates what the store needs on its server.

use fencelock::backend::kit::OPERATOR_TIMEOUT;
use fencelock::{LockKey, Store};
use tokio::time::timeout;

use crate::commands::inspect::print_line;
use crate::failure::Failure;
use crate::log;
use crate::options::store_args::StoreArgs;
use crate::store::{Connecting, open};

/// Each URL of a MySQL server contains one of these words.
const MYSQL_NAMES: [&str; 3] = ["mysql", "mariadb", "trilogy"];

pub(crate) async fn init(args: &StoreArgs) -> Result<u8, Failure> {
    let store = open(args, Connecting::Now).await?;
    store.set_up().await?;
    // Only MySQL has advice on backups, and the diagnosis of some other stores writes to them.
    let urls = args.url.concat().to_lowercase();
    if MYSQL_NAMES.iter().any(|name| urls.contains(name)) {
        let _ = timeout(OPERATOR_TIMEOUT, advise_on_backups(&store)).await;
    }
    print_line("the store is ready").map(|()| 0)
}

/// Prints the warning of `fencelock check` about backups, while the locks are still easy to move.
async fn advise_on_backups(store: &Store) {
    let Ok(key) = LockKey::new("fencelock-check") else {
        return;
    };
    for member in store.members() {
        for finding in member.diagnose(&key).await {
            if let ("backups", Some(advice)) = (finding.topic, finding.advice) {
                log::say(&format_args!("warning: {}: {advice}", finding.text));
            }
        }
    }
}
