//! The conformance suite on each deployment other than one plain server.

use crate::support::fixture::Deployed;

mod cluster {
    lock_testkit::backend_tests!(fixture = super::Deployed<crate::setups::cluster::Cluster>);
}

mod cluster_with_tls {
    // The group `extended` lists locks, for which this user lacks the permission `+scan`.
    lock_testkit::backend_tests!(
        fixture = super::Deployed<crate::setups::tls_nodes::Cluster>,
        only conformance, opt_in
    );
}

mod resp2_with_minimum_permissions {
    // The group `extended` lists locks, for which this user lacks the permission `+scan`.
    lock_testkit::backend_tests!(
        fixture = super::Deployed<crate::setups::settings::LeastRights>,
        only conformance, opt_in
    );
}

mod persistent_without_handoff {
    lock_testkit::backend_tests!(fixture = super::Deployed<crate::setups::settings::KeepsData>);
}

mod replicas {
    lock_testkit::backend_tests!(fixture = super::Deployed<crate::setups::replicas::Replicated>);
}

mod sentinel {
    lock_testkit::backend_tests!(fixture = super::Deployed<crate::setups::sentinel::Sentinel>);
}

mod tls {
    lock_testkit::backend_tests!(fixture = super::Deployed<crate::setups::tls::Tls>);
}

mod valkey_cluster {
    lock_testkit::backend_tests!(fixture = super::Deployed<crate::setups::valkey::Cluster>);
}

mod valkey_cluster_without_scripts {
    lock_testkit::backend_tests!(fixture = super::Deployed<crate::setups::native::Cluster>);
}

mod valkey_with_delifeq {
    lock_testkit::backend_tests!(fixture = super::Deployed<crate::setups::native::Native<false>>);
}

mod valkey_with_emulated_delex {
    lock_testkit::backend_tests!(fixture = super::Deployed<crate::setups::native::Native<true>>);
}
