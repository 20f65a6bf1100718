//! `#[locked]`, with each of its arguments.

use fencelock::{LockError, LockGuard, LockSetGuard, Locks, locked};

use crate::sends;

#[locked("report:{date}")]
async fn plain(date: &str) -> Result<usize, LockError> {
    Ok(date.len())
}

#[locked("{pair.0}:{id}:{{}}", ttl = "1m30s", wait = "500ms", renew = false, locks = locks)]
async fn options(locks: &Locks, pair: (u8, u8), id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[locked("order", wait = "0s", on_busy = "skip", renew = true, guard, crate = ::fencelock)]
async fn skipped() -> Result<Option<bool>, LockError> {
    Ok(Some(guard.is_held()))
}

#[locked("order", on_busy = "error", guard = held)]
async fn named() -> Result<bool, LockError> {
    let held: &LockGuard = held;
    Ok(held.is_held())
}

#[locked("catalog", shared)]
async fn reader() -> Result<(), LockError> {
    Ok(())
}

#[locked("export", at_most = 5, every = "24h")]
async fn limited() -> Result<(), LockError> {
    Ok(())
}

#[locked("export", permits = 5)]
async fn with_permits() -> Result<(), LockError> {
    Ok(())
}

#[locked("account:{from}", "account:{to}", guard)]
async fn several(from: u64, to: u64) -> Result<bool, LockError> {
    let guard: &LockSetGuard = guard;
    Ok(guard.is_held())
}

struct Shop {
    locks: Locks,
    name: String,
}

impl Shop {
    #[locked("stock:{self.name}", locks = self.locks)]
    async fn count(&self) -> Result<usize, LockError> {
        Ok(self.name.len())
    }
}

fn futures(locks: &Locks, shop: &Shop) {
    sends::<Result<usize, LockError>>(plain("today"));
    sends::<Result<u64, LockError>>(options(locks, (1, 2), 3));
    sends::<Result<Option<bool>, LockError>>(skipped());
    sends::<Result<bool, LockError>>(named());
    sends::<Result<(), LockError>>(reader());
    sends::<Result<(), LockError>>(limited());
    sends::<Result<bool, LockError>>(several(1, 2));
    sends::<Result<usize, LockError>>(shop.count());
}

#[locked("report", ttl = "90", wait = "forever")]
async fn without_a_time_limit() -> Result<(), LockError> {
    Ok(())
}

#[cfg(feature = "calendar")]
mod jobs {
    use fencelock::{LockError, PeriodGuard, locked};

    #[locked("report", once_per = "day", any_result, guard)]
    async fn daily() -> Result<Option<bool>, LockError> {
        let guard: &PeriodGuard = guard;
        Ok(Some(guard.is_held()))
    }

    #[locked("report", once_per = "day", metric_label = "report")]
    async fn measured() -> Result<Option<()>, LockError> {
        Ok(Some(()))
    }

    macro_rules! jobs {
        ($($name:ident: $per:tt),*) => {$(
            #[locked("report", once_per = $per)]
            async fn $name() -> Result<Option<()>, LockError> {
                Ok(Some(()))
            }
        )*};
    }
    jobs!(each_minute: "minute", hourly: "hour", weekly: "week", monthly: "month");
    jobs!(a: "hourly", b: "daily", c: "weekly", d: "monthly", e: "1w", f: "7d");
    jobs!(each_quarter_hour: "15m", four_times_a_day: "6h");

    fn future() {
        crate::sends::<Result<Option<bool>, LockError>>(daily());
    }
}
