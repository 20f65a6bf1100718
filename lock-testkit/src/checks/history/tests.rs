//! The checker finds each kind of violation, and nothing else.

use std::assert_matches;

use super::*;
use crate::doubles::scripted::Scripted;
use lock_core::Locks;
use lock_core::backend::UNLIMITED;
use std::io::BufReader;

/// A hold of `key` from `granted` to `until`, with `token`.
fn hold(key: &str, granted: u64, until: u64, token: u64) -> Hold {
    Hold {
        key: key.to_owned(),
        who: format!("w{token}"),
        called: granted - 1,
        granted,
        valid_until: until,
        ended: None,
        end: End::Open,
        token: Some(token),
    }
}

fn check(holds: &[Hold]) -> Vec<Violation> {
    let history = History::new();
    holds.iter().cloned().for_each(|hold| history.add(hold));
    history.check()
}

fn check_with_limits(holds: &[(&Hold, u32)]) -> Vec<Violation> {
    let history = History::new();
    for (hold, at_most) in holds {
        history.add_with_limit((*hold).clone(), *at_most);
    }
    history.check()
}

#[test]
fn two_holds_that_overlap_are_named() {
    let (earlier, later) = (hold("k", 10, 20, 1), hold("k", 19, 30, 2));
    let found = check(&[later.clone(), earlier.clone()]);
    assert_eq!(found, [Violation::Overlap { earlier, later }]);
    let message = found[0].to_string();
    assert!(
        message.contains("w1 held \"k\" with token 1 from 10 to 20 ns"),
        "{message}"
    );
    assert!(message.contains("w2 held"), "{message}");
}

#[test]
fn a_hold_within_another_does_not_hide_the_next() {
    let (long, within, after) = (
        hold("k", 10, 90, 1),
        hold("k", 20, 30, 2),
        hold("k", 40, 50, 3),
    );
    let found = check(&[long.clone(), within.clone(), after.clone()]);
    let overlap = |later: &Hold| Violation::Overlap {
        earlier: long.clone(),
        later: later.clone(),
    };
    assert_eq!(found, [overlap(&within), overlap(&after)]);
}

#[test]
fn a_reader_beside_a_writer_is_found() {
    let (earlier, later) = (hold("k", 10, 30, 1), hold("k", 20, 40, 2));
    let last = hold("k", 30, 50, 2);
    for limits in [[1, UNLIMITED], [UNLIMITED, 1]] {
        let found = check_with_limits(&[(&earlier, limits[0]), (&later, limits[1])]);
        let (earlier, later) = (earlier.clone(), later.clone());
        assert_eq!(found, [Violation::Overlap { earlier, later }]);
    }
    // The next reader comes after the writer.
    let readers = [(&earlier, 1), (&later, UNLIMITED), (&last, UNLIMITED)];
    assert_eq!(check_with_limits(&readers).len(), 1);
}

#[test]
fn readers_hold_a_lock_together_and_have_one_token() {
    let readers: Vec<_> = (10..50).map(|at| hold("k", at, at + 20, 7)).collect();
    let mut holds: Vec<_> = readers.iter().map(|hold| (hold, UNLIMITED)).collect();
    let writer = hold("k", 70, 80, 8);
    holds.push((&writer, 1));
    assert_eq!(check_with_limits(&holds), []);
}

#[test]
fn one_holder_too_many_of_a_semaphore_is_found() {
    let holds = [10, 11, 12].map(|at| hold("k", at, at + 10, 7));
    let [a, b, c] = &holds;
    let next = hold("k", 20, 30, 7);
    let with_limits = |limits: [u32; 3]| {
        check_with_limits(&[
            (a, limits[0]),
            (b, limits[1]),
            (c, limits[2]),
            (&next, UNLIMITED),
        ])
    };
    assert_eq!(with_limits([3, 3, 3]), []);
    // The smallest limit applies, also if it is that of an earlier or later holder.
    for limits in [[2, 2, 2], [2, 3, UNLIMITED], [3, UNLIMITED, 2]] {
        let found = with_limits(limits);
        let too_many = Violation::TooManyHolders {
            at_most: 2,
            holds: holds.to_vec(),
        };
        assert_eq!(found[0], too_many, "{limits:?}");
        let message = found[0].to_string();
        assert!(
            message.starts_with("more than 2 holds overlap: w7 held \"k\""),
            "{message}"
        );
    }
}

#[test]
fn a_writer_needs_a_greater_token_than_the_readers_before_it() {
    let (earlier, equal, lower) = (
        hold("k", 10, 20, 7),
        hold("k", 20, 30, 7),
        hold("k", 20, 30, 6),
    );
    for limits in [[UNLIMITED, 1], [1, UNLIMITED]] {
        let found = |later| check_with_limits(&[(&earlier, limits[0]), (later, limits[1])]);
        assert_matches!(found(&equal)[..], [Violation::DuplicateToken { .. }]);
        assert_matches!(found(&lower)[..], [Violation::TokenFell { .. }]);
    }
}

#[test]
fn tokens_must_rise_in_the_order_of_the_grants() {
    let (earlier, later) = (hold("k", 10, 20, 7), hold("k", 20, 30, 6));
    let last = hold("k", 30, 40, 8);
    let found = check(&[earlier.clone(), later.clone(), last]);
    assert_eq!(found, [Violation::TokenFell { earlier, later }]);
}

#[test]
fn a_token_may_be_given_once_only() {
    let (earlier, later) = (hold("k", 10, 20, 7), hold("k", 20, 30, 7));
    let found = check(&[earlier.clone(), later.clone()]);
    assert_eq!(found, [Violation::DuplicateToken { earlier, later }]);
    // A grant that arrived too late to be held counts too.
    assert_eq!(
        check(&[hold("k", 10, 20, 7), hold("k", 30, 30, 7)]).len(),
        1
    );
}

#[test]
fn a_hold_lasts_until_the_first_of_its_ends() {
    let mut early = hold("k", 10, 50, 1);
    (early.ended, early.end) = (Some(20), End::Released);
    assert_eq!(check(&[early.clone(), hold("k", 20, 30, 2)]), []);
    assert_eq!(check(&[early.clone(), hold("k", 19, 30, 2)]).len(), 1);
    // The holder noticed the loss only after the validity had ended.
    (early.ended, early.end) = (Some(70), End::Lost);
    assert_eq!(check(&[early.clone(), hold("k", 50, 60, 2)]), []);
    assert_eq!(check(&[early, hold("k", 49, 60, 2)]).len(), 1);
}

#[test]
fn a_clean_history_is_accepted() {
    let clean: Vec<_> = (0..100)
        .map(|n| hold("k", 10 * n + 5, 10 * n + 15, n))
        .collect();
    assert_eq!(check(&clean), []);
    assert_eq!(check(&[]), []);
    // Different keys are different locks, with independent tokens.
    assert_eq!(
        check(&[
            hold("a", 10, 20, 7),
            hold("b", 10, 20, 7),
            hold("c", 15, 25, 1)
        ]),
        []
    );
    // Without tokens, there is nothing to compare.
    let bare = |granted| Hold {
        token: None,
        ..hold("k", granted, granted + 10, 1)
    };
    assert_eq!(check(&[bare(10), bare(20)]), []);
    // Granted first, but the answer arrived too late, after the next grant.
    assert_eq!(check(&[hold("k", 30, 20, 1), hold("k", 25, 35, 2)]), []);
}

#[test]
fn timestamps_rise_and_are_unique() {
    for history in [History::new(), History::in_paused_time()] {
        let timestamps: Vec<_> = (0..10_000).map(|_| history.timestamp()).collect();
        assert!(timestamps.windows(2).all(|pair| pair[0] < pair[1]));
    }
}

#[test]
fn histories_of_several_processes_are_merged_from_their_logs() {
    let folder = tempfile::tempdir().unwrap();
    let odd = "a\"b\\c\n\u{1}\u{e9}\"who\":\"x\",}";
    let second = Duration::from_secs(1);
    let merged = History::new();
    for process in ["one", "two"] {
        let path = folder.path().join(process);
        let file = std::fs::File::create(&path).unwrap();
        let history = History::new().with_log(file);
        let token = FencingToken::new(7);
        history
            .attempt(odd, process)
            .granted_for(second, Some(token))
            .released();
        history
            .attempt(odd, process)
            .at_most(3)
            .granted_for(second, None)
            .lost();
        let _killed = history.attempt(odd, process).granted_for(second, None);
        // The log ends in the middle of a line.
        let text = std::fs::read_to_string(&path).unwrap() + "{\"key\":\"k";
        let before = merged.holds().len();
        merged.read(BufReader::new(text.as_bytes())).unwrap();
        assert_eq!(merged.holds()[before..], history.holds());
        assert_eq!(merged.limits()[before..], [1, 3, 1]);
    }
    let found = merged.check();
    assert!(
        found.iter().any(
            |one| matches!(one, Violation::DuplicateToken { earlier, later }
            if earlier.who == "one" && later.who == "two")
        ),
        "{found:?}"
    );
    assert!(merged.read(&b"no hold\n"[..]).is_err());
}

#[test]
fn a_log_of_version_0_1_7_is_read() {
    let log = r#"{"key":"a\"b\\c\u000a\u007fé","who":"one","called":1,"granted":2,"valid_until":18446744073709551615,"ended":null,"end":"open","token":null}
{"key":"k","who":"two","called":3,"granted":4,"valid_until":9,"ended":5,"end":"lost","token":9007199254740993,"at_most":4294967295}
"#;
    let history = History::new();
    history.read(log.as_bytes()).unwrap();
    let open = Hold {
        key: "a\"b\\c\n\u{7f}é".to_owned(),
        who: "one".to_owned(),
        called: 1,
        granted: 2,
        valid_until: u64::MAX,
        ended: None,
        end: End::Open,
        token: None,
    };
    let lost = Hold {
        key: "k".to_owned(),
        who: "two".to_owned(),
        called: 3,
        granted: 4,
        valid_until: 9,
        ended: Some(5),
        end: End::Lost,
        token: Some((1 << 53) + 1),
    };
    assert_eq!(history.holds(), [open, lost]);
    assert_eq!(history.limits(), [1, u32::MAX]);

    for (valid, invalid) in [("\"called\":1,", ""), ("null", "-1"), ("open", "other")] {
        let damaged = log.replacen(valid, invalid, 1);
        let error = History::new().read(damaged.as_bytes()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{damaged}");
    }
}

#[test]
fn a_line_without_a_limit_is_an_exclusive_hold() {
    let line = "{\"key\":\"k\",\"who\":\"w7\",\"called\":9,\"granted\":10,\"valid_until\":20,\
                \"ended\":null,\"end\":\"open\",\"token\":7}\n";
    let held = json::parse(line).unwrap();
    assert_eq!((&held.hold, held.at_most), (&hold("k", 10, 20, 7), 1));
    assert_eq!(json::line(&held), line);
}

#[tokio::test(start_paused = true)]
async fn a_renewed_hold_counts_for_as_long_as_it_was_renewed() {
    let (backend, history) = (Scripted::honest(), History::in_paused_time());
    let guard = Locks::new(backend.clone())
        .lock("k")
        .acquire()
        .await
        .unwrap();
    let hold = history.attempt("k", "me").granted(&guard);
    tokio::time::sleep(Duration::from_secs(100)).await;
    let granted_at_first = history.holds()[0].until();
    hold.renewed(&guard);
    hold.released();
    assert!(history.holds()[0].until() > granted_at_first);
    assert!(history.holds()[0].ended.is_some());
    // After a loss, the validity that was known before stays.
    let hold = history.attempt("k", "me").granted(&guard);
    backend.evict("k");
    guard.lost().await;
    let known = history.holds()[1].valid_until;
    hold.renewed(&guard);
    hold.lost();
    assert_eq!(history.holds()[1].valid_until, known);
}

#[tokio::test(start_paused = true)]
async fn a_shortened_hold_ends_earlier_from_the_request_on() {
    let (backend, history) = (Scripted::honest(), History::in_paused_time());
    let guard = Locks::new(backend).lock("k").acquire().await.unwrap();
    let hold = history.attempt("k", "me").granted(&guard);
    let granted_at_first = history.holds()[0].valid_until;
    hold.shortening(Duration::from_secs(5));
    let short = history.holds()[0].clone();
    assert!(short.valid_until < granted_at_first);
    hold.shortening(Duration::from_secs(300));
    assert_eq!(history.holds()[0].valid_until, short.valid_until);
    guard.renew_for(Duration::from_secs(300)).await.unwrap();
    hold.renewed(&guard);
    assert!(history.holds()[0].valid_until > granted_at_first);
}
