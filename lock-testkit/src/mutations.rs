//! Bad input for parsers.

use crate::cases::scaled;

const COUNT: usize = 2000;

const PIECES: [&str; 28] = [
    "",
    ":",
    "/",
    "://",
    "@",
    "?",
    "&",
    "=",
    "#",
    ",",
    ";",
    "[",
    "]",
    "%",
    "%ff",
    "%00",
    " ",
    "\n",
    "\0",
    "'",
    "\"",
    "\\",
    "ü",
    "-1",
    ".",
    "0",
    "18446744073709551615",
    "18446744073709551615s 1000ms",
];

/// 2,000 copies of `valid`, each with up to three changes. They are the same in each run.
pub fn mutations(valid: &str) -> impl Iterator<Item = String> {
    mutate(valid, 1, COUNT)
}

/// Like [`mutations`], but the changes are derived from the [`seed`](crate::seed()) of the run.
/// With the environment variable `FENCELOCK_LONG`, there are 200,000 copies.
///
/// # Panics
///
/// If `FENCELOCK_SEED` is not a number.
pub fn seeded_mutations(valid: &str) -> impl Iterator<Item = String> {
    mutate(valid, crate::seed(), scaled(COUNT, 100 * COUNT))
}

fn mutate(valid: &str, seed: u64, count: usize) -> impl Iterator<Item = String> {
    let mut random = fastrand::Rng::with_seed(seed);
    (0..count).map(move |_| {
        let mut text: Vec<_> = valid.chars().collect();
        for _ in 0..random.u8(1..=3) {
            let start = random.usize(..=text.len());
            let end = start.saturating_add(random.usize(..4)).min(text.len());
            text.splice(
                start..end,
                random.choice(PIECES).unwrap_or_default().chars(),
            );
        }
        text.into_iter().collect()
    })
}
