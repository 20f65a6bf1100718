//! The parts of `backend::kit` that pace logins and limit their time.

use std::fmt::Display;
use std::time::Duration;

use fencelock::backend::kit::{Congestion, CredentialsSource, LoginPauses, LoginTimeout, Logins};
use lock_core::BackendError;

use crate::{returns, sends};

type Answer<T> = Result<T, BackendError>;

types! {
    Congestion: Clone, Default;
    LoginPauses: Clone, Default;
    LoginTimeout: Clone;
    Logins: ;
}

const _: Duration = Logins::PACE;

functions! {
    LoginPauses { counting_handshakes: fn() -> LoginPauses, }
    LoginTimeout {
        growing: fn(Duration) -> LoginTimeout,
        fixed: fn(Duration) -> LoginTimeout,
        get: fn(&LoginTimeout) -> Duration,
        step: fn(&LoginTimeout) -> Duration,
    }
    Logins { new: fn(LoginPauses, Option<CredentialsSource>) -> Logins, }
}

fn pauses<T>(pauses: &LoginPauses, server: impl Display, login: impl Future<Output = Answer<T>>) {
    returns::<Answer<T>>(pauses.run(server, login));
    sends::<Answer<u8>>(pauses.run("server", async { Ok(1) }));
}

fn timeout<T, E>(
    timeout: &LoginTimeout,
    login: impl Future<Output = Result<T, E>>,
    timed_out: impl FnOnce(Duration) -> E,
) {
    returns::<Result<T, E>>(timeout.run(login, timed_out));
    sends::<Result<u8, ()>>(timeout.run(async { Ok(1) }, |_| ()));
}

fn logins<T, F: Future<Output = Answer<T>>>(
    logins: &Logins,
    server: &(impl Display + Sync),
    login: impl FnOnce(Option<(String, String)>) -> F,
) {
    returns::<Answer<T>>(logins.run(server, login));
    sends::<Answer<u8>>(logins.run(server, |_| async { Ok(1) }));
}

mod replies {
    use lock_core::backend::kit::{Connect, PendingReply};
    use lock_core::backend::{BackendError, BackendErrorCause};

    const _: BackendErrorCause = BackendErrorCause::Permission;

    fn calls<C: Connect, F: Future>(pending: PendingReply<'_, C>, reply: F) {
        crate::returns::<Result<F::Output, BackendError>>(pending.unless_replaced(reply));
        pending.deny();
    }
}
