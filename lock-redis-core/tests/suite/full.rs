//! The conformance suite on each deployment other than one plain server.

#[allow(dead_code, reason = "each test target needs a part")]
mod setups;
#[allow(dead_code, unused_imports, reason = "each test target needs a part")]
pub mod support;

use support::fixture::Deployed;

#[cfg(feature = "cluster")]
mod cluster {
    lock_testkit::conformance!(super::Deployed<super::setups::cluster::Cluster>);
}

#[cfg(all(feature = "tls", feature = "cluster"))]
mod cluster_with_tls {
    lock_testkit::conformance!(super::Deployed<super::setups::tls_nodes::Cluster>);
}

mod resp2_with_minimum_permissions {
    lock_testkit::conformance!(super::Deployed<super::setups::settings::LeastRights>);
}

mod persistent_without_handoff {
    lock_testkit::conformance!(super::Deployed<super::setups::settings::KeepsData>);
}

mod replicas {
    lock_testkit::conformance!(super::Deployed<super::setups::replicas::Replicated>);
}

mod sentinel {
    lock_testkit::conformance!(super::Deployed<super::setups::sentinel::Sentinel>);
}

#[cfg(feature = "tls")]
mod tls {
    lock_testkit::conformance!(super::Deployed<super::setups::tls::Tls>);
}

#[cfg(feature = "cluster")]
mod valkey_cluster {
    lock_testkit::conformance!(super::Deployed<super::setups::valkey::Cluster>);
}

#[cfg(feature = "cluster")]
mod valkey_cluster_without_scripts {
    lock_testkit::conformance!(super::Deployed<super::setups::native::Cluster>);
}

mod valkey_with_delifeq {
    lock_testkit::conformance!(super::Deployed<super::setups::native::Native<false>>);
}

mod valkey_with_emulated_delex {
    lock_testkit::conformance!(super::Deployed<super::setups::native::Native<true>>);
}
