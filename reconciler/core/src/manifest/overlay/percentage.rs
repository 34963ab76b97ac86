//! Derives a size from another variable: `50% of $(vars.memory)`.

use kelson_model::quantity::Bytes;

use super::variables::VARIABLE_PREFIX;

const MIB: u128 = 1 << 20;

/// A size that is a percentage of a variable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Percentage<'a> {
    percent: u16,
    /// The variable's name.
    pub variable: &'a str,
}

impl<'a> Percentage<'a> {
    /// Parses `N% of $(vars.NAME)`; `None` for any other string.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (percent, reference) = text.split_once("% of ")?;
        let variable = reference.strip_prefix(VARIABLE_PREFIX)?.strip_suffix(')')?;
        let percent = percent.parse().ok().filter(|it| *it > 0)?;
        Some(Self { percent, variable })
    }

    /// Applies it to the variable's value, rounding down to whole mebibytes, but not to 0. `None`
    /// if the value is not a size.
    pub fn of(self, value: &str) -> Option<String> {
        let Bytes(bytes) = value.parse().ok()?;
        let mebibytes = (u128::from(bytes) * u128::from(self.percent) / 100 / MIB).max(1);
        Some(match mebibytes % 1024 {
            0 => format!("{}Gi", mebibytes / 1024),
            _ => format!("{mebibytes}Mi"),
        })
    }
}
