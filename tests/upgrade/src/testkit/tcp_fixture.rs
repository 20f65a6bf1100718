//! `TcpFixture` and `backend_tests!`. The fixture has each item that has no default, and no other.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use lock_core::{BackendError, LockKey};
use lock_testkit::TcpFixture;

use crate::implemented::Outside;
use crate::{is, sends};

struct Server;

impl TcpFixture for Server {
    type Backend = Outside;

    fn command(_: u16, _: &Path) -> Command {
        Command::new("server")
    }

    async fn connect(_: u16) -> Result<Outside, BackendError> {
        Err(BackendError::permanent("no server"))
    }
}

const _: Duration = Server::RESOLUTION;

fn calls<F: TcpFixture>(port: u16, directory: &Path, key: &LockKey) {
    is::<Command>(F::command(port, directory));
    sends::<Result<F::Backend, BackendError>>(F::connect(port));
    sends::<bool>(F::evict(port, key));
    sends::<bool>(F::expire(port, key));
    sends::<bool>(F::obstruct(port, key));
}

#[allow(
    unnameable_test_items,
    reason = "tests in a function compile, and do not run"
)]
fn suites() {
    mod generated {
        lock_testkit::backend_tests!(crate::testkit::tcp_fixture::Server);
    }
    mod selected {
        lock_testkit::backend_tests!(server = crate::testkit::tcp_fixture::Server, only contract);
    }
    mod all {
        lock_testkit::backend_tests!(server = crate::testkit::tcp_fixture::Server);
    }
}
