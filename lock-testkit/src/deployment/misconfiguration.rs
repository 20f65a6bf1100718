//! A setting that cannot work is reported immediately, and puts no load on the server.

use std::time::Duration;

use lock_core::{LockError, Moment};
use tokio::time::sleep;

use super::Servers;
use super::steps::*;
use crate::cases::steps::SECOND;
use crate::runner::erased::Client;

/// A backoff that doubles from one second allows three logins in this time, and a fixed delay
/// eight.
const CALLING: Duration = Duration::from_secs(9);

/// The first call of a [misconfigured client](super::Deployment::misconfigured_clients) fails
/// without waiting, and names the setting. So do the calls after it, but they retry the login with
/// exponential backoff.
pub async fn a_wrong_setting_fails_at_once_and_is_rarely_tried_again(servers: Servers) {
    let network = servers.network();
    // A login may end before the client has sent anything, or use a connection that is open.
    let sent = || network.first().connections() + network.first().round_trips();
    for (client, setting) in servers.0.misconfigured_clients(&network.ports()).await {
        // The timeout must not end a login on a busy machine.
        let lock = new_lock(&locks(&Client(client)).with_op_timeout(RECOVERY));
        let assert_names_it = |error: LockError| {
            assert!(!error.is_retryable(), "a wait would go on after: {error}");
            let is_named = error.to_string().contains(setting);
            assert!(is_named, "the error does not name {setting:?}: {error}");
        };
        let start = Moment::now();
        assert_names_it(lock.try_acquire().await.expect_err("it cannot work"));

        let (calling, mut logins) = (Moment::now(), 0);
        while calling.elapsed() < CALLING {
            sleep(SECOND / 5).await;
            let before = sent();
            assert_names_it(lock.try_acquire().await.expect_err("it cannot work"));
            logins += u32::from(sent() > before);
        }
        let seconds = start.elapsed().as_secs();
        assert!(
            (1..=(seconds + 1).ilog2()).contains(&logins),
            "{logins} further logins in {seconds} s with a wrong {setting}: the retry delays must \
             double"
        );
    }
}
