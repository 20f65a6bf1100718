//! lock-etcd, lock-files, lock-kubernetes, lock-mongodb, lock-mysql and lock-object-store.

#[cfg(feature = "etcd")]
mod etcd {
    use lock_etcd::lock_core::{BackendError, ForceRelease, LockBackend, LockError, LossHandle};
    use lock_etcd::{EtcdBackend, WriteCondition};

    same! { fencelock, lock_etcd: EtcdBackend, WriteCondition }
    types! {
        EtcdBackend: Clone, ForceRelease, LockBackend;
        WriteCondition: Clone, Eq;
    }
    functions! {
        EtcdBackend {
            without_wakeups: fn(EtcdBackend) -> EtcdBackend,
            write_condition: fn(&EtcdBackend, LossHandle) -> Result<WriteCondition, LockError>,
        }
    }
    fields! { WriteCondition { key: String, create_revision: i64, } }
    builder!(lock_etcd: EtcdBackend, EtcdBackendBuilder);
    credentials!(lock_etcd::EtcdBackendBuilder);

    fn connect<U: AsRef<str> + Send>(now: U, later: U) {
        crate::sends::<Result<EtcdBackend, BackendError>>(EtcdBackend::connect(now));
        crate::is::<Result<EtcdBackend, BackendError>>(EtcdBackend::connect_lazy(later));
    }
}

#[cfg(feature = "files")]
mod files {
    use std::path::Path;

    use lock_files::FileBackend;
    use lock_files::lock_core::{BackendError, ForceRelease, LockBackend};

    same! { fencelock, lock_files: FileBackend }
    types! { FileBackend: Clone, ForceRelease, LockBackend; }
    functions! { FileBackend { directory: fn(&FileBackend) -> &Path, } }
    constant! { FileBackend { without_wakeups(it: FileBackend) -> FileBackend; } }
    builder!(lock_files: FileBackend, FileBackendBuilder);

    fn open<P: AsRef<Path> + Send>(directory: P) {
        crate::sends::<Result<FileBackend, BackendError>>(FileBackend::open(directory));
    }
}

#[cfg(feature = "kubernetes")]
mod kubernetes {
    use lock_kubernetes::KubernetesBackend;
    use lock_kubernetes::lock_core::{BackendError, ForceRelease, LockBackend};

    type BoxError = Box<dyn std::error::Error + Send + Sync>;

    same! { fencelock, lock_kubernetes: KubernetesBackend }
    types! { KubernetesBackend: ForceRelease, LockBackend; }
    functions! {
        KubernetesBackend {
            without_wakeups: fn(KubernetesBackend) -> KubernetesBackend,
            without_stamps: fn(KubernetesBackend) -> KubernetesBackend,
            with_margin: fn(KubernetesBackend, std::time::Duration) -> KubernetesBackend,
        }
    }
    #[cfg(feature = "kubernetes-client")]
    builder!(lock_kubernetes: KubernetesBackend, KubernetesBackendBuilder);

    fn new<N, C, S, R, B, E>(
        namespace: N,
        client: C,
        send: S,
    ) -> Result<KubernetesBackend, BackendError>
    where
        N: Into<String>,
        C: Clone + Send + Sync + 'static,
        S: Fn(C, http::Request<Vec<u8>>) -> R + Send + Sync + 'static,
        R: Future<Output = Result<http::Response<B>, E>> + Send + 'static,
        B: http_body::Body<Data = bytes::Bytes, Error: Into<BoxError>> + Send + 'static,
        E: Into<BoxError>,
    {
        KubernetesBackend::new(namespace, client, send)
    }
}

#[cfg(feature = "mongodb")]
mod mongodb {
    use std::time::Duration;

    use lock_mongodb::lock_core::{BackendError, ForceRelease, LockBackend};
    use lock_mongodb::{MongodbBackend, MongodbBackendBuilder};

    same! { fencelock, lock_mongodb: MongodbBackend }
    types! { MongodbBackend: ForceRelease, LockBackend; }
    functions! { MongodbBackend { without_wakeups: fn(MongodbBackend) -> MongodbBackend, } }
    constant! {
        MongodbBackendBuilder {
            with_margin(it: MongodbBackendBuilder, time: Duration) -> MongodbBackendBuilder;
        }
    }
    builder!(lock_mongodb: MongodbBackend, MongodbBackendBuilder);
    credentials!(MongodbBackendBuilder);

    fn futures<U: AsRef<str> + Send>(url: U, backend: &MongodbBackend) {
        crate::sends::<Result<MongodbBackend, BackendError>>(MongodbBackend::connect(url));
        crate::sends::<Result<(), BackendError>>(backend.create_collection());
    }
}

#[cfg(feature = "mysql")]
mod mysql {
    use lock_mysql::lock_core::{
        BackendError, CheckStatement, ForceRelease, LockBackend, LockError, LossHandle,
    };
    use lock_mysql::{MysqlBackend, MysqlBackendBuilder};

    same! { fencelock, lock_mysql: MysqlBackend }
    types! { MysqlBackend: Clone, ForceRelease, LockBackend; }
    functions! {
        MysqlBackend {
            check_statement: fn(&MysqlBackend, LossHandle) -> Result<CheckStatement, LockError>,
        }
    }
    constant! {
        MysqlBackend { without_wakeups(it: MysqlBackend) -> MysqlBackend; }
        MysqlBackendBuilder {
            with_margin(it: MysqlBackendBuilder, time: std::time::Duration) -> MysqlBackendBuilder;
        }
    }
    builder!(lock_mysql: MysqlBackend, MysqlBackendBuilder);
    credentials!(MysqlBackendBuilder);

    const _: &str = MysqlBackend::TABLE;

    fn futures<U: AsRef<str> + Send>(url: U, backend: &MysqlBackend) {
        crate::sends::<Result<MysqlBackend, BackendError>>(MysqlBackend::connect(url));
        crate::sends::<Result<(), BackendError>>(backend.create_table());
    }
}

#[cfg(feature = "object-store")]
mod objects {
    use fencelock::object_store::ObjectStore;
    use lock_object_store::ObjectStoreBackend;
    use lock_object_store::lock_core::{BackendError, ForceRelease, LockBackend};
    use lock_object_store::object_store::path::Path;

    same! { fencelock, lock_object_store: ObjectStoreBackend }
    types! { ObjectStoreBackend: ForceRelease, LockBackend; }
    functions! {
        ObjectStoreBackend {
            without_stamps: fn(ObjectStoreBackend) -> ObjectStoreBackend,
            with_margin: fn(ObjectStoreBackend, std::time::Duration) -> ObjectStoreBackend,
        }
    }

    fn open<P: Into<Path> + Send>(store: std::sync::Arc<dyn ObjectStore>, folder: P) {
        let opened = ObjectStoreBackend::open(store, folder);
        crate::sends::<Result<ObjectStoreBackend, BackendError>>(opened);
    }
}

#[cfg(any(feature = "azure", feature = "gcs", feature = "s3"))]
mod clouds {
    use lock_object_store::{ObjectStoreBackend, ObjectStoreBackendBuilder};

    builder!(lock_object_store: ObjectStoreBackend, ObjectStoreBackendBuilder);

    fn variables(
        builder: ObjectStoreBackendBuilder,
        all: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> ObjectStoreBackendBuilder {
        builder.with_variables(all)
    }
}
