//! The starter: the process that replaces itself with the command.
//!
//! A process group exists only while it has a process. If that process were the command from the
//! start, and `fencelock` were killed before the enforcer knows the group, the command would keep
//! running without a lock. So the starter creates the group, and waits on a socket, its standard
//! input, until the enforcer knows the group.
//!
//! The start message contains the time until which the command may start, and passes the command's
//! standard input. If that time has passed, or the socket was closed because `fencelock` is gone,
//! the starter exits without running the command.

use std::env;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, IoSlice, IoSliceMut, Read as _};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use rustix::{cmsg_space, stdio};

use crate::exit;
use crate::failure::Failure;
use crate::options::args::Start;
use crate::supervisor::enforcer;
use crate::supervisor::tree::Tree;

/// Sends the start message over `socket`. The command may start until `latest`, on the enforcer's
/// clock.
pub(crate) fn send_start(socket: &UnixStream, latest: u64, input: impl AsFd) -> io::Result<()> {
    let inputs = [input.as_fd()];
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    ancillary.push(SendAncillaryMessage::ScmRights(&inputs));
    let message = latest.to_ne_bytes();
    sendmsg(
        socket,
        &[IoSlice::new(&message)],
        &mut ancillary,
        SendFlags::empty(),
    )?;
    Ok(())
}

/// Waits for the start message and executes the command. Returns only if that fails.
pub(crate) fn run(start: &Start) -> Failure {
    let Some((program, arguments)) = start.command.split_first() else {
        return Failure::usage("there is no command to run");
    };
    // A fallback in case `fencelock` and the enforcer are both killed. The setting survives `exec`.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM));
    let (latest, input) = match receive_start() {
        Ok(Some(message)) => message,
        Ok(None) => {
            let message = "the command was not started: the parent fencelock process has exited";
            return Failure::new(exit::SYSTEM, message);
        }
        Err(error) => return Failure::system("read from the parent fencelock process", &error),
    };
    if let Err(error) = stdio::dup2_stdin(&input) {
        return Failure::system("pass on the standard input", &error.into());
    }
    drop(input);
    if enforcer::now() >= latest {
        let message = "the command was not started: the lock was about to expire";
        return Failure::new(exit::LOST, message);
    }
    let marker = Tree::of(rustix::process::getpid()).marker();
    let error = Command::new(program).args(arguments).envs(marker).exec();
    let message = format!("cannot run {program:?}: {error}");
    match error.kind() {
        io::ErrorKind::NotFound if is_script_with_crlf(program) => {
            let hint = format!(
                "cannot run {program:?}: its first line ends in CRLF, so its interpreter is not \
                 found: convert the line endings to LF, for example with dos2unix"
            );
            Failure::new(exit::NOT_FOUND, hint)
        }
        io::ErrorKind::NotFound if is_shell_command(&program.to_string_lossy()) => {
            let hint = format!("{message}; for a shell command, use `-- sh -c {program:?}`");
            Failure::new(exit::NOT_FOUND, hint)
        }
        io::ErrorKind::NotFound => Failure::new(exit::NOT_FOUND, message),
        _ => Failure::new(exit::NOT_EXECUTABLE, message),
    }
}

/// Whether `program` is a script whose `#!` line ends in CRLF. The system takes the carriage return
/// as part of the interpreter's name.
fn is_script_with_crlf(program: &OsStr) -> bool {
    /// Linux reads no more of that line.
    const MAX_LINE: u64 = 256;
    let directories = match program.as_encoded_bytes().contains(&b'/') {
        true => vec![PathBuf::new()],
        false => env::split_paths(&env::var_os("PATH").unwrap_or_default()).collect(),
    };
    let paths = directories.iter().map(|directory| directory.join(program));
    let mut files = paths.filter(|path| path.is_file()).flat_map(File::open);
    files.any(|file| {
        let mut line = Vec::new();
        let _ = BufReader::new(file.take(MAX_LINE)).read_until(b'\n', &mut line);
        line.starts_with(b"#!") && line.ends_with(b"\r\n")
    })
}

/// Whether `program` looks like a shell command line, such as `echo a | wc`.
fn is_shell_command(program: &str) -> bool {
    program.contains(|c: char| c.is_whitespace() || "|&;<>$`".contains(c))
}

/// Returns the latest start and the standard input, or `None` if the socket was closed.
fn receive_start() -> io::Result<Option<(u64, OwnedFd)>> {
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let mut message = 0_u64.to_ne_bytes();
    rustix::io::retry_on_intr(|| {
        let mut buffers = [IoSliceMut::new(&mut message)];
        recvmsg(
            io::stdin(),
            &mut buffers,
            &mut ancillary,
            RecvFlags::empty(),
        )
    })?;
    let input = ancillary.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut inputs) => inputs.next(),
        _ => None,
    });
    Ok(input.map(|input| (u64::from_ne_bytes(message), input)))
}
