//! Colours, on a terminal only.

use std::io::IsTerminal as _;

/// A semantic text style.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tint {
    /// Unstyled.
    Plain,
    /// Healthy or successful.
    Good,
    /// In progress, or needing attention.
    Warn,
    /// Failed or unhealthy.
    Bad,
    /// Secondary information.
    Dim,
    /// Emphasized.
    Strong,
}

/// Applies styles if colour is enabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Palette {
    is_coloured: bool,
}

impl Palette {
    /// For stdout: coloured on a terminal, unless NO_COLOR is set.
    pub(crate) fn for_stdout() -> Self {
        Self::detect(std::io::stdout().is_terminal())
    }

    /// For stderr: coloured on a terminal, unless NO_COLOR is set.
    pub(crate) fn for_stderr() -> Self {
        Self::detect(std::io::stderr().is_terminal())
    }

    /// Never coloured.
    #[cfg(test)]
    pub(crate) fn plain() -> Self {
        Self { is_coloured: false }
    }

    fn detect(is_terminal: bool) -> Self {
        let is_disabled = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        Self {
            is_coloured: is_terminal && !is_disabled && !is_dumb,
        }
    }

    /// Styles a string.
    pub(crate) fn paint(self, tint: Tint, text: &str) -> String {
        let code = match tint {
            Tint::Plain => return text.to_owned(),
            Tint::Good => "32",
            Tint::Warn => "33",
            Tint::Bad => "31",
            Tint::Dim => "2",
            Tint::Strong => "1",
        };
        if self.is_coloured && !text.is_empty() {
            format!("\x1b[{code}m{text}\x1b[0m")
        } else {
            text.to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_are_for_terminals() {
        assert_eq!(Palette::plain().paint(Tint::Bad, "x"), "x");
        assert_eq!(
            Palette { is_coloured: true }.paint(Tint::Bad, "x"),
            "\x1b[31mx\x1b[0m"
        );
    }
}
