//! See the module `tools::nemesis`.

use std::process::ExitCode;

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    tools::nemesis::main()
}

#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    eprintln!("nemesis: this needs Linux, for a clock that all processes share");
    ExitCode::from(2)
}
