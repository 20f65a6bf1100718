//! The names of periods.

use std::assert_matches;
use std::collections::BTreeSet;

use fencelock::{LockError, Per, Period};

use super::{Clock, HOUR};

fn name(per: Per, time: &str, zone: &str) -> String {
    Period::at(per, Clock::at(time).0, zone)
        .unwrap()
        .to_string()
}

#[test]
fn a_period_has_the_name_that_the_local_calendar_shows() {
    let time = "2027-01-03T23:10:59.9Z";
    for (per, zone, expected) in [
        (Per::Minute, "Asia/Kolkata", "minute 2027-01-03T23:10Z"),
        (Per::Hour, "Europe/Berlin", "hour 2027-01-03T23:00Z"),
        (Per::Hour, "Asia/Kolkata", "hour 2027-01-03T22:30Z"),
        (Per::Day, "UTC", "day 2027-01-03"),
        (Per::Day, "JST-9", "day 2027-01-04"),
        (Per::Day, ":Asia/Tokyo", "day 2027-01-04"),
        (Per::Day, "Europe/Berlin", "day 2027-01-04"),
        (Per::Week, "UTC", "week 2026-W53"),
        (Per::Week, "Europe/Berlin", "week 2027-W01"),
        (Per::Month, "UTC", "month 2027-01"),
    ] {
        assert_eq!(name(per, time, zone), expected);
    }
}

#[test]
fn a_day_has_as_many_hours_as_its_clock_has_run() {
    for (day, start, zone, hours) in [
        ("2027-03-28", "2027-03-27T12:00:00Z", "Europe/Berlin", 23),
        ("2027-10-31", "2027-10-30T12:00:00Z", "Europe/Berlin", 25),
        // This day has no midnight.
        (
            "2018-11-04",
            "2018-11-03T12:00:00Z",
            "America/Sao_Paulo",
            23,
        ),
    ] {
        let times = (0..48).map(|hour| Clock::at(start).0 + hour * HOUR);
        let name = |per, time| Period::at(per, time, zone).unwrap().name().to_owned();
        let times = times.filter(|time| name(Per::Day, *time) == day);
        let names: BTreeSet<_> = times.map(|time| name(Per::Hour, time)).collect();
        assert_eq!(names.len(), hours, "{day}");
    }
}

#[test]
fn an_unknown_time_zone_or_period_is_refused() {
    let refused = Period::now_in(Per::Day, "Europe/Berlim").unwrap_err();
    assert!(refused.to_string().contains("Europe/Berlim"), "{refused}");
    assert_matches!("year".parse::<Per>(), Err(LockError::Invalid { .. }));
    assert_eq!("Day".parse::<Per>().unwrap(), Per::Day);
}

#[test]
fn each_length_that_divides_an_hour_or_a_day_has_one_name() {
    for minutes in 0..3000_u32 {
        let divides = 60_u32.is_multiple_of(minutes)
            || minutes.is_multiple_of(60) && 1440_u32.is_multiple_of(minutes);
        match format!("{minutes}m").parse::<Per>() {
            Ok(per) => {
                assert!(divides, "{minutes}");
                assert_eq!(per.to_string().parse::<Per>().unwrap(), per);
                let period = Period::at(per, Clock::at("2020-01-01T00:00:00Z").0, "UTC").unwrap();
                assert_eq!(
                    period.remaining().as_secs().div_ceil(60),
                    u64::from(minutes)
                );
            }
            Err(error) => assert!(
                !divides && error.to_string().contains("--every"),
                "{minutes}"
            ),
        }
    }
    let time = "2027-01-03T23:20:59Z";
    for (text, expected) in [
        ("15m", "15m 2027-01-03T23:15Z"),
        ("60m", "hour 2027-01-03T23:00Z"),
        ("1h", "hour 2027-01-03T23:00Z"),
        ("360min", "6h 2027-01-04T00:00"),
        ("24h", "day 2027-01-04"),
    ] {
        assert_eq!(name(text.parse().unwrap(), time, "Europe/Berlin"), expected);
    }
    assert_eq!(Per::Day as u8, 2);
}

#[test]
fn daylight_saving_time_changes_the_number_of_short_periods_and_the_length_of_a_long_one() {
    for (midnight, hours) in [
        ("2027-03-27T23:00:00Z", 23_u8),
        ("2027-10-30T22:00:00Z", 25),
    ] {
        // The length of each period of that day, in quarters of an hour.
        let lengths = |per| {
            let times = (0..4 * u32::from(hours)).map(|it| Clock::at(midnight).0 + it * HOUR / 4);
            let names: Vec<_> = times
                .map(|time| Period::at(per, time, "Europe/Berlin").unwrap().to_string())
                .collect();
            names
                .chunk_by(String::eq)
                .map(<[_]>::len)
                .collect::<Vec<_>>()
        };
        let hours = usize::from(hours);
        assert_eq!(lengths(Per::Minutes30), vec![2; 2 * hours]);
        assert_eq!(lengths(Per::Hours6), [4 * (hours - 18), 24, 24, 24]);
        assert_eq!(lengths(Per::Hours2)[..3], [8, 4 * (hours - 22), 8]);
    }
}

#[test]
#[cfg(unix)]
fn a_time_zone_stays_known_while_no_file_can_be_opened() {
    const CHILD: &str = "WITH_FEW_FILES";
    if std::env::var_os(CHILD).is_none() {
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", "ulimit -n 64 && exec \"$0\" --exact \"$1\""]);
        shell
            .arg(std::env::current_exe().unwrap())
            .arg(std::thread::current().name().unwrap());
        let output = shell.env(CHILD, "1").output().unwrap();
        return assert!(output.status.success(), "{output:?}");
    }
    let day = || name(Per::Day, "2027-01-03T23:10:00Z", "Europe/Berlin");
    let before = day();
    let _files = Vec::from_iter(std::iter::from_fn(|| std::fs::File::open("/dev/null").ok()));
    jiff::tz::db().reset();
    assert_eq!(day(), before);
}
