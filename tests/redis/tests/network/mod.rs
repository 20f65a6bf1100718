//! The deployment cases of lock-testkit, and other tests of faults in the network.

mod connections;
mod distance;
mod latency;
mod one_server;
mod sentinels;
mod topologies;

mod valkey_with_delifeq {
    use crate::setups::native::Native;
    use crate::support::fixture::Networked;

    lock_testkit::backend_tests!(deployment = Networked<Native<false>>, only late_copies);
}
