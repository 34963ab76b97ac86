//! Implements the `log` import, which collects lines for a framework's author.

use kelson_model::framework::LogLevel;

use crate::bindings;
use crate::limits;
use crate::sandbox::Sandbox;
use crate::text;

/// The log lines of one turn, up to the limit.
#[derive(Debug, Default)]
pub(crate) struct Log {
    lines: Vec<(LogLevel, String)>,
    dropped: u64,
}

impl Log {
    fn write(&mut self, level: LogLevel, line: &str) {
        if self.lines.len() < limits::LOG_LINES {
            self.lines
                .push((level, text::message(line, limits::MESSAGE_BYTES)));
        } else {
            self.dropped += 1;
        }
    }

    /// The last line, if it is an error. A scheduler logs one before it traps.
    pub(crate) fn last_error(&self) -> Option<&str> {
        match self.lines.last() {
            Some((LogLevel::Error, line)) => Some(line),
            _ => None,
        }
    }

    /// Takes the lines, adding a count of any dropped ones.
    pub(crate) fn take(&mut self) -> Vec<(LogLevel, String)> {
        let Self { mut lines, dropped } = std::mem::take(self);
        if dropped > 0 {
            lines.push((LogLevel::Warn, format!("{dropped} more lines were dropped")));
        }
        lines
    }
}

impl bindings::log::Host for Sandbox {
    fn write(&mut self, level: u32, line: String) -> wasmtime::Result<()> {
        self.meter.charge(line.len())?;
        self.log.write(LogLevel::from_number(level), &line);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_final_error_line_is_the_last_error() {
        let mut log = Log::default();
        assert_eq!(log.last_error(), None);
        log.write(LogLevel::from_number(9), "out of birds");
        assert_eq!(log.last_error(), Some("out of birds"));
        log.write(LogLevel::Warn, "nothing more to say");
        assert_eq!(log.last_error(), None);
    }
}
