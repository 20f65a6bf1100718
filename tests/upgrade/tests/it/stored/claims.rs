//! Claims: a waiter that was overtaken holds a helper lock, and other processes give way to it.

use std::time::Duration;

use serde_json::json;
use tokio::time::{sleep, timeout};

use super::record::{Table, held};
use super::{RELEASED, TODAY};
use crate::{SOON, TTL};

const CLAIM: &str = "{k}:fencelock:next";

#[tokio::test(start_paused = true)]
async fn todays_overtaken_waiter_holds_the_released_claim() {
    let table = Table::default();
    table.put(held("k", TODAY));
    let lock = table.locks().lock("k").with_wait(TTL);
    let overtake = async {
        sleep(SOON).await;
        table.put(held("k", RELEASED));
        sleep(SOON).await;
        table.get(CLAIM).expect(CLAIM)
    };
    tokio::select! {
        biased;
        result = lock.acquire() => panic!("the wait has ended: {result:?}"),
        claim = overtake => assert!(claim["holders"][0]["owner"].is_string()),
    }
}

#[tokio::test(start_paused = true)]
async fn todays_process_gives_way_to_a_released_claim() {
    let (table, mut claim) = (Table::default(), held(CLAIM, &RELEASED[..32]));
    table.put(claim.clone());
    let lock = table.locks().lock("k").with_wait(TTL);
    let mut turns = Box::pin(async {
        for _ in 0..100 {
            let guard = lock.acquire().await.unwrap();
            sleep(Duration::from_millis(100)).await;
            guard.release().await.unwrap();
        }
    });
    assert!(timeout(SOON, &mut turns).await.is_err());
    claim["holders"] = json!([]);
    table.put(claim);
    timeout(SOON, turns).await.unwrap();
}
