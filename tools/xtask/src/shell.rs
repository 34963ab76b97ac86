//! Running other programs.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
pub(crate) use kelson_testkit::programs::cargo;

/// Cargo's target directory.
pub(crate) fn target_dir(root: &Path) -> PathBuf {
    root.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// Is there such a program that answers to `--version`?
pub(crate) fn has(program: &str) -> bool {
    let question = match program {
        "restic" | "weed" => "version",
        _ => "--version",
    };
    Command::new(program)
        .arg(question)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|s| s.success())
}

/// Shows a command, runs it in `folder`, and fails if it does.
pub(crate) fn run(folder: &Path, command: &mut Command) -> Result<()> {
    let shown = describe(command);
    eprintln!("$ {shown}");
    let status = command
        .current_dir(folder)
        .status()
        .with_context(|| format!("cannot start {shown}"))?;
    if !status.success() {
        bail!("{shown}: {status}");
    }
    Ok(())
}

/// Runs a command quietly and returns its standard output; an error has the end of its standard
/// error.
pub(crate) fn output(folder: &Path, command: &mut Command) -> Result<String> {
    let shown = describe(command);
    let output = command
        .current_dir(folder)
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot start {shown}"))?;
    if !output.status.success() {
        let printed = String::from_utf8_lossy(&output.stderr);
        let last: Vec<&str> = printed.trim_end().lines().rev().take(5).collect();
        bail!(
            "{shown}: {}: {}",
            output.status,
            last.into_iter().rev().collect::<Vec<_>>().join("; ")
        );
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn describe(command: &Command) -> String {
    let program = Path::new(command.get_program())
        .file_name()
        .unwrap_or(command.get_program());
    let mut words = vec![program.to_string_lossy().into_owned()];
    words.extend(
        command
            .get_args()
            .map(|arg| arg.to_string_lossy().into_owned()),
    );
    words.join(" ")
}
