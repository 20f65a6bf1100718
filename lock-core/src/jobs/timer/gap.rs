//! Logs the periods in which no replica has run a job, as far as its history shows them.

use std::iter::successors;

use jiff::Timestamp;
use tokio::runtime::Handle;

use crate::jobs::calendar::period::Period;
use crate::jobs::history::event::JobEvent;
use crate::jobs::once::OncePer;
use crate::runtime::boxed::boxed;

/// Logs the gap before `period`, if there is one. The caller has just begun its run, so the history
/// still has the result of the previous one.
///
/// The read has a task of its own, because a slow store must not delay the run.
pub(super) fn log_gap(job: &OncePer, period: &Period) {
    let job = job.clone();
    let period = period.clone();
    Handle::current().spawn(boxed(async move {
        if let Some(last) = boxed(job.lock.last_result()).await
            && let count @ 1.. = periods_between(&last, &period)
        {
            job.log().missed(&period.to_string(), count, &last.period);
        }
    }));
}

fn periods_between(last: &JobEvent, period: &Period) -> usize {
    // The job had another length of period then, and the time of the change is unknown.
    if !last.period.starts_with(&format!("{} ", period.bounds.per)) {
        return 0;
    }
    let began = Timestamp::try_from(last.began()).unwrap_or(Timestamp::MAX);
    let earlier = successors(period.bounds.previous().ok(), |next| next.previous().ok());
    // The names are compared too, because the clock of another machine can be behind.
    earlier
        .take_while(|bounds| bounds.end > began && !last.period.ends_with(&bounds.name))
        .count()
}
