//! Whether a difference between two contestants exceeds the error of the run.

use std::fmt;

use crate::measure::Spread;

/// With fewer turns, even a contestant that is better in each of them may be so by chance.
pub(crate) const MIN_TURNS: usize = 5;

/// The least error that is assumed. The turns of one run share their connections and the state of
/// the machine, so they agree better than two runs do.
const MIN_ERROR: f64 = 0.05;

/// The result for fencelock, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Verdict {
    TooFewTurns,
    Loss,
    Tie,
    Win,
}

impl Verdict {
    /// `advantages` has a ratio for each turn, which is above 1 if fencelock was better. `control`
    /// is the median ratio of a contestant to itself, if the workload has one that runs twice.
    pub(crate) fn of(advantages: &[f64], control: Option<f64>) -> Self {
        let turns = advantages.len();
        let Some(spread) = Spread::of(advantages.to_vec()).filter(|_| turns >= MIN_TURNS) else {
            return Self::TooFewTurns;
        };
        let control = control.map_or(1.0, |ratio| ratio.max(ratio.recip()));
        let margin = control.max(1.0 + MIN_ERROR);
        let won = advantages.iter().filter(|ratio| **ratio > 1.0).count();
        let lost = advantages.iter().filter(|ratio| **ratio < 1.0).count();
        if spread.median > margin && is_beyond_chance(won, turns) {
            Self::Win
        } else if spread.median < margin.recip() && is_beyond_chance(lost, turns) {
            Self::Loss
        } else {
            Self::Tie
        }
    }
}

/// The sign test: whether one of two equal contestants would win at least `won` of `turns` no more
/// often than it would win all of [`MIN_TURNS`], which is once in 32 runs.
fn is_beyond_chance(won: usize, turns: usize) -> bool {
    let mut probability = 0.5_f64.powi(turns as i32);
    let mut tail = 0.0;
    for lost in 0..=turns - won {
        tail += probability;
        probability *= (turns - lost) as f64 / (lost + 1) as f64;
    }
    tail <= 0.5_f64.powi(MIN_TURNS as i32)
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TooFewTurns => "too few turns",
            Self::Loss => "loss",
            Self::Tie => "tie",
            Self::Win => "win",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clear_difference_needs_five_turns() {
        assert_eq!(Verdict::of(&[2.0; 4], None), Verdict::TooFewTurns);
        assert_eq!(Verdict::of(&[2.0; 5], None), Verdict::Win);
        assert_eq!(Verdict::of(&[0.5; 5], None), Verdict::Loss);
    }

    #[test]
    fn a_difference_within_the_error_is_a_tie() {
        assert_eq!(Verdict::of(&[1.03; 32], None), Verdict::Tie);
        assert_eq!(Verdict::of(&[0.97; 32], None), Verdict::Tie);
        assert_eq!(Verdict::of(&[1.08; 32], Some(1.01)), Verdict::Win);
        assert_eq!(Verdict::of(&[1.08; 32], Some(0.91)), Verdict::Tie);
        assert_eq!(Verdict::of(&[0.93; 32], Some(1.09)), Verdict::Tie);
    }

    #[test]
    fn turns_that_disagree_are_a_tie() {
        assert_eq!(Verdict::of(&[2.0, 2.0, 2.0, 2.0, 0.9], None), Verdict::Tie);
        assert_eq!(Verdict::of(&[0.5, 0.5, 0.5, 0.5, 1.1], None), Verdict::Tie);
        assert!(is_beyond_chance(22, 32));
        assert!(!is_beyond_chance(21, 32));
    }
}
