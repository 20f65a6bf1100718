//! The real engine and quorum, on stores that do all that their contract allows. A write arrives
//! late, with the timestamp of its start or of its arrival. An applied write counts as refused, as
//! in a batch that was applied in part.

use std::sync::Arc;

use fastrand::Rng;
use lock_core::{BackendError, LockBackend, Locks, Quorum, RenewalPolicy};
use lock_record::RecordBackend;
use lock_testkit::{Effect, Faulty, Op};
use tokio::runtime::Builder;
use tokio::time::sleep;

use crate::sim::{Config, MS, SECOND, Sim, USUAL};

const HARSH: Config = Config {
    repeated: 0.2,
    late: 0.02,
    ..USUAL
};

/// Runs a history for each seed. Returns the mean of their results.
fn for_seeds(history: impl AsyncFn(u64) -> u64) -> u64 {
    let is_long = std::env::var_os("FENCELOCK_LONG").is_some();
    let seeds = if is_long { 2000 } else { 100 };
    let run = |seed| {
        fastrand::seed(seed);
        let runtime = Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build();
        runtime.unwrap().block_on(history(seed))
    };
    (0..seeds).map(run).sum::<u64>() / seeds
}

/// A new client of one store or of a quorum, and its ways to the stores.
fn process(sims: &[Sim]) -> (Locks, Vec<Faulty<RecordBackend<Sim>>>) {
    let members = Vec::from_iter(sims.iter().map(|sim| Faulty::around(sim.backend(0))));
    let stores = members
        .iter()
        .map(|it| Arc::new(it.clone()) as Arc<dyn LockBackend>);
    let locks = match &members[..] {
        [only] => Locks::new(only.clone()),
        _ => Locks::new(Quorum::new(stores).unwrap()),
    };
    (locks, members)
}

/// A holder shortens and extends its lock. Its rivals are new clients, which have only the
/// timestamps to go by. Returns how many of them were kept out.
async fn shorten_and_extend(seed: u64, stores: usize) -> u64 {
    let mut rng = Rng::with_seed(seed);
    let sims = Vec::from_iter((0..stores).map(|_| Sim::new(HARSH, rng.u64(..))));
    let (locks, members) = process(&sims);
    let renewal = [RenewalPolicy::default(), RenewalPolicy::never()][rng.usize(..4).min(1)];
    let lock = locks.lock("k").with_ttl(600 * SECOND).with_renewal(renewal);
    let guard = lock.acquire().await.unwrap();
    let (usual, cut_at) = (rng.u32(6..12), rng.u64(1..8));
    for step in 0..15 {
        if step == 0 || rng.u8(..8) == 0 {
            // The second breaks the contract, as a proxy does that repeats requests in secret.
            let error = rng.choice([BackendError::unknown("cut"), BackendError::permanent("403")]);
            sims[0].state().late_write = error.zip(Some(MS * rng.u32(..20_000)));
        }
        if let Some(member) = members.get(1).filter(|_| step == cut_at) {
            let unreachable = Effect::FailBefore(BackendError::transient("no route"));
            member.on(Op::Renew).always(unreachable);
        }
        let ttl = if rng.u8(..8) == 0 {
            rng.u32(1..100)
        } else {
            usual
        };
        let _ = guard.renew_for(ttl * SECOND).await;
        sleep(MS * rng.u32(..5000)).await;
        let rival = process(&sims).0.lock("k").try_acquire().await;
        if !guard.is_held() {
            return step;
        }
        assert!(rival.is_err(), "a second holder with the seed {seed}");
    }
    15
}

#[test]
fn late_writes_give_no_second_holder_on_one_store() {
    assert!(for_seeds(async |seed| shorten_and_extend(seed, 1).await) >= 5);
}

#[test]
fn late_writes_give_no_second_holder_on_a_quorum() {
    assert!(for_seeds(async |seed| shorten_and_extend(seed, 3).await) >= 5);
}

/// The rival's writes push the id of the release out of the record before the holder reads it.
#[test]
fn a_release_that_counts_as_refused_is_no_loss() {
    let turns = for_seeds(async |seed| {
        let config = Config {
            late: 0.0,
            has_certain_rejections: seed % 4 < 2,
            ..HARSH
        };
        let sim = Sim::new(config, seed);
        let lock = || sim.process().lock("k").permits(1 + seed as u32 % 2);
        let (holder, rival, mut turns) = (lock(), lock(), 0);
        let run = holder.run(async |_| {
            sleep(SECOND).await;
            sim.state().slow_refusal = Some(MS * fastrand::u32(..1500));
        });
        let (result, ()) = tokio::join!(run, async {
            sleep(1200 * MS).await;
            for _ in 0..fastrand::u8(..6) {
                turns += u64::from(rival.run(async |_| ()).await.is_ok());
            }
        });
        assert!(result.is_ok(), "{result:?} with the seed {seed}");
        turns
    });
    assert!(turns >= 2);
}
