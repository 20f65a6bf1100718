//! Checks the connection and the user's rights, for operators.

use lock_core::backend::force::{Finding, Verdict};
use lock_core::{BackendError, BackendErrorKind, LockKey, Owner};

use crate::locks::Store;

pub(crate) async fn diagnose(store: &Store, key: &LockKey) -> Vec<Finding> {
    let connector = store.client.connector();
    if let Err(error) = store.client.connect().await {
        return vec![not_connected(&error)];
    }
    let answers = format!("etcd at {connector} answers, and has a leader");
    // This release changes nothing, but etcd checks the rights to read and to write.
    let rights = match store.release(key, &Owner::from_exposed("")).await {
        Ok(_) => Finding::passed("rights", "the user may read and write the keys of locks"),
        Err(error) if error.kind() == BackendErrorKind::Permanent => {
            let keys = store.folder.beginning(key.prefix());
            let advice = format!(
                "as root, run `etcdctl role grant-permission ROLE --prefix=true readwrite {keys:?}`"
            );
            Finding::new("rights", Verdict::Failed, error, advice)
        }
        Err(error) => Finding::new("rights", Verdict::Unknown, error, "run the check again"),
    };
    vec![
        Finding::passed("connection", answers),
        connector.diagnose_tls(),
        rights,
    ]
}

fn not_connected(error: &BackendError) -> Finding {
    if error.known_cause().is_some() {
        return Finding::not_connected(error);
    }
    let advice = match error.kind() {
        BackendErrorKind::Permanent => "check the user and the password, or the client certificate",
        _ => {
            "check that a majority of the members runs, that the URL has their client ports and a \
             valid user, that no firewall is between, and that both sides use TLS or neither does"
        }
    };
    Finding::new("connection", Verdict::Failed, error, advice)
}
