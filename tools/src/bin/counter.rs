//! See [`tools::counter`].

fn main() -> std::process::ExitCode {
    tools::counter::main()
}
