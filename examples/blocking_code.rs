//! A daily job that needs two more locks, in a program without async:
//! `cargo run --example blocking_code`.

use std::{error::Error, time::Duration};

use fencelock::{LockError, Locks, Per};
use tokio::runtime::Runtime;

/// Runs the three steps of the job, unless it has succeeded today. Returns whether it ran.
///
/// Call it only from synchronous code, because `block_on` panics in async code.
pub fn close_books(
    runtime: &Runtime,
    locks: &Locks,
    mut run_step: impl FnMut(u32),
) -> Result<bool, LockError> {
    let daily = locks.lock("close-books").once_per(Per::Day);
    let Some(job) = runtime.block_on(daily.acquire())? else {
        return Ok(false);
    };
    let books = runtime.block_on(locks.all(["orders", "invoices"]).acquire())?;
    for step in 1..=3 {
        run_step(step);
        // A lost lock cannot cancel a thread, so check after each step.
        job.check()?;
        books.check()?;
    }
    // Without this call the day is not done, and the next start runs the job again.
    runtime.block_on(job.done())?;
    Ok(true)
}

fn main() -> Result<(), Box<dyn Error>> {
    // A multi-thread runtime also runs its tasks between the calls of `block_on`.
    let runtime = Runtime::new()?;
    let locks = runtime.block_on(fencelock::connect("memory://"))?;
    let result = close_books(&runtime, &locks, |step| {
        println!("step {step}");
        std::thread::sleep(Duration::from_secs(1));
    });
    // Waits for the releases of the dropped guards, also after an error.
    runtime.block_on(locks.shutdown());
    result?;
    Ok(())
}
