//! The names of periods.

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
    assert!(matches!(
        "year".parse::<Per>(),
        Err(LockError::Invalid { .. })
    ));
    assert_eq!("Day".parse::<Per>().unwrap(), Per::Day);
}
