//! Tests that each cloud's client distinguishes a write that was sent once from a retried one.

use lock_record::{REQUEST_LIMIT, WriteOutcome};
use object_store::UpdateVersion;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::*;

const RECORD: &str = "the record";

async fn respond(listener: &TcpListener, statuses: &[u16]) {
    for status in statuses {
        let (mut client, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(RECORD.as_bytes()) {
            request.push(client.read_u8().await.unwrap());
        }
        let response = format!("HTTP/1.1 {status} Error\r\nConnection: close\r\n\r\n");
        client.write_all(response.as_bytes()).await.unwrap();
    }
}

#[tokio::test]
async fn a_rejection_is_certain_unless_the_write_was_retried() {
    let variables = Variables::new([
        ("AWS_ACCESS_KEY_ID", "dummy-id"),
        ("AWS_SECRET_ACCESS_KEY", "dummy-secret"),
        ("AZURE_STORAGE_ACCOUNT", "test"),
        ("AZURE_STORAGE_KEY", "ZHVtbXk="),
        ("GOOGLE_BEARER_TOKEN", "dummy-token"),
    ]);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    for scheme in ["s3", "gs", "az"] {
        let url = format!("{scheme}://locks?endpoint=http://{address}");
        let url = Url::parse(&url, &["endpoint"]).unwrap();
        let bucket = Bucket::new(&url, variables.clone()).unwrap();
        let client = (bucket.new_client)(&bucket).unwrap();
        let folder = Folder::new(client, Path::default(), bucket.to_string());
        for (statuses, expected) in [
            (&[412][..], WriteOutcome::Rejected),
            (&[500, 412], WriteOutcome::InDoubt),
        ] {
            let path = Path::from("k");
            let version = UpdateVersion {
                e_tag: Some("1".to_owned()),
                version: Some("1".to_owned()),
            };
            let write = folder.write(&path, Some(version), RECORD.to_owned());
            let responses = timeout(REQUEST_LIMIT, respond(&listener, statuses));
            let (outcome, responded) = tokio::join!(write, responses);
            responded.unwrap();
            assert_eq!(outcome.unwrap(), expected, "{scheme}");
        }
    }
}
