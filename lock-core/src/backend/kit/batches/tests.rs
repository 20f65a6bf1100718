use std::time::Duration;

use tokio::time::sleep;

use super::*;
use crate::runtime::clock::Moment;

const ROUND_TRIP: Duration = Duration::from_secs(1);

/// The batches that a store has received.
type Sent = Arc<Mutex<Vec<Vec<u8>>>>;

async fn echo(sent: Sent, _: char, requests: Vec<u8>) -> Vec<Result<u8, BackendError>> {
    lock(&sent).push(requests.clone());
    sleep(ROUND_TRIP).await;
    requests.into_iter().map(Ok).collect()
}

#[tokio::test(start_paused = true)]
async fn ready_requests_of_one_group_share_a_batch_and_wait_for_no_timer() {
    let (batches, sent, start) = (Batches::new(3), Sent::default(), Moment::now());
    let requests = [('a', 0), ('b', 1), ('a', 2), ('a', 3), ('a', 4)];
    let answers = requests.map(|(group, it)| batches.join(group, it, &sent, echo).unwrap());
    for (answer, expected) in answers.into_iter().zip(0..) {
        assert_eq!(answer.await.unwrap(), expected);
    }
    assert_eq!(start.elapsed(), ROUND_TRIP);
    lock(&sent).sort();
    assert_eq!(*lock(&sent), [vec![0, 2, 3], vec![1], vec![4]]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_grows_while_others_are_in_flight_until_it_is_full() {
    let (batches, sent) = (Batches::new(3).with_max_in_flight(1), Sent::default());
    let mut answers = Vec::new();
    for request in 0..6 {
        answers.push(batches.join('a', request, &sent, echo).unwrap());
        sleep(ROUND_TRIP / 10).await;
    }
    assert_eq!(*lock(&sent), [vec![0], vec![1, 2, 3]]);
    answers.pop().unwrap().await.unwrap();
    assert_eq!(lock(&sent)[2..], [vec![4, 5]]);
}

#[tokio::test(start_paused = true)]
async fn a_request_without_a_caller_is_not_sent_and_holds_up_no_other_batch() {
    let (batches, sent) = (Batches::new(3).with_max_in_flight(1), Sent::default());
    let [first, second] = [0, 1].map(|it| batches.join('a', it, &sent, echo).unwrap());
    drop(first);
    sleep(ROUND_TRIP / 10).await;
    drop(second);
    let start = Moment::now();
    batches.join('a', 2, &sent, echo).unwrap().await.unwrap();
    assert_eq!(start.elapsed(), ROUND_TRIP);
    assert_eq!(*lock(&sent), [vec![1], vec![2]]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_fails_fast_only_if_one_of_its_callers_does() {
    let batches = Batches::new(9);
    let send = |(), (), _| async { vec![Ok(Caller::current().fails_fast)] };
    for fails_fast in [true, false] {
        let join = || batches.join((), (), &(), send);
        let caller = Caller {
            fails_fast,
            ..Caller::UNKNOWN
        };
        let [first, _second, _third] = [join(), caller.run(pin!(async { join() })).await, join()];
        assert_eq!(first.unwrap().await.unwrap(), fails_fast);
    }
}

#[test]
fn a_request_is_alone_until_another_one_is_pending() {
    let batches = Batches::<char, u8, u8>::new(3);
    let first = batches.begin();
    assert!(first.is_alone() && !batches.begin().is_alone());
    drop(first);
    assert!(batches.begin().is_alone());
}

#[test]
fn a_batch_ends_with_its_runtime() {
    let (batches, sent) = (Batches::new(3), Sent::default());
    let runtime = || {
        tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap()
    };
    let ended = runtime();
    let answer = {
        let _entered = ended.enter();
        batches.join('a', 0, &sent, echo).unwrap()
    };
    drop(ended);
    assert!(
        runtime()
            .block_on(answer)
            .unwrap_err()
            .may_have_been_applied()
    );
    assert!(lock(&sent).is_empty());
}
