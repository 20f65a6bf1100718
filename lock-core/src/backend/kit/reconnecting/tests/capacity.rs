//! A server that serves one message at a time, including those of a login.

use super::*;

const RENEWAL_TIMEOUT: Duration = Duration::from_secs(9);
const SERVICE_TIME: Duration = Duration::from_millis(3500);
const MESSAGES_OF_A_LOGIN: u32 = 4;

struct BusyServer {
    start: Moment,
    /// The time after `start` at which the last message is served. `None` while the server is fast.
    busy_until: Mutex<Option<Duration>>,
}

impl BusyServer {
    /// The message is served even if its sender gives up.
    async fn send(&self) {
        let now = self.start.elapsed();
        let served = lock(&self.busy_until).as_mut().map(|busy_until| {
            *busy_until = now.max(*busy_until).saturating_add(SERVICE_TIME);
            *busy_until
        });
        sleep(served.unwrap_or(now).saturating_sub(now)).await;
    }
}

impl Display for BusyServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("db:1")
    }
}

impl Connect for BusyServer {
    type Connection = ();

    async fn connect(&self) -> Result<(), BackendError> {
        for _ in 0..MESSAGES_OF_A_LOGIN {
            self.send().await;
        }
        Ok(())
    }

    fn hedge_after(&self) -> Option<Duration> {
        Some(3 * SECOND)
    }

    fn is_usable(&self, (): &()) -> bool {
        true
    }
}

/// Whether a renewal gets a response in time.
async fn renew(connection: &Reconnecting<BusyServer>) -> bool {
    let renewal = async {
        let open = connection.get().await.unwrap();
        let pending = connection.pending_reply(&open, Moment::now());
        connection.connector().send().await;
        pending.finish();
    };
    let renewer = Caller {
        renewal_timeout: Some(RENEWAL_TIMEOUT),
        ..RENEWER
    };
    let renewal = renewer.run(Box::pin(renewal));
    timeout(RENEWAL_TIMEOUT, renewal).await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn the_logins_after_one_timeout_cause_no_further_timeout() {
    let connection = Reconnecting::new(BusyServer {
        start: Moment::now(),
        busy_until: Mutex::new(None),
    });
    assert!(renew(&connection).await);
    let busy_until = &connection.connector().busy_until;
    *lock(busy_until) = Some(Duration::ZERO);
    assert!(renew(&connection).await);
    // Two messages of others come before the next renewal.
    *lock(busy_until) = Some(3 * SERVICE_TIME);
    assert!(!renew(&connection).await);
    for number in 0..20 {
        let is_answered = renew(&connection).await;
        assert!(is_answered, "renewal {number}");
    }
}
