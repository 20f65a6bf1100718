//! The file that all processes of a run count in.

use std::fs::File;
use std::io::{self, Read, Seek, Write};

use tempfile::{Builder, TempPath};

/// The count, and the fencing token of the last writer or 0.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Counter {
    pub(super) count: u64,
    pub(super) token: u64,
}

/// A [`Counter`] in the temporary folder. Its length is fixed, so a read succeeds during a write.
pub(super) struct CounterFile {
    file: File,
    /// Set in the process that has created the file, and removes it on drop.
    _created: Option<TempPath>,
}

impl CounterFile {
    /// Creates the file, with a count of zero.
    pub(super) fn create(name: &str) -> io::Result<Self> {
        // The other processes find the file by its name.
        let file = Builder::new().prefix(name).rand_bytes(0).tempfile()?;
        let (file, path) = file.into_parts();
        let mut file = Self {
            file,
            _created: Some(path),
        };
        file.write(Counter::default())?;
        Ok(file)
    }

    pub(super) fn open(name: &str) -> io::Result<Self> {
        let path = std::env::temp_dir().join(name);
        Ok(Self {
            file: File::options().read(true).write(true).open(path)?,
            _created: None,
        })
    }

    pub(super) fn read(&mut self) -> io::Result<Counter> {
        let mut numbers = [[0; 8]; 2];
        self.file.rewind()?;
        self.file.read_exact(numbers.as_flattened_mut())?;
        let [count, token] = numbers.map(u64::from_le_bytes);
        Ok(Counter { count, token })
    }

    pub(super) fn write(&mut self, counter: Counter) -> io::Result<()> {
        let numbers = [counter.count, counter.token].map(u64::to_le_bytes);
        self.file.rewind()?;
        self.file.write_all(numbers.as_flattened())
    }
}
