//! The file that all processes of a run count in.

use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::path::PathBuf;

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
    created: Option<PathBuf>,
}

impl CounterFile {
    /// Creates the file, with a count of zero.
    pub(super) fn create(name: &str) -> io::Result<Self> {
        let path = std::env::temp_dir().join(name);
        let mut file = Self {
            file: File::create_new(&path)?,
            created: Some(path),
        };
        file.write(Counter::default())?;
        Ok(file)
    }

    pub(super) fn open(name: &str) -> io::Result<Self> {
        let path = std::env::temp_dir().join(name);
        Ok(Self {
            file: File::options().read(true).write(true).open(path)?,
            created: None,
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

impl Drop for CounterFile {
    fn drop(&mut self) {
        if let Some(path) = &self.created {
            let _ = fs::remove_file(path);
        }
    }
}
