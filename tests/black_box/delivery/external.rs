//! Runs the programs that the suite installs.

use std::process::{Command, Stdio};

/// The standard output of a command, which must succeed.
pub(super) fn output(command: &mut Command) -> String {
    let hint = "`cargo xtask test --suite delivery` installs the tools";
    let output = command.stdin(Stdio::null()).output();
    let output = output.unwrap_or_else(|error| panic!("{command:?}: {error}; {hint}"));
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}
