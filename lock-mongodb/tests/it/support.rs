//! What the tests share.

use std::sync::LazyLock;
use std::time::Duration;

use lock_core::{Locks, Owner};
use lock_mongodb::MongodbBackend;
use lock_testkit::server::{Authority, MongodbReplicaSet, MongodbServer};
use mongodb::bson::{Document, doc};

pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// Each of these options would let a failover undo a grant.
pub(crate) const WEAK: &str = "&w=1&journal=false&readPreference=secondary&readConcernLevel=local";

/// For all tests that do not disturb their servers. The first member is the primary.
pub(crate) static SET: LazyLock<MongodbReplicaSet> = LazyLock::new(start_set);
pub(crate) static SECURE: LazyLock<MongodbServer> = LazyLock::new(start_secure);

/// Ends a test that has no server.
macro_rules! needs_server {
    () => {
        if !lock_testkit::server::MongodbServer::is_here() {
            return;
        }
    };
}
pub(crate) use needs_server;

pub(crate) fn start_set() -> MongodbReplicaSet {
    let set = MongodbReplicaSet::start();
    set.members[0].run("shop", doc! { "create": "fencelock" });
    set
}

pub(crate) fn start_secure() -> MongodbServer {
    let server = MongodbServer::start_secure(&Authority::new().localhost());
    server.run("shop", doc! { "create": "fencelock" });
    server
}

/// The URL of `server` through a proxy. The driver would bypass a proxy if it looked for members.
pub(crate) fn url_through(server: &MongodbServer, port: u16) -> String {
    let address = |port| format!("127.0.0.1:{port}");
    server
        .url()
        .replace(&address(server.port()), &address(port))
}

/// A name that no other test uses.
pub(crate) fn new_name() -> String {
    format!("t{}", &Owner::fresh(None).unwrap().expose()[..8])
}

/// Locks with a timeout that a busy machine does not reach.
pub(crate) async fn locks(url: impl AsRef<str>) -> Locks {
    let backend = MongodbBackend::connect(url).await.unwrap();
    Locks::new(backend)
        .with_ttl(300 * SECOND)
        .with_op_timeout(30 * SECOND)
}

/// All documents of a collection in the database `shop`.
pub(crate) fn documents(server: &MongodbServer, collection: &str) -> Vec<Document> {
    let answer = server.run("shop", doc! { "find": collection, "batchSize": 100_000 });
    let batch = answer
        .get_document("cursor")
        .unwrap()
        .get_array("firstBatch");
    let documents = batch.unwrap().iter().map(|it| it.as_document().cloned());
    documents.map(Option::unwrap).collect()
}
