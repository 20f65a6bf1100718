//! MongoDB format 1: a collection with one document of record format 1 for each lock, and a TTL
//! index. Waiters watch the collection with a change stream.

use std::time::Duration;

use fencelock::{LockOptions, Locks, MongodbBackend, RetryPolicy};
use lock_testkit::server::{MongodbReplicaSet, MongodbServer};
use mongodb::Client;
use mongodb::bson::{Bson, Document, doc};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::record::{assert_fields, assert_written, held};
use super::{RELEASED, TODAY, TOKEN, assert_held, attempt, release};
use crate::{SOON, TTL};

/// How often today's waiters poll. This is too rare to help a test.
const POLL: Duration = Duration::from_secs(60);

/// A document stays for so many milliseconds after its last entry has ended.
const DAY: i64 = 86_400_000;

/// A stand-in for a process of version 0.1.3, which sends the commands of that version.
struct OldProcess<'a> {
    server: &'a MongodbServer,
    database: &'a str,
}

impl<'a> OldProcess<'a> {
    const fn new(server: &'a MongodbServer) -> Self {
        Self {
            server,
            database: "shop",
        }
    }

    fn run(&self, command: Document) -> Document {
        self.server.run(self.database, command)
    }

    fn list(&self, command: Document) -> Vec<Document> {
        let answer = self.run(command);
        let batch = answer
            .get_document("cursor")
            .unwrap()
            .get_array("firstBatch");
        let documents = batch.unwrap().iter().map(|it| it.as_document().unwrap());
        documents.cloned().collect()
    }

    fn create_collection(&self) {
        let index = doc! {
            "name": "cleanup", "key": { "delete_after": 1 }, "expireAfterSeconds": 0,
        };
        self.run(doc! { "createIndexes": "fencelock", "indexes": [index] });
    }

    fn read(&self, key: &str) -> Document {
        let find = doc! { "find": "fencelock", "filter": { "_id": { "$in": [key] } } };
        self.list(find).pop().expect(key)
    }

    /// Returns whether the statement was applied.
    fn update(&self, statement: Document) -> bool {
        let answer = self.run(doc! {
            "update": "fencelock",
            "updates": [statement],
            "ordered": false,
            "writeConcern": { "w": "majority", "j": true },
        });
        answer.get_i32("n").unwrap() == 1
    }

    /// Writes `record`, if the document has the version `expected`. Versions are random, so half of
    /// them are negative.
    fn write(&self, key: &str, expected: Option<i64>, record: &Value, lasts: i64) -> bool {
        let condition = expected.map_or_else(|| doc! { "$exists": false }.into(), Bson::from);
        let fields = doc! {
            "record": { "$literal": record.to_string() },
            "version": expected.map_or(i64::MIN, |it| it.wrapping_add(1)),
            "written": "$$NOW",
            "delete_after": { "$add": ["$$NOW", lasts + DAY] },
        };
        self.update(doc! {
            "q": { "_id": key, "version": condition },
            "u": [{ "$set": fields }],
            "upsert": expected.is_none(),
        })
    }

    /// Creates the document of a held lock, unless the lock has one.
    fn insert(&self, key: &str, owner: &str) -> bool {
        self.write(key, None, &held(key, owner), 600_000)
    }

    /// Writes a record without holders, if the document still has the version of `document`.
    fn release(&self, key: &str, document: &Document) -> bool {
        let mut record = record(document);
        record["holders"] = json!([]);
        self.write(key, Some(document.get_i64("version").unwrap()), &record, 0)
    }

    /// Asserts that [`TODAY`] has just taken the lock. The released version lists locks by
    /// `delete_after`, and needs a version of 64 bits.
    fn assert_taken(&self, key: &str, token: u64) {
        let document = self.read(key);
        assert_written(&record(&document), key, token, 1);
        assert!(document.get_i64("version").is_ok(), "{document}");
        let time = |of: &Document, field| of.get_datetime(field).unwrap().timestamp_millis();
        let written = time(&document, "written");
        let age = time(&self.run(doc! { "hello": 1 }), "localTime") - written;
        assert!(age.abs() < 150_000, "{document}");
        let lasts = time(&document, "delete_after") - DAY - written;
        assert!(lasts.abs_diff(600_000) < 150_000, "{document}");
    }

    /// Moves the last write of the document into the past, so that its entry has expired.
    fn expire(&self, key: &str) {
        let fields = doc! {
            "written": { "$subtract": ["$written", 900_000] },
            "delete_after": { "$subtract": ["$delete_after", 900_000] },
        };
        assert!(self.update(doc! { "q": { "_id": key }, "u": [{ "$set": fields }] }));
    }
}

fn record(document: &Document) -> Value {
    document.get_str("record").unwrap().parse().unwrap()
}

#[tokio::test]
async fn both_versions_exclude_each_other_in_the_released_collection() {
    if !MongodbServer::is_here() {
        return;
    }
    let server = MongodbServer::start();
    let old = OldProcess::new(&server);
    old.create_collection();
    let backend = MongodbBackend::connect(server.url()).await.unwrap();
    backend.create_collection().await.unwrap();

    let name = "$Orders.α/7 ";
    assert!(old.insert(name, RELEASED));
    assert_held(&backend, name, TOKEN).await;
    let stale = old.read(name);
    old.expire(name);
    assert_eq!(attempt(&backend, name, 1).await, Some(TOKEN + 1));
    old.assert_taken(name, TOKEN + 1);
    assert!(!old.release(name, &stale), "the version has not changed");
    release(&backend, name, TODAY).await;
    let free = json!({"fencelock": 1, "holders": [], "tokens": [TOKEN + 1, TOKEN + 1]});
    assert_fields(&record(&old.read(name)), &free);

    let token = attempt(&backend, "new", 1).await.unwrap();
    old.assert_taken("new", token);
    assert!(!old.insert("new", RELEASED));
}

#[tokio::test]
async fn the_released_version_finds_and_accepts_todays_collection() {
    if !MongodbServer::is_here() {
        return;
    }
    let server = MongodbServer::start();
    for (url, database, name) in [
        (server.url().replace("/shop", "/"), "fencelock", "fencelock"),
        (server.url() + "&collection=locks", "shop", "locks"),
    ] {
        let backend = MongodbBackend::connect(url).await.unwrap();
        backend.create_collection().await.unwrap();

        // The released version refuses these options, and other TTL indexes and unique indexes.
        let old = OldProcess {
            server: &server,
            database,
        };
        let found = old.list(doc! { "listCollections": 1, "filter": { "name": name } });
        let options = found[0].get_document("options").unwrap();
        for option in ["collation", "capped", "viewOn", "timeseries"] {
            assert!(!options.contains_key(option), "{options}");
        }
        let mut indexes = old.list(doc! { "listIndexes": name });
        indexes.retain(|it| it.contains_key("expireAfterSeconds") || it.contains_key("unique"));
        for index in &mut indexes {
            index.remove("v");
        }
        let cleanup = doc! {
            "key": { "delete_after": 1 }, "name": "cleanup", "expireAfterSeconds": 0,
        };
        assert_eq!(indexes, [cleanup]);
    }
}

#[tokio::test]
async fn a_release_by_either_version_wakes_a_waiter_of_the_other() {
    if !MongodbServer::is_here() {
        return;
    }
    let set = MongodbReplicaSet::start();
    let old = OldProcess::new(&set.members[0]);
    old.create_collection();
    assert!(old.insert("k", RELEASED));

    let options = LockOptions::default()
        .with_ttl(TTL)
        .with_retry(RetryPolicy::every(POLL))
        .with_recheck(POLL)
        .with_wait(2 * POLL)
        .with_op_timeout(SOON);
    let backend = MongodbBackend::connect(set.url()).await.unwrap();
    let lock = Locks::new(backend).with_options(options).lock("k");
    assert!(lock.try_acquire().await.unwrap_err().is_busy());
    let release = async {
        // The waiter opens its change stream meanwhile, and makes its last attempt.
        sleep(Duration::from_secs(2)).await;
        assert!(old.release("k", &old.read("k")));
    };
    let both = timeout(SOON, async { tokio::join!(lock.acquire(), release) });
    let guard = both.await.unwrap().0.unwrap();
    assert_eq!(record(&old.read("k"))["tokens"][0], TOKEN + 1);

    let client = Client::with_uri_str(set.url()).await.unwrap();
    let collection = client.database("shop").collection::<Document>("fencelock");
    let keys = doc! { "$project": { "documentKey": 1, "operationType": 1 } };
    let watch = collection.watch().pipeline([keys]);
    let mut events = watch.await.unwrap().with_type::<Document>();
    guard.release().await.unwrap();
    let next_event = async {
        loop {
            if let Some(event) = events.next_if_any().await.unwrap() {
                return event;
            }
        }
    };
    let event = timeout(SOON, next_event).await.unwrap();
    assert_eq!(
        event.get_document("documentKey").unwrap(),
        &doc! { "_id": "k" }
    );
    assert_eq!(record(&old.read("k"))["holders"], json!([]));
}

#[cfg(feature = "calendar")]
#[tokio::test]
async fn a_job_that_is_done_stays_done() {
    use super::jobs::{DONE_KEY, DONE_OWNER, assert_done};

    if !MongodbServer::is_here() {
        return;
    }
    let server = MongodbServer::start();
    let old = OldProcess::new(&server);
    old.create_collection();
    assert!(old.insert(DONE_KEY, DONE_OWNER));
    assert_done(&fencelock::connect(server.url()).await.unwrap()).await;
}
