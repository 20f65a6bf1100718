//! Checks the connection, the collection and the replica set, for operators.

use std::slice;

use lock_core::backend::force::{Finding, Verdict};
use lock_core::backend::{BackendError, BackendErrorKind, LockKey};
use lock_record::ChangeFeed as _;
use mongodb::bson::doc;

use crate::changes::Changes;
use crate::connection::Server;
use crate::documents;
use crate::layout::{self, Layout};

pub(crate) async fn diagnose(server: &Server, key: &LockKey) -> Vec<Finding> {
    if let Err(error) = server.connect().await {
        let mut finding = Finding::not_connected(&error);
        finding.advice = error.advice().map(Into::into).or(finding.advice);
        return vec![finding];
    }
    let url = server.url();
    let mut findings = vec![
        Finding::passed("connection", format!("{url} has a primary that responds")),
        Finding::tls(url.has_tls(), url.remote_hosts().is_empty(), "add tls=true"),
    ];
    findings.push(match layout::check(server).await {
        Ok(Layout::Complete) => Finding::passed("table", "the collection exists"),
        Ok(_) => {
            let text = "the collection lacks its TTL index, so old documents are not deleted";
            Finding::new("table", Verdict::Warning, text, "run `fencelock init`")
        }
        Err(error) => finding("table", Verdict::Failed, &error),
    });
    if findings.iter().any(Finding::is_failure) {
        return findings;
    }
    // The document of the trial lock may already exist, so test the permission to create one
    // separately.
    if let Err(error) = documents::check_creation(server, key).await {
        findings.push(finding("rights", Verdict::Failed, &error));
        return findings;
    }
    // This read needs the majority, as each write does.
    if let Err(error) = documents::read(server, slice::from_ref(key)).await {
        let is_refused = error.kind() == BackendErrorKind::Permanent;
        let topic = if is_refused { "rights" } else { "hosts" };
        findings.push(finding(topic, Verdict::Failed, &error));
        return findings;
    }
    findings.extend(of_members(server).await);
    findings.push(match Changes(server.clone()).open().await {
        Ok(_) => Finding::passed("wakeups", "a change stream wakes the waiters"),
        Err(error) if error.kind() == BackendErrorKind::Unsupported => {
            let text = "a standalone server has no change streams, so waiters poll for the lock";
            Finding::passed("wakeups", text)
        }
        Err(error) => finding("wakeups", Verdict::Warning, &error),
    });
    findings
}

/// Reports the effects of a failover. `None` for a single server.
async fn of_members(server: &Server) -> Option<Finding> {
    const FROZEN: &str = "if the primary hangs, locks cannot be renewed for about 20 s: use a \
                          ttl of 60 s so that `fencelock run` keeps its lock during the failover";
    let hello = match server.command(doc! { "hello": 1 }, "hello").await {
        Ok(hello) => hello,
        Err(error) => return Some(finding("hosts", Verdict::Unknown, &error)),
    };
    if hello.contains_key("arbiters") {
        let text = "the replica set has an arbiter, which does not count towards majority writes, \
                    so all lock requests can fail while one secondary is down";
        let advice = format!("replace the arbiter with a data-bearing member. Also, {FROZEN}");
        return Some(Finding::new("hosts", Verdict::Warning, text, advice));
    }
    hello
        .get_array("hosts")
        .is_ok_and(|it| it.len() > 1)
        .then(|| Finding::passed("hosts", FROZEN))
}

fn finding(topic: &'static str, verdict: Verdict, error: &BackendError) -> Finding {
    let advice = error.advice().unwrap_or("check again");
    Finding::new(topic, verdict, error.summary(), advice)
}
