//! The command line.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use lexopt::prelude::*;

use crate::suite;

pub(crate) const USAGE: &str = "\
fencelock-compare [--quick] [--headline] [--workload NAME]... [--contestant P]... [--repetitions N]
                  [--work-millis N] [--source FOLDER] [--plots FOLDER]

  --quick          two short turns, to see whether everything works; the figures mean nothing
  --headline       run only the workloads of docs/benchmarks.md, and print its table last
  --workload NAME  run only workloads that begin with NAME, such as redis, postgres-work, quorum,
                   flow, etcd, mysql, mongodb, files, memory or build; src/suite has them all
  --contestant P   run only contestants that contain P; the first in the table is the baseline
  --repetitions N  the number of turns of each contestant
  --work-millis N  how long a turn with work under one lock is measured, after an equally long
                   warm-up; default: 4000
  --source FOLDER  the clone of fencelock that build-redis compiles; default: this one
  --plots FOLDER   write the plots of the workloads that have run to this folder";

pub(crate) struct Arguments {
    pub(crate) quick: bool,
    pub(crate) headline: bool,
    pub(crate) workloads: Vec<String>,
    pub(crate) contestants: Vec<String>,
    repetitions: Option<usize>,
    pub(crate) work_millis: usize,
    pub(crate) source: Option<PathBuf>,
    pub(crate) plots: Option<PathBuf>,
}

impl Arguments {
    /// Returns `None` if help was requested.
    pub(crate) fn parse(mut parser: lexopt::Parser) -> Result<Option<Self>, lexopt::Error> {
        let mut arguments = Self {
            quick: false,
            headline: false,
            workloads: Vec::new(),
            contestants: Vec::new(),
            repetitions: None,
            work_millis: 4000,
            source: None,
            plots: None,
        };
        while let Some(argument) = parser.next()? {
            match argument {
                Long("quick") => arguments.quick = true,
                Long("headline") => arguments.headline = true,
                Long("workload") => arguments.workloads.push(parser.value()?.string()?),
                Long("contestant") => arguments.contestants.push(parser.value()?.string()?),
                Long("repetitions") => arguments.repetitions = Some(positive(&mut parser)?),
                Long("work-millis") => arguments.work_millis = positive(&mut parser)?,
                Long("source") => arguments.source = Some(parser.value()?.into()),
                Long("plots") => arguments.plots = Some(parser.value()?.into()),
                Long("help") | Short('h') => return Ok(None),
                other => return Err(other.unexpected()),
            }
        }
        arguments.check_workloads()?;
        Ok(Some(arguments))
    }

    fn check_workloads(&self) -> Result<(), String> {
        for wanted in &self.workloads {
            if !suite::entries().any(|entry| entry.name.starts_with(wanted.as_str())) {
                return Err(format!(
                    "no workload begins with {wanted:?}; etcd, mongodb and mysql need their feature"
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn wants(&self, name: &str) -> bool {
        let begins = |wanted: &String| name.starts_with(wanted.as_str());
        self.workloads.is_empty() || self.workloads.iter().any(begins)
    }

    /// The number of turns of each contestant. `usual` is enough for a reliable figure.
    pub(crate) fn repetitions(&self, usual: usize) -> usize {
        if self.quick {
            2
        } else {
            self.repetitions.unwrap_or(usual)
        }
    }

    /// A size or a duration. A quick run uses a tenth of it.
    pub(crate) fn size(&self, usual: usize) -> usize {
        if self.quick {
            usual.div_ceil(10)
        } else {
            usual
        }
    }
}

fn positive(parser: &mut lexopt::Parser) -> Result<usize, lexopt::Error> {
    let number: NonZeroUsize = parser.value()?.parse()?;
    Ok(number.get())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(words: &str) -> Result<Option<Arguments>, lexopt::Error> {
        Arguments::parse(lexopt::Parser::from_args(words.split(' ')))
    }

    #[test]
    fn a_workload_is_chosen_by_the_beginning_of_its_name() {
        let arguments = parse("--workload redis --repetitions 3").unwrap().unwrap();
        assert!(arguments.wants("redis-one"));
        assert!(!arguments.wants("postgres-one"));
        assert_eq!(arguments.repetitions(9), 3);
    }

    #[test]
    fn a_count_of_zero_and_an_unknown_workload_are_rejected() {
        for (words, cause) in [
            ("--repetitions 0", "zero"),
            ("--work-millis 0", "zero"),
            ("--workload redis --workload rdis", "\"rdis\""),
        ] {
            let error = parse(words).err().expect(words).to_string();
            assert!(error.contains(cause), "{words}: {error}");
        }
    }
}
