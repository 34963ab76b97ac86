//! Writes to stdout and stderr without colliding with the spinner.

use std::io::Write as _;

/// Writes data to stdout.
///
/// # Errors
/// The pipe is closed, or the disk is full.
pub(crate) fn emit(text: &str) -> anyhow::Result<()> {
    let _hidden = super::progress::hide();
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    stdout.flush()?;
    Ok(())
}

/// Prints a line to stderr. A write error is ignored, since there is nowhere to report it.
pub(crate) fn eprint_line(text: &str) {
    let _hidden = super::progress::hide();
    drop(writeln!(std::io::stderr().lock(), "{text}"));
}
