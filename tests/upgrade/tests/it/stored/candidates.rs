//! The list of candidates, which 20176c1 added: a shared lock under a helper key, on which
//! each candidate is a holder with its label.

use std::time::Duration;

use super::RELEASED;
use super::record::{Table, held};

const KEY: &str = "{k}:fencelock:candidates";

#[tokio::test(start_paused = true)]
async fn a_released_candidate_is_listed() {
    let table = Table::default();
    table.put(held(KEY, RELEASED));
    assert_eq!(
        table.locks().election("k").candidates().await.unwrap(),
        ["released-1"]
    );
}

#[tokio::test(start_paused = true)]
async fn todays_candidates_share_the_released_key() {
    let table = Table::default();
    let _both = [(); 2].map(|()| {
        table
            .locks()
            .election("k")
            .with_label("web")
            .listed()
            .spawn()
    });
    tokio::time::sleep(Duration::from_secs(1)).await;
    for index in 0..2 {
        let owner = &table.get(KEY).unwrap()["holders"][index]["owner"];
        assert!(owner.as_str().unwrap().ends_with(":web"), "{owner}");
    }
}
