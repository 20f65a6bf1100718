//! The check of a store passes honest ones, and names the rule that a broken one breaks.

use std::assert_matches;
use std::time::Duration;

use lock_record::CheckError;

use crate::sim::{Config, Flaw, SECOND, Sim, USUAL};

#[tokio::test(start_paused = true)]
async fn honest_stores_pass_and_no_lock_stays() {
    let changes: [fn(&mut Config); 5] = [
        |_| {},
        |config| config.has_clock = false,
        |config| config.repeated = 0.5,
        |config| config.skew = 2 * SECOND,
        |config| config.latency = SECOND,
    ];
    for (change, seed) in changes.iter().cycle().zip(0..50) {
        let mut config = USUAL;
        change(&mut config);
        let sim = Sim::new(config, seed);
        sim.backend(3600).check("app:").await.unwrap();
        let keys: Vec<_> = sim.state().records.keys().cloned().collect();
        assert!(keys.len() == 1 && keys[0].starts_with("app:"), "{keys:?}");
        let status = sim.process().lock(&keys[0]).status().await;
        assert_eq!(status.unwrap(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn each_flaw_is_named() {
    for (flaw, expected) in [
        (Flaw::LosesWrite, CheckError::LosesWrite),
        (Flaw::CreatesTwice, CheckError::CreatesTwice),
        (Flaw::IgnoresVersion, CheckError::IgnoresVersion),
        (Flaw::SwapsMissing, CheckError::SwapsMissing),
        (Flaw::NotAtomic, CheckError::NotAtomic),
        (Flaw::StampsOnlyOnce, CheckError::WrongStamp),
        (Flaw::ClientClock, CheckError::WrongStamp),
    ] {
        let flaw = Some(flaw);
        let backend = Sim::new(Config { flaw, ..USUAL }, 1).backend(60);
        let found = backend.check("").await.unwrap_err();
        assert_eq!(found.to_string(), expected.to_string(), "{flaw:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_extended_check_finds_a_hidden_resolution_at_any_time() {
    for tenths in 0..10 {
        for flaw in [None, Some(Flaw::HidesResolution)] {
            let sim = Sim::new(Config { flaw, ..USUAL }, 1);
            tokio::time::sleep(SECOND / 10 * tenths).await;
            let backend = sim.backend(0).with_margin(Duration::ZERO);
            let found = backend
                .check_extended("")
                .await
                .err()
                .map(|it| it.to_string());
            assert_eq!(found, flaw.map(|_| CheckError::FastClock.to_string()));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_whole_contract_check_finds_a_clock_that_stands_still() {
    let flaw = Some(Flaw::CachesTime);
    let backend = Sim::new(Config { flaw, ..USUAL }, 1).backend(0);
    let backend = backend.with_margin(Duration::ZERO);
    backend.check_extended("").await.unwrap();
    let found = backend.check_contract("").await;
    assert_matches!(found, Err(CheckError::LaggingClock));
}

#[tokio::test(start_paused = true)]
async fn honest_clocks_pass_the_whole_contract_check() {
    for (skew, seed) in [Duration::ZERO, 2 * SECOND].iter().cycle().zip(0..20) {
        let skew = *skew;
        let backend = Sim::new(Config { skew, ..USUAL }, seed).backend(3600);
        backend.with_margin(skew).check_contract("").await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_jumps_during_the_check_is_found() {
    let sim = Sim::new(USUAL, 1);
    let backend = sim.backend(0).with_margin(Duration::ZERO);
    let jump = async {
        tokio::time::sleep(2 * SECOND).await;
        sim.state().jump = 60 * SECOND;
    };
    let (found, ()) = tokio::join!(backend.check(""), jump);
    assert_matches!(found, Err(CheckError::FastClock));
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_down_is_no_flaw() {
    let sim = Sim::new(USUAL, 1);
    sim.state().is_stopped = true;
    let found = sim.backend(0).check("").await;
    assert_matches!(found, Err(CheckError::Store(_)));
}
