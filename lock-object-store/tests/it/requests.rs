//! The client of an application, on a bucket in memory and in virtual time.

use std::assert_matches;
use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use http_body_util::BodyExt as _;
use lock_core::backend::Moment;
use lock_core::{LockError, Locks};
use lock_object_store::ObjectStoreBackend;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientOptions, RetryConfig};

use crate::SECOND;

/// One client's way to the bucket.
#[derive(Debug, Clone, Default)]
struct Link {
    /// Their text is their ETag too.
    objects: Arc<Mutex<HashMap<String, String>>>,
    /// Reads and writes.
    counts: Arc<Mutex<(usize, usize)>>,
    /// Applies each conditional write, and responds with 500.
    loses_answers: bool,
    /// How many copies of each conditional write get a reset connection instead of their response.
    resets: Arc<Mutex<usize>>,
    /// The responses to the next conditional writes, from the last to the first.
    statuses: Arc<Mutex<Vec<u16>>>,
    /// How many copies of each text have arrived.
    copies: Arc<Mutex<HashMap<String, usize>>>,
    /// The error code in the body of each rejected write.
    error_code: Arc<Mutex<Option<&'static str>>>,
    /// Responds with 429 to each write within a second after the object has changed.
    is_throttled: bool,
    changes: Arc<Mutex<HashMap<String, Moment>>>,
    retries: RetryConfig,
}

impl Link {
    fn to_same_bucket(&self) -> Self {
        let objects = Arc::clone(&self.objects);
        Self {
            objects,
            ..Self::default()
        }
    }

    async fn locks(&self) -> Locks {
        let client = AmazonS3Builder::new()
            .with_endpoint("http://127.0.0.1:1")
            .with_access_key_id("dummy-id")
            .with_secret_access_key("dummy-secret")
            .with_bucket_name("locks")
            .with_retry(self.retries.clone())
            .with_http_connector(self.clone());
        let backend = ObjectStoreBackend::open(Arc::new(client.build().unwrap()), "locks").await;
        *self.counts.lock().unwrap() = (0, 0);
        Locks::new(backend.unwrap())
    }

    /// Locks on Azure's client. Unlike that of S3, it does not retry a write after status 409.
    async fn azure_locks(&self) -> Locks {
        let client = MicrosoftAzureBuilder::new()
            .with_endpoint("http://127.0.0.1:1".to_owned())
            .with_account("dummy")
            .with_skip_signature(true)
            .with_container_name("locks")
            .with_http_connector(self.clone());
        let backend = ObjectStoreBackend::open(Arc::new(client.build().unwrap()), "locks").await;
        Locks::new(backend.unwrap())
    }
}

impl HttpConnector for Link {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Link {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (request, body) = request.into_parts();
        let body = String::from_utf8(body.collect().await?.to_bytes().into()).unwrap();
        let (path, headers) = (request.uri.path(), &request.headers);
        let (mut objects, mut counts) = (self.objects.lock().unwrap(), self.counts.lock().unwrap());
        let old = objects.get(path).cloned();
        let is_create = headers.contains_key("if-none-match");
        let expected = headers.get("if-match").map(|tag| tag.to_str().unwrap());
        let is_conditional = is_create || expected.is_some();
        let status = if request.method != "PUT" {
            counts.0 += 1;
            if old.is_some() { 200 } else { 404 }
        } else {
            counts.1 += 1;
            let mut changes = self.changes.lock().unwrap();
            let is_recent = changes
                .get(path)
                .is_some_and(|change| change.elapsed() < SECOND);
            if let Some(status) = self.statuses.lock().unwrap().pop_if(|_| is_conditional) {
                status
            } else if self.is_throttled && is_recent {
                429
            } else if is_conditional && expected != old.as_deref() {
                412
            } else {
                objects.insert(path.to_owned(), body.clone());
                changes.insert(path.to_owned(), Moment::now());
                if is_conditional && self.loses_answers {
                    500
                } else {
                    200
                }
            }
        };
        let mut copies = self.copies.lock().unwrap();
        let count = copies.entry(body).or_default();
        *count += 1;
        if is_conditional && *count <= *self.resets.lock().unwrap() {
            let reset = io::Error::from(io::ErrorKind::ConnectionReset);
            return Err(HttpError::new(HttpErrorKind::Interrupted, reset));
        }
        let text = match *self.error_code.lock().unwrap() {
            Some(code) if status > 404 => format!("<Error><Code>{code}</Code></Error>"),
            _ => objects.get(path).cloned().unwrap_or_default(),
        };
        let response = http::Response::builder()
            .status(status)
            .header("etag", &text)
            .header("content-length", text.len())
            .header("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT");
        Ok(response.body(text.into()).unwrap())
    }
}

/// Takes and releases a lock over `link`, which makes the client send each write twice.
async fn assert_two_copies_are_one_grant(link: Link) {
    let lock = link.locks().await.lock("k");
    let other = link.to_same_bucket().locks().await.lock("k");
    let guard = lock.try_acquire().await.unwrap();
    assert!(other.try_acquire().await.unwrap_err().is_busy());
    guard.release().await.unwrap();
    // Two copies each of the attempt and of the release.
    assert_eq!(link.counts.lock().unwrap().1, 4);
    assert!(other.try_acquire().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_write_that_the_client_repeats_is_one_grant() {
    let link = Link {
        loses_answers: true,
        ..Link::default()
    };
    assert_two_copies_are_one_grant(link).await;
}

/// MinIO resets a connection after it has refused a write.
#[tokio::test(start_paused = true)]
async fn connecting_and_locks_work_when_the_server_resets_connections() {
    let link = Link::default();
    *link.resets.lock().unwrap() = 1;
    assert_two_copies_are_one_grant(link).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_that_is_always_reset_is_unknown_after_four_copies() {
    let link = Link::default();
    let lock = link.locks().await.lock("k");
    link.copies.lock().unwrap().clear();
    *link.resets.lock().unwrap() = usize::MAX;
    let error = lock.try_acquire().await.unwrap_err();
    assert_matches!(error, LockError::Unknown { .. });
    let mut copies = link.copies.lock().unwrap();
    // Reads have no text.
    copies.remove("");
    assert_eq!(copies.values().max(), Some(&4));
}

#[tokio::test(start_paused = true)]
async fn a_thousand_clients_leave_at_most_65_probe_objects() {
    let bucket = Link::default();
    for _ in 0..1000 {
        bucket.to_same_bucket().locks().await;
    }
    let objects = bucket.objects.lock().unwrap();
    assert!((1..=65).contains(&objects.len()), "{}", objects.len());
    assert!(objects.keys().all(|path| path.contains("/locks/_")));
}

/// The reference of `ObjectStoreBackend` has these figures.
#[tokio::test(start_paused = true)]
async fn an_hour_of_waiting_costs_less_than_an_hour_of_holding() {
    for (ttl, holder_writes, standby_reads) in [(30, 340..400, 800..950), (300, 34..42, 130..210)] {
        let holder = Link::default();
        let standby = holder.to_same_bucket();
        let lock = holder.locks().await.lock("k").with_ttl(ttl * SECOND);
        let guard = lock.try_acquire().await.unwrap();
        let lock = standby.locks().await.lock("k").with_ttl(ttl * SECOND);
        assert!(lock.with_wait(3600 * SECOND).acquire().await.is_err());
        assert!(guard.is_held());

        let [holder, standby] = [holder, standby].map(|link| *link.counts.lock().unwrap());
        println!("ttl {ttl} s, reads and writes: holder {holder:?}, standby {standby:?}");
        assert!(holder.0 <= 2 && holder_writes.contains(&holder.1));
        assert!(standby_reads.contains(&standby.0) && standby.1 <= 61);
        // A write costs 12.5 times as much as a read.
        let cost = |(reads, writes)| 2 * reads + 25 * writes;
        assert!(ttl > 30 || cost(standby) < cost(holder));
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_write_is_unknown_if_an_earlier_copy_may_still_arrive() {
    for (statuses, resets, is_unknown) in [
        (vec![403], 0, false),
        (vec![403, 503], 0, true),
        (vec![403, 403], 1, true),
    ] {
        let link = Link::default();
        let lock = link.locks().await.lock("k");
        *link.statuses.lock().unwrap() = statuses;
        *link.resets.lock().unwrap() = resets;
        let error = lock.try_acquire().await.unwrap_err();
        assert!(error.to_string().contains("403"), "{error}");
        assert_eq!(matches!(error, LockError::Unknown { .. }), is_unknown);
    }
}

#[tokio::test(start_paused = true)]
async fn no_probe_in_a_new_folder_waits_twice_for_the_write_limit() {
    for _ in 0..20 {
        let mut link = Link {
            is_throttled: true,
            ..Link::default()
        };
        // The ten retries last 1 to 1.5 s, like those of the client for a URL.
        link.retries.backoff.max_backoff = SECOND * 15 / 100;
        link.locks().await;
        let mut copies = link.copies.lock().unwrap();
        // Reads have no text.
        copies.remove("");
        assert!(copies.values().all(|&count| count <= 11), "{copies:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_protected_object_is_not_a_lost_race() {
    for (status, code, is_retryable) in [
        (409, "BlobImmutableDueToLegalHold", false),
        (409, "BlobImmutableDueToPolicy", false),
        (412, "LeaseIdMissing", true),
    ] {
        let link = Link::default();
        let lock = link.azure_locks().await.lock("k");
        *link.error_code.lock().unwrap() = Some(code);
        *link.statuses.lock().unwrap() = vec![status; 1000];
        let error = lock.try_acquire().await.unwrap_err();
        assert!(error.to_string().contains(code), "{error}");
        assert!(!matches!(error, LockError::Unknown { .. }), "{error}");
        assert_eq!(error.is_retryable(), is_retryable, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_and_a_holder_survive_a_short_lease_on_the_blob() {
    let link = Link::default();
    let lock = link.locks().await.lock("k");
    *link.error_code.lock().unwrap() = Some("LeaseIdMissing");
    *link.statuses.lock().unwrap() = vec![412; 3];
    let guard = lock.acquire().await.unwrap();
    *link.statuses.lock().unwrap() = vec![412; 3];
    tokio::time::sleep(60 * SECOND).await;
    guard.release().await.unwrap();
}

/// Replicas that start together can choose the same probe, and keep it throttled.
#[tokio::test(start_paused = true)]
async fn connecting_survives_a_probe_that_is_throttled_beyond_the_retries() {
    let mut link = Link {
        is_throttled: true,
        ..Link::default()
    };
    link.retries.backoff.max_backoff = SECOND * 15 / 100;
    link.retries.max_retries = 4;
    assert!(link.locks().await.lock("k").try_acquire().await.is_ok());
}
