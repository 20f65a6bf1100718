//! The tips for common mistakes lead to a command that works.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use crate::common::{Stage, told};

#[test]
fn the_option_c_of_flock_gets_a_tip_about_sh() {
    let stage = Stage::new();
    for option in ["-c", "--command"] {
        let (code, said) = told(stage.tool(["run", "-k", "k", option, "true && true"]));
        assert!(code == 64 && said.contains("-- sh -c"), "{said}");
        assert_eq!(said.matches("tip:").count(), 1, "{said}");
    }
}

#[test]
fn a_script_with_crlf_gets_a_tip_about_its_line_endings() {
    let stage = Stage::new();
    for (first_line, has_tip) in [("#!/bin/sh\r\n", true), ("#!/absent\n", false)] {
        fs::write(stage.path("my job"), first_line).unwrap();
        fs::set_permissions(stage.path("my job"), fs::Permissions::from_mode(0o755)).unwrap();
        for program in ["./my job", "my job"] {
            let mut command = stage.tool(["run", "-k", "k", "--", program]);
            command.env("PATH", stage.path(""));
            let (code, said) = told(command);
            assert_eq!((code, said.contains("CRLF")), (127, has_tip), "{said}");
        }
    }
}
