//! The control pipe, through which the agent, even after a restart, sends commands to a shim.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags, mkfifoat, open};

use crate::record::CONTROL;

/// A command for a shim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command {
    /// Send a signal to the program's group.
    Signal(i32),
    /// Kill everything.
    Kill,
}

impl Command {
    fn line(self) -> String {
        match self {
            Self::Signal(number) => format!("signal {number}\n"),
            Self::Kill => "kill\n".to_owned(),
        }
    }

    /// Parses the received lines, skipping any that is not a command.
    pub(super) fn parse_lines(text: &str) -> Vec<Self> {
        text.lines()
            .filter_map(|line| match line.split_once(' ') {
                Some(("signal", number)) => number.parse().ok().map(Self::Signal),
                Some(_) => None,
                None => (line == "kill").then_some(Self::Kill),
            })
            .collect()
    }
}

/// Sends a command to the shim of a task directory. Never blocks: short lines are written
/// atomically, and the pipe holds many.
///
/// # Errors
/// No shim is listening.
pub fn send_command(directory: &Path, command: Command) -> std::io::Result<()> {
    let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC | OFlags::NOFOLLOW;
    let pipe = open(directory.join(CONTROL), flags, Mode::empty())?;
    File::from(pipe).write_all(command.line().as_bytes())
}

/// Creates the pipe in the current directory and opens it read-write, so that it never reaches EOF.
pub(super) fn listen() -> std::io::Result<File> {
    let _ = std::fs::remove_file(CONTROL);
    mkfifoat(CWD, CONTROL, Mode::RUSR | Mode::WUSR)?;
    let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC | OFlags::NOFOLLOW;
    Ok(File::from(open(CONTROL, flags, Mode::empty())?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_round_trip() {
        let text = format!(
            "{}{}nonsense\nsignal x\n",
            Command::Signal(15).line(),
            Command::Kill.line()
        );
        assert_eq!(
            Command::parse_lines(&text),
            [Command::Signal(15), Command::Kill]
        );
    }
}
