//! Errors as reports print them: the whole chain of sources.

use anyhow::anyhow;
use fencelock::redis::RedisError;
use fencelock::{BackendError, BackendErrorKind, LockError};

use super::{STORES, Servers, Store};

#[tokio::test]
async fn a_report_has_the_cause_once_and_the_error_of_the_client_is_available() {
    let mut servers = Servers::start();
    servers.redis.iter_mut().for_each(|server| server.stop());
    servers.postgres.stop();
    for store in STORES {
        let error = servers.locks(store).lock("k").status().await.unwrap_err();
        let LockError::Backend { source, .. } = &error else {
            panic!("{error}")
        };
        assert_eq!(source.kind(), BackendErrorKind::Transient);
        assert!(
            error.to_string().to_lowercase().contains("refused"),
            "{error}"
        );
        for report in [anyhow!(error.clone()), anyhow!(source.clone())] {
            assert_eq!(format!("{report:#}"), report.to_string());
        }

        let client = source.client_error().unwrap();
        assert!(
            match store {
                Store::Redis => client
                    .downcast_ref()
                    .is_some_and(RedisError::is_connection_refusal),
                Store::Fred => client.is::<fencelock::fred::error::Error>(),
                Store::Postgres => client.is::<fencelock::tokio_postgres::Error>(),
                Store::Quorum => !client.is::<BackendError>(),
            },
            "{store:?}: {client:?}"
        );
    }
}
