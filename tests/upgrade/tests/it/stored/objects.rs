//! Record format 1 in the objects of an in-memory bucket.

use std::sync::Arc;

use fencelock::ObjectStoreBackend;
use fencelock::object_store::ObjectStoreExt as _;
use fencelock::object_store::memory::InMemory;

use super::record::{HASHED_NAMES, assert_written, held};
use super::{RELEASED, TOKEN, assert_held, attempt, release};

async fn open(path: &str, record: serde_json::Value) -> (Arc<InMemory>, ObjectStoreBackend) {
    let bucket = Arc::new(InMemory::new());
    bucket
        .put(&path.into(), record.to_string().into())
        .await
        .unwrap();
    let backend = ObjectStoreBackend::open(Arc::<InMemory>::clone(&bucket), "locks");
    (bucket, backend.await.unwrap())
}

#[tokio::test]
async fn both_versions_read_and_write_the_same_objects() {
    let plain = ("k", "k-13fbd79c3d390e5d6585a21e11ff5ec1970cff0c");
    for (key, name) in HASHED_NAMES.into_iter().chain([plain]) {
        let path = format!("locks/{name}");
        let (bucket, backend) = open(&path, held(key, RELEASED)).await;
        assert_held(&backend, key, TOKEN).await;
        release(&backend, key, RELEASED).await;
        attempt(&backend, key, 1).await.unwrap();
        let object = bucket.get(&path.into()).await.unwrap();
        let record = serde_json::from_slice(&object.bytes().await.unwrap()).unwrap();
        assert_written(&record, key, TOKEN + 1, 1);
    }
}

#[cfg(feature = "calendar")]
#[tokio::test]
async fn a_job_that_is_done_stays_done() {
    use super::jobs::{DONE_KEY, DONE_OWNER, assert_done};

    let path = "locks/job--fencelock-done1-54b9e35aadbbfc7e9787a095b32c24852e39acb2";
    let (_, backend) = open(path, held(DONE_KEY, DONE_OWNER)).await;
    assert_done(&fencelock::Locks::new(backend)).await;
}
