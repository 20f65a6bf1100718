//! Readings of the clocks, and the summary of many readings.

use std::collections::HashMap;
use std::fs;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// Measures wall time, and the CPU time of this process.
pub(crate) struct Stopwatch {
    wall: Instant,
    cpu: Duration,
}

pub(crate) struct Measured {
    pub(crate) wall: Duration,
    pub(crate) cpu: Duration,
}

impl Stopwatch {
    pub(crate) fn start() -> Self {
        Self {
            cpu: cpu(),
            wall: Instant::now(),
        }
    }

    pub(crate) fn stop(self) -> Measured {
        Measured {
            wall: self.wall.elapsed(),
            cpu: cpu().saturating_sub(self.cpu),
        }
    }
}

/// The CPU time of each child of a process. It needs Linux.
pub(crate) struct ChildrenCpu {
    parent: u32,
    nanoseconds: HashMap<String, u64>,
}

impl ChildrenCpu {
    pub(crate) fn read(parent: u32) -> Self {
        let children = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"));
        let time = |child: &str| {
            let fields = fs::read_to_string(format!("/proc/{child}/schedstat")).ok()?;
            Some((child.to_owned(), fields.split(' ').next()?.parse().ok()?))
        };
        let children = children.unwrap_or_default();
        Self {
            parent,
            nanoseconds: children.split_whitespace().filter_map(time).collect(),
        }
    }

    /// The CPU time since the reading, of the children that still run.
    pub(crate) fn elapsed(&self) -> Duration {
        let since = |(child, now): (String, u64)| now - self.nanoseconds.get(&child).unwrap_or(&0);
        let now = Self::read(self.parent).nanoseconds;
        Duration::from_nanos(now.into_iter().map(since).sum())
    }
}

/// The CPU time of all children that this process has waited for, including that of their own such
/// children. It needs Linux.
pub(crate) fn ended_children_cpu() -> Duration {
    let stat = fs::read_to_string("/proc/self/stat").expect("Linux");
    // The second field is the name of the program in parentheses, and may contain spaces.
    let (_, fields) = stat.rsplit_once(") ").expect("a name");
    // Fields 16 and 17 are `cutime` and `cstime`, in hundredths of a second.
    let ticks = fields.split(' ').skip(13).take(2);
    let ticks = ticks.map(|field| field.parse::<u64>().expect("a number"));
    Duration::from_millis(ticks.sum::<u64>() * 10)
}

fn cpu() -> Duration {
    read(ClockId::ProcessCPUTime)
}

/// The monotonic clock, which is the same for all processes of a machine.
pub(crate) fn now() -> Duration {
    read(ClockId::Monotonic)
}

fn read(clock: ClockId) -> Duration {
    let time = clock_gettime(clock);
    Duration::new(
        u64::try_from(time.tv_sec).unwrap_or_default(),
        u32::try_from(time.tv_nsec).unwrap_or_default(),
    )
}

/// The median of many values, and the range of their middle half.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Spread {
    pub(crate) lower: f64,
    pub(crate) median: f64,
    pub(crate) upper: f64,
}

impl Spread {
    pub(crate) fn of(mut values: Vec<f64>) -> Option<Self> {
        values.sort_by(f64::total_cmp);
        let last = values.len().checked_sub(1)?;
        let at = |share: f64| {
            let place = share * last as f64;
            let (below, above) = (place.floor() as usize, place.ceil() as usize);
            values[below] + (values[above] - values[below]) * place.fract()
        };
        Some(Self {
            lower: at(0.25),
            median: at(0.5),
            upper: at(0.75),
        })
    }
}

/// Formats a number with three significant digits.
pub(crate) fn number(value: f64) -> String {
    match value.abs() {
        0.0 => "0".to_owned(),
        size if size >= 100.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        size if size >= 1.0 => format!("{value:.2}"),
        _ => format!("{value:.3}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spread_is_that_of_the_middle_half() {
        assert!(Spread::of(Vec::new()).is_none());
        let spread = Spread::of(vec![5.0, 1.0, 4.0, 2.0, 3.0]).unwrap();
        assert_eq!((spread.lower, spread.median, spread.upper), (2.0, 3.0, 4.0));
        let even = Spread::of(vec![1.0, 2.0]).unwrap();
        assert_eq!(even.median, 1.5);
    }
}
