//! The kit finds out by itself that etcd does not know the age of a holder.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use lock_core::BackendError;
use lock_etcd::EtcdBackend;
use lock_testkit::TcpFixture;

lock_testkit::backend_tests!(server = Etcd, only mending);

struct Etcd;

impl TcpFixture for Etcd {
    type Backend = EtcdBackend;
    const RESOLUTION: Duration = Duration::from_secs(2);

    fn command(port: u16, _: &Path) -> Command {
        let program = std::env::var_os("FENCELOCK_ETCD_SERVER");
        let mut etcd = Command::new(program.expect("no etcd: set FENCELOCK_ETCD_SERVER"));
        let url = format!("http://127.0.0.1:{port}");
        etcd.args([
            "--listen-client-urls",
            &url,
            "--advertise-client-urls",
            &url,
        ]);
        etcd.arg("--listen-peer-urls=http://127.0.0.1:0");
        etcd
    }

    async fn connect(port: u16) -> Result<EtcdBackend, BackendError> {
        EtcdBackend::connect(format!("etcd://127.0.0.1:{port}")).await
    }
}
