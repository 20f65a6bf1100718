//! Errors as reports print them: the whole chain of sources.

use std::error::Error;

use fencelock::redis::RedisError;
use fencelock::{BackendError, BackendErrorKind};

use super::{STORES, Servers, Store};

#[tokio::test]
async fn a_report_has_the_cause_at_most_twice_and_the_error_of_the_client() {
    let mut servers = Servers::start();
    servers.redis.iter_mut().for_each(|server| server.stop());
    servers.postgres.stop();
    for store in STORES {
        let error = servers.locks(store).lock("k").status().await.unwrap_err();
        let chain = std::iter::successors(Some(&error as &dyn Error), |it| (*it).source());
        let causes = |error: &dyn Error| error.to_string().to_lowercase().contains("refused");
        let links: Vec<_> = chain.collect();
        assert!(causes(&error), "{error}");
        assert!(
            links.iter().filter(|it| causes(**it)).count() <= 2,
            "{links:#?}"
        );

        let backend = error
            .source()
            .unwrap()
            .downcast_ref::<BackendError>()
            .unwrap();
        assert_eq!(backend.kind(), BackendErrorKind::Transient);
        let client = backend.source().unwrap();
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
