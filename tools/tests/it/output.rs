//! Runs a program to its end.

use std::fmt;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

/// `program` with `arguments`, which have spaces between them, and with these `urls`.
pub(crate) fn command(program: &str, arguments: &str, urls: &[String]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments.split_whitespace());
    command.args(urls.iter().flat_map(|url| ["--url", url]));
    command.env_remove("LOCK_URL");
    command
}

/// What a program has printed, on both streams, and its exit code.
pub(crate) struct Output {
    pub(crate) text: String,
    pub(crate) code: Option<i32>,
}

impl Output {
    pub(crate) fn of(mut command: Command) -> Self {
        let (reader, writer) = std::io::pipe().unwrap();
        command.stdin(Stdio::null());
        command.stdout(writer.try_clone().unwrap()).stderr(writer);
        let mut child = command.spawn().unwrap();
        // It holds the pipe open.
        drop(command);
        let mut text = String::new();
        for line in BufReader::new(reader).lines().map(Result::unwrap) {
            // At once, so that the seed of a test that is killed is known.
            println!("{line}");
            text += &line;
            text.push('\n');
        }
        let code = child.wait().unwrap().code();
        Self { text, code }
    }

    /// Asserts the exit code, and that the text contains `part`.
    #[track_caller]
    pub(crate) fn assert(&self, code: i32, part: &str) {
        assert_eq!(self.code, Some(code), "{self}");
        assert!(self.text.contains(part), "{part:?} is missing:\n{self}");
    }

    /// The rest of the first line that contains `start`.
    #[track_caller]
    pub(crate) fn after(&self, start: &str) -> &str {
        let Some((_, rest)) = self.text.split_once(start) else {
            panic!("{start:?} is missing:\n{self}");
        };
        rest.lines().next().unwrap_or_default()
    }

    /// The number that follows `start`.
    #[track_caller]
    pub(crate) fn number(&self, start: &str) -> u64 {
        let mut parts = self.after(start).split(|c: char| !c.is_ascii_digit());
        parts.next().unwrap().parse().unwrap()
    }
}

impl fmt::Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
