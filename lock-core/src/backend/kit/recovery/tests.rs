use std::assert_matches;

use super::*;

const PAUSE: RecoveryPause = RecoveryPause::new(Duration::from_secs(30));

/// The seconds that new grants wait, and whether that is a recovery. All ages are in seconds.
fn wait(
    setting: RecoveryPause,
    first_seen: u64,
    [previous_use, restart, promotion]: [Option<u64>; 3],
) -> Option<(u64, bool)> {
    let history = ServerHistory {
        first_seen: Duration::from_secs(first_seen),
        previous_use: previous_use.map(Duration::from_secs),
        restart: restart.map(Duration::from_secs),
        promotion: promotion.map(Duration::from_secs),
    };
    let now = Moment::now();
    let pause = setting.decide(&history, &now)?;
    Some((pause.end.left(&now).as_secs(), pause.is_recovery))
}

#[test]
fn a_server_that_replaces_one_in_use_waits_until_one_pause_after_the_event() {
    for (first_seen, ages, expected) in [
        (0, [Some(50), Some(4), None], Some((26, true))),
        (0, [Some(50), Some(30), None], None),
        (0, [Some(50), Some(900), Some(0)], Some((30, true))),
        (12, [Some(50), Some(900), Some(0)], Some((18, true))),
        (12, [Some(50), None, Some(20)], Some((10, true))),
        // A late report starts no second pause.
        (30, [Some(50), Some(900), Some(0)], None),
        // A slot has moved to another primary.
        (0, [Some(1), None, None], None),
    ] {
        assert_eq!(wait(PAUSE, first_seen, ages), expected, "{ages:?}");
    }
}

#[test]
fn a_server_without_a_recent_predecessor_waits_only_for_reports() {
    for (first_seen, ages, expected) in [
        (0, [Some(3600), Some(900), Some(0)], Some((2, false))),
        (0, [Some(3600), Some(10), None], Some((2, false))),
        (2, [Some(3600), Some(10), None], None),
        (0, [Some(3600), Some(900), None], None),
        (0, [None, Some(0), None], Some((2, false))),
        // A readiness probe has kept all clients away.
        (0, [None, Some(4), None], Some((2, false))),
        (0, [None, Some(30), None], None),
        // The uptime stands still.
        (2, [None, Some(0), None], None),
        (0, [None, Some(900), Some(0)], None),
    ] {
        assert_eq!(wait(PAUSE, first_seen, ages), expected, "{ages:?}");
    }
}

#[test]
fn no_wait_is_longer_than_the_setting() {
    let short = RecoveryPause::new(Duration::from_secs(1));
    for ages in [[Some(1), Some(0), None], [None, Some(0), None]] {
        assert_matches!(wait(short, 0, ages), Some((1, _)));
        assert_eq!(wait(RecoveryPause::OFF, 0, ages), None);
    }
}

#[test]
fn the_setting_is_a_duration_or_zero() {
    assert_eq!(
        "30s".parse::<RecoveryPause>().unwrap().length(),
        PAUSE.length()
    );
    assert!("0".parse::<RecoveryPause>().unwrap().is_off());
    for text in [
        "",
        "30",
        "-1s",
        "off",
        "2M",
        "1 30m",
        "18446744073709551615s 1000ms",
    ] {
        let error = text.parse::<RecoveryPause>().unwrap_err();
        assert!(error.to_string().contains("such as 30s"), "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_error_names_the_pause_its_end_and_the_setting() {
    let history = ServerHistory {
        first_seen: Duration::from_millis(18_500),
        previous_use: Some(Duration::from_secs(20)),
        promotion: Some(Duration::ZERO),
        restart: None,
    };
    for (setting, advice) in [
        (RecoveryPause::default(), "`recovery_pause=0`"),
        ("30s".parse().unwrap(), "`recovery_pause=0`"),
        (RecoveryPause::WITHOUT_URL, "`with_recovery_pause`"),
    ] {
        let pause = setting.decide(&history, &Moment::now()).unwrap();
        let error = pause.error("db:1");
        assert_eq!(error.pause_left(), Some(Duration::from_millis(11_500)));
        let text = error.to_string();
        assert!(text.contains("recovery pause ends in 12 s"), "{text}");
        assert!(text.contains(advice), "{text}");
    }
}
