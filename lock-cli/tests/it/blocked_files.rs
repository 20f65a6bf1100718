//! A file whose read never ends.

use rustix::fs::{Mode, OFlags, open};
use rustix::process::Signal;

use crate::common::{Stage, Tool, eventually, is_alive};

#[test]
fn a_signal_ends_a_command_that_waits_for_a_fifo() {
    let stage = Stage::new();
    let tls = format!("--url rediss://localhost:{}", stage.server.port());
    let cases = [
        (format!("run {tls}?cacert=FIFO"), Signal::TERM),
        (format!("run {tls}?cacert=FIFO --try"), Signal::USR1),
        (format!("lead {tls}?cacert=FIFO"), Signal::TERM),
        ("run --password-file FIFO".to_owned(), Signal::TERM),
        // The TLS library reads the system's CAs.
        (format!("run {tls}"), Signal::TERM),
    ];
    let mut blocked = Vec::new();
    for (number, (words, signal)) in cases.into_iter().enumerate() {
        let name = format!("fifo{number}");
        let fifo = stage.path(&name);
        assert!(
            stage
                .program("mkfifo")
                .arg(&fifo)
                .status()
                .unwrap()
                .success()
        );
        let words = format!("{} --key k -- true", words.replace("FIFO", &name));
        let mut command = stage.tool(words.split(' '));
        command.env("SSL_CERT_FILE", &fifo);
        let tool = Tool::start(command);
        // The open succeeds once the FIFO has a reader. The test never writes to it.
        let mut writer = None;
        eventually(&format!("`{words}` reads the FIFO"), || {
            let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
            writer = open(&fifo, flags, Mode::empty()).ok();
            writer.is_some()
        });
        tool.signal(signal);
        blocked.push((words, signal, tool, writer));
    }
    for (words, signal, tool, _writer) in blocked {
        eventually(&format!("`{words}` has ended"), || !is_alive(tool.pid()));
        assert_eq!(tool.code(), 128 + signal.as_raw(), "{words}");
    }
}
