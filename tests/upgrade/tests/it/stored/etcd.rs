//! etcd format 1, written and read with etcdctl.

use std::time::UNIX_EPOCH;

use fencelock::{EtcdBackend, LockBackend, Locks};
use lock_testkit::server::EtcdServer;
use serde_json::Value;
use tokio::time::timeout;

use super::{RELEASED, TODAY, TOKEN, assert_held, attempt, key, release};
use crate::{SOON, TTL};

pub(super) async fn start() -> Option<(EtcdServer, EtcdBackend)> {
    let server = EtcdServer::is_here().then(EtcdServer::start)?;
    let backend = EtcdBackend::connect(format!("{}/locks/", server.url())).await;
    Some((server, backend.unwrap()))
}

pub(super) fn json(server: &EtcdServer, arguments: &[&str]) -> Value {
    server
        .cli(&[arguments, &["-w", "json"]].concat())
        .parse()
        .unwrap()
}

/// Grants a lease. Returns its id in hex.
pub(super) fn lease(server: &EtcdServer) -> String {
    let id = json(server, &["lease", "grant", "600"])["ID"].as_u64();
    format!("{:x}", id.unwrap())
}

/// Writes an entry as the released version does. Returns its revision.
fn put(server: &EtcdServer, path: &str, limit: u32, owner: &str, first: u64) -> u64 {
    let lease = format!("--lease={}", lease(server));
    let fields = format!("ttl=600 term=2 tokens=1 first={first} fixed=false");
    let value = format!("fencelock limit={limit} owner={owner}\n{fields}");
    let answer = json(server, &["put", &lease, path, &value]);
    answer["header"]["revision"].as_u64().unwrap()
}

/// Asserts that the released version finds [`TODAY`] at `path`. Returns the entry's revision.
pub(super) fn assert_written(server: &EtcdServer, path: &str, limit: u32, first: u64) -> u64 {
    let value = server.cli(&["get", "--print-value-only", path]);
    let (beginning, fields) = value.trim_end().rsplit_once('\n').expect(path);
    assert_eq!(beginning, format!("fencelock limit={limit} owner={TODAY}"));
    let answer = json(server, &["get", path]);
    let term = &answer["header"]["raft_term"];
    for field in format!("ttl=600 term={term} tokens=1 first={first} fixed=false").split(' ') {
        assert!(fields.split(' ').any(|it| it == field), "{field}: {fields}");
    }
    assert!(answer["kvs"][0]["lease"].as_u64() > Some(0));
    answer["kvs"][0]["mod_revision"].as_u64().unwrap()
}

#[tokio::test]
async fn both_versions_exclude_and_wake_each_other() {
    let Some((server, backend)) = start().await else {
        return;
    };
    let (name, path) = ("/a/100%", "/locks//a%2F100%25/fencelock-0");
    let revision = put(&server, path, 1, RELEASED, 0);
    assert_held(&backend, name, revision * 64).await;
    let wakeups = backend.wakeups().unwrap();
    let mut wakeup = wakeups.subscribe(&key(name), None).await.unwrap();
    server.cli(&["del", path]);
    timeout(SOON, wakeup.notified()).await.unwrap();

    let token = attempt(&backend, name, 1).await.unwrap();
    assert_eq!(token, assert_written(&server, path, 1, 0) * 64);
    // A released waiter watches for the deletion.
    release(&backend, name, TODAY).await;
    assert_eq!(server.cli(&["get", "--prefix", "/locks//a%2F100%25/"]), "");
}

#[tokio::test]
async fn a_semaphore_has_a_slot_for_the_holder_of_each_version() {
    let Some((server, backend)) = start().await else {
        return;
    };
    put(&server, "/locks/k/fencelock-0", 2, RELEASED, TOKEN);
    assert_eq!(attempt(&backend, "k", 2).await, Some(TOKEN));
    assert_written(&server, "/locks/k/fencelock-1", 2, TOKEN);
}

/// Version 0.2.0 added `until=`, which counts only if etcd has elected a leader since the write.
#[tokio::test]
async fn a_kept_lock_ends_at_its_recorded_time() {
    let Some((server, backend)) = start().await else {
        return;
    };
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
    for (name, until, is_free) in [("over", now - 1, true), ("kept", now + 600, false)] {
        let lease = format!("--lease={}", lease(&server));
        let fields = format!("ttl=600 term=1 tokens=1 first=0 fixed=false until={until}");
        let value = format!("fencelock limit=1 owner={RELEASED}\n{fields}");
        server.cli(&["put", &lease, &format!("/locks/{name}/fencelock-0"), &value]);
        assert_eq!(attempt(&backend, name, 1).await.is_some(), is_free);
    }

    let guard = Locks::new(backend).lock("k").acquire().await.unwrap();
    guard.keep_for(TTL).await.unwrap();
    let value = server.cli(&["get", "--print-value-only", "/locks/k/fencelock-0"]);
    let mut fields = value.split_whitespace();
    let until = fields.find_map(|field| field.strip_prefix("until="));
    let until: u64 = until.expect(&value).parse().unwrap();
    assert!(until.abs_diff(now + 600) < 300, "{value}");
}

#[cfg(feature = "calendar")]
#[tokio::test]
async fn a_job_that_is_done_stays_done() {
    use super::jobs::{DONE_KEY, DONE_OWNER, assert_done};

    let Some((server, backend)) = start().await else {
        return;
    };
    put(
        &server,
        &format!("/locks/{DONE_KEY}/fencelock-0"),
        1,
        DONE_OWNER,
        0,
    );
    assert_done(&fencelock::Locks::new(backend)).await;
}
