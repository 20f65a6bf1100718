//! Replica sets that need the operator's attention.

use lock_core::backend::force::Verdict;
use lock_core::{ForceRelease as _, LockKey};
use lock_mongodb::MongodbBackend;
use lock_testkit::server::MongodbReplicaSet;
use lock_testkit::tcp_proxy::TcpProxy;
use mongodb::bson::{Document, doc};

use crate::support::{needs_server, start_set};

fn member(id: i32, port: u16, is_arbiter: bool) -> Document {
    doc! { "_id": id, "host": format!("127.0.0.1:{port}"), "arbiterOnly": is_arbiter }
}

fn reconfigure(set: &MongodbReplicaSet, members: &[Document]) {
    let config = doc! { "_id": "set", "version": 99, "members": members };
    set.members[0].run("admin", doc! { "replSetReconfig": config, "force": true });
}

#[tokio::test(flavor = "multi_thread")]
async fn the_diagnosis_advises_a_ttl_and_warns_of_an_arbiter() {
    needs_server!();
    let mut set = start_set();
    let backend = MongodbBackend::connect(set.members[0].url()).await.unwrap();
    let of_hosts = async || {
        let findings = backend.diagnose(&LockKey::new("k").unwrap()).await;
        findings.into_iter().find(|it| it.topic == "hosts").unwrap()
    };
    assert!(of_hosts().await.text.contains("ttl of 60 s"));
    set.members[0].run(
        "admin",
        doc! { "setDefaultRWConcern": 1, "defaultWriteConcern": { "w": 1 } },
    );
    set.members[2].stop();
    let [first, second, third] = set.members.each_ref().map(|it| it.port());
    let mut members = vec![member(0, first, false), member(1, second, false)];
    reconfigure(&set, &members);
    members.push(member(3, third, true));
    reconfigure(&set, &members);
    let finding = of_hosts().await;
    assert!(
        finding.verdict == Verdict::Warning && finding.text.contains("arbiter"),
        "{finding:?}"
    );
}

/// As in a container, the member knows itself by an address that the client cannot reach.
#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_member_is_named_with_advice() {
    needs_server!();
    let set = start_set();
    let port = set.members[0].port();
    let proxy = TcpProxy::start(port);
    let address = proxy.address().to_string();
    reconfigure(&set, &[member(0, proxy.port(), false)]);
    drop(proxy);
    let connected = MongodbBackend::connect(format!("mongodb://127.0.0.1:{port}/shop")).await;
    let error = connected.unwrap_err().to_string();
    assert!(
        error.contains(&address) && error.contains("directConnection"),
        "{error}"
    );
}
