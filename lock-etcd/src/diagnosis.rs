//! Checks the connection and the user's permissions, for operators.

use lock_core::backend::force::{Finding, Verdict};
use lock_core::backend::{BackendError, BackendErrorKind, LockKey, Owner};

use crate::client::messages::{LeaseGrant, Txn};
use crate::client::{Effect, Keys};
use crate::locks::Store;

pub(crate) async fn diagnose(store: &Store, key: &LockKey) -> Vec<Finding> {
    let connector = store.client.connector();
    if let Err(error) = store.client.connect().await {
        return vec![not_connected(&error)];
    }
    let answers = format!("etcd at {connector} responds, and has a leader");
    // Releasing for an empty owner changes nothing, but needs the permissions to read and write.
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
    let mut findings = vec![Finding::passed("connection", answers)];
    let lease = store.client.call(LeaseGrant { ttl: 60 }, Effect::None);
    let lease = lease.await.map_or(0, |lease| lease.id);
    findings.extend(connector.diagnose_hosts(lease).await);
    if !rights.is_failure() {
        findings.extend(diagnose_limit(store, key).await);
    }
    findings.extend([connector.diagnose_tls(), rights]);
    if key.prefix().chars().skip(1).any(|it| it == '/') {
        let text = "slashes inside the prefix are stored as %2F, so these locks do not exclude \
                    `etcdctl lock` with the same path: both can be held at once";
        let advice = "to share locks with `etcdctl lock` or etcd's Go client, move the path from \
                      the prefix into the URL: use etcd://host/a/b/ instead of the prefix /a/b/";
        findings.push(Finding::new("prefix", Verdict::Warning, text, advice));
    }
    findings
}

/// Sends as many conditions as a full batch of renewals.
async fn diagnose_limit(store: &Store, key: &LockKey) -> Option<Finding> {
    let condition = Keys::one(&store.folder.directory(key).slot(0)).are_absent();
    let transaction = Txn {
        compare: vec![condition; 64],
        ..Txn::default()
    };
    let error = store.client.call(transaction, Effect::None).await.err();
    let error = error.filter(|error| error.kind() == BackendErrorKind::Permanent)?;
    let text = format!("a process with many locks cannot renew them: {error}");
    Some(Finding::new(
        "limits",
        Verdict::Warning,
        text,
        "start the etcd servers with --max-txn-ops set to 64 or more",
    ))
}

fn not_connected(error: &BackendError) -> Finding {
    if error.known_cause().is_some() {
        return Finding::not_connected(error);
    }
    let advice = match error.kind() {
        BackendErrorKind::Permanent => "check the user and the password, or the client certificate",
        _ => {
            "check that a majority of the members runs, that the URL has their client ports and a \
             valid user, that no firewall blocks them, and that both sides use TLS or neither \
             does"
        }
    };
    Finding::new("connection", Verdict::Failed, error, advice)
}
