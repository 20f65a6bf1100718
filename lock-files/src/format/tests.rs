//! Format 1, and the rules for other clocks and damaged files. The files in `vectors/` never
//! change.

use super::*;
use crate::clock::WALL_CLOCK;

const VECTOR: &str = include_str!("../../vectors/shared.lock");
const KEY: &str = "report 100%\n\u{3b1}";

const SECOND: u64 = 1_000_000_000;
const HOUR: u64 = 3600 * SECOND;
const YEAR: u64 = 365 * 24 * HOUR;

/// The clocks at which the vector was written. Its longest entry lasts 22 h from then.
const WRITTEN: Reading = reading(0x1122_3344_5566_7788, 1000 * SECOND, WALL);
const WALL: u64 = 1_700_000_000 * SECOND;

const fn reading(clock_id: u64, clock: u64, wall: u64) -> Reading {
    Reading {
        clock_id,
        clock,
        wall_before: wall,
        wall_after: wall,
    }
}

fn hours_left(text: &str, now: Reading) -> f64 {
    let holder = Content::parse(text.as_bytes(), &now)
        .unwrap()
        .state
        .holder();
    holder.map_or(0.0, |it| it.remaining.unwrap().as_secs_f64() / 3600.0)
}

fn rewritten(text: &str, now: Reading) -> String {
    let content = Content::parse(text.as_bytes(), &now).unwrap();
    content.to_text(KEY, &now)
}

#[test]
fn the_vector_is_read_and_written_again_with_what_a_later_version_has_added() {
    let content = Content::parse(VECTOR.as_bytes(), &WRITTEN).unwrap();
    assert_eq!(content.key.as_deref(), Some(KEY));
    let expected = tokens(1_699_999_990_000_000, 1_699_999_990_000_063);
    assert_eq!(content.state.tokens, expected);
    let [first, second] = &content.state.entries[..] else {
        panic!("{content:?}");
    };
    assert_eq!((first.owner.label(), first.at_most), (Some("web 1"), 3));
    assert_eq!(first.granted, Duration::from_secs(1_699_999_990));
    assert_eq!(second.remaining.most, Duration::from_secs(30));
    assert_eq!(content.state.waiters[0].remaining, Duration::from_secs(3));
    assert_eq!((content.watchers.len(), content.other_lines.len()), (1, 1));
    assert_eq!(rewritten(VECTOR, WRITTEN), VECTOR);
}

#[test]
fn a_line_of_a_later_version_outlasts_a_reboot_and_ends_in_time() {
    let after = |hours| rewritten(VECTOR, reading(7, 0, WALL + hours * HOUR));
    assert!(after(47).ends_with(&format!("\nlater {HOUR} 2023-11-14 done\n")));
    assert!(!after(48).contains("later"));
}

#[test]
fn within_one_boot_the_wall_clock_changes_nothing() {
    for wall in [0, WALL - YEAR, WALL + YEAR] {
        let now = reading(WRITTEN.clock_id, WRITTEN.clock + HOUR, wall);
        assert_eq!(hours_left(VECTOR, now), 21.0);
    }
}

#[test]
fn after_a_reboot_the_wall_clock_counts_and_never_makes_an_entry_longer() {
    for (wall, hours) in [(WALL + 10 * HOUR, 12.0), (WALL + 23 * HOUR, 0.0), (0, 22.0)] {
        for (id, clock) in [(7, 5), (7, YEAR), (WALL_CLOCK, wall)] {
            assert_eq!(hours_left(VECTOR, reading(id, clock, wall)), hours);
        }
    }
}

#[test]
fn without_a_boot_clock_a_wall_clock_that_is_set_back_makes_no_entry_longer() {
    let text = rewritten(VECTOR, reading(WALL_CLOCK, WALL, WALL));
    for (wall, hours) in [(WALL + HOUR, 21.0), (WALL - YEAR, 22.0)] {
        assert_eq!(hours_left(&text, reading(WALL_CLOCK, wall, wall)), hours);
    }
}

#[test]
fn a_pause_between_the_readings_of_the_clocks_shortens_no_entry() {
    let mut writer = WRITTEN;
    writer.wall_before -= HOUR;
    let mut reader = reading(7, 0, WALL);
    reader.wall_after += HOUR;
    assert_eq!(hours_left(&rewritten(VECTOR, writer), reader), 22.0);
}

#[test]
fn no_cut_and_no_changed_bit_frees_the_lock_or_lowers_its_token() {
    let whole = VECTOR.as_bytes();
    let cuts = (1..whole.len()).map(|length| whole[..length].to_vec());
    let changes = (0..whole.len() * 8).map(|bit| {
        let mut bytes = whole.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        bytes
    });
    let expected = Content::parse(whole, &WRITTEN).unwrap().state;
    let (expected, mut busy) = (expected.holder().unwrap(), 0);
    for bytes in cuts.chain(changes) {
        if let Ok(content) = Content::parse(&bytes, &WRITTEN) {
            let holder = content.state.holder().unwrap();
            assert_eq!(holder.remaining, expected.remaining);
            assert_eq!(holder.fencing, expected.fencing);
            busy += usize::from(holder.label.as_deref() == Some(DAMAGED));
        }
    }
    assert_eq!(busy, VECTOR.split_once('\n').unwrap().1.len() * 9);
}
