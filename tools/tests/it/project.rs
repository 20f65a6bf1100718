//! New Cargo projects that depend on a copy of this checkout. They share one target directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use lock_testkit::server::Directory;

use crate::output::{Output, command};

/// The first block of this language in the README's section with the first program.
pub(crate) fn printed(language: &str) -> String {
    block("README.md", "## The first program", language)
}

/// The first block of this language after `heading`.
pub(crate) fn block(page: &str, heading: &str, language: &str) -> String {
    let page = fs::read_to_string(checkout().join(page)).unwrap();
    let (_, section) = page.split_once(heading).unwrap();
    let fence = format!("```{language}");
    let lines = section.lines().skip_while(|it| !it.starts_with(&fence));
    let lines: Vec<_> = lines.skip(1).take_while(|it| *it != "```").collect();
    lines.join("\n")
}

pub(crate) fn checkout() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// A new project, which does not get our `Cargo.lock`.
pub(crate) struct Project {
    pub(crate) path: PathBuf,
    _directory: Directory,
}

impl Project {
    /// Runs the README's first commands in a copy of the checkout, with these features.
    pub(crate) fn with_features(features: &str) -> Self {
        const COPY: &str =
            r#"mkdir clone; tar -c --exclude=.git --exclude=target -C "$1" . | tar -x -C clone"#;
        let directory = Directory::new();
        let commands = printed("sh").replace("--features redis", &format!("--features {features}"));
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &format!("{COPY}; cd clone\n{commands}"), "sh"])
            .arg(checkout())
            .current_dir(directory.path());
        Output::of(shell).assert(0, "Adding tokio");
        Self {
            path: directory.path().join("first"),
            _directory: directory,
        }
    }

    pub(crate) fn cargo(&self, arguments: &str) -> Command {
        let mut cargo = command(env!("CARGO"), arguments, &[]);
        let target = concat!(env!("CARGO_TARGET_TMPDIR"), "/first");
        cargo
            .current_dir(&self.path)
            .env("CARGO_TARGET_DIR", target);
        cargo
    }

    /// Runs `cargo add`, and downloads the crates. Cargo cannot do that in a later run that trusts
    /// only the CA of a test.
    pub(crate) fn add(&self, arguments: &str) {
        Output::of(self.cargo(&format!("add {arguments}"))).assert(0, "Adding");
        assert!(self.cargo("fetch").status().unwrap().success());
    }

    pub(crate) fn run(&self, program: &str) -> Command {
        fs::write(self.path.join("src/main.rs"), program).unwrap();
        self.cargo("run")
    }
}
