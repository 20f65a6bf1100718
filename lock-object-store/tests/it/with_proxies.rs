//! The deployment cases, on MinIO. They have the default timeouts. By the name of
//! this module they run last, when the servers have started and the suite has ended.

use lock_core::BackendError;
use lock_object_store::ObjectStoreBackend;
use lock_testkit::deployment::Deployment;

use crate::connect;
use crate::server::{Kind, new_folder};

/// A folder on the shared MinIO.
struct OneServer(String);

impl Deployment for OneServer {
    type Backend = ObjectStoreBackend;
    const ROUND_TRIPS: u32 = 3;

    fn is_here() -> bool {
        Kind::Minio.is_here()
    }

    async fn start() -> Self {
        Self(new_folder())
    }

    fn ports(&self) -> Vec<u16> {
        vec![Kind::Minio.shared().port()]
    }

    async fn client(&self, ports: &[u16]) -> Result<ObjectStoreBackend, BackendError> {
        connect(&Kind::Minio.shared().url(ports[0], &self.0)).await
    }
}

// A bucket has one address and no password.
mod deployment {
    lock_testkit::deployment_cases!(super::OneServer: connections, distance, slowness);

    /// The cases for a late release and a late extension do not apply. They look for the owner in
    /// the request, but a release writes a record without it, and that extension needs no write.
    /// Each case has many clients, so they run in turn.
    #[test]
    fn late_copies_change_no_held_lock() {
        for name in [
            "a_late_attempt_does_not_shorten_an_extended_entry",
            "a_late_attempt_leaves_the_next_holder_alone",
            "a_late_attempt_for_a_free_lock_ends_with_its_ttl",
            "a_late_hand_over_takes_the_lock_from_no_holder",
            "a_late_renewal_neither_shortens_nor_creates_an_entry",
            "a_late_renew_for_ends_no_entry_before_its_guard",
            "a_late_keep_for_keeps_the_entry_for_its_period",
        ] {
            let case = lock_testkit::deployment::Case::named(&format!("late_copies::{name}"));
            case.run::<super::OneServer>();
        }
    }
}
