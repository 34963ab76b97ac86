//! Port ranges for agents that run concurrently on one host.

use std::fs::File;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};

/// Where the first range begins; the last one ends below 32768, where Linux's ephemeral ports
/// begin.
const FIRST: u16 = 20_000;
/// How many ports a range has.
const LENGTH: u16 = 100;
/// How many ranges there are.
const RANGES: u16 = 120;

/// A range that no other harness on this host has while this value lives. A file lock reserves it,
/// and ends with the process.
#[derive(Debug)]
pub struct PortRange {
    first: u16,
    _lock: File,
}

impl PortRange {
    /// Takes a free range.
    ///
    /// # Errors
    /// When there is none.
    pub fn take() -> Result<PortRange> {
        // Per user, who could not open the lock files of another.
        let user = rustix::process::geteuid().as_raw();
        let folder: PathBuf = std::env::temp_dir().join(format!("kelson-testkit-ports-{user}"));
        std::fs::create_dir_all(&folder)
            .with_context(|| format!("cannot make {}", folder.display()))?;
        // The start depends on the process, so that a released range is not reused immediately.
        let begin = u16::try_from(std::process::id() % u32::from(RANGES)).unwrap_or_default();
        for number in 0..RANGES {
            let number = (begin + number) % RANGES;
            let path = folder.join(number.to_string());
            let file = File::options()
                .create(true)
                .truncate(false)
                .write(true)
                .open(&path);
            let file = file.with_context(|| format!("cannot open {}", path.display()))?;
            if file.try_lock().is_ok() {
                return Ok(PortRange {
                    first: FIRST + number * LENGTH,
                    _lock: file,
                });
            }
        }
        bail!(
            "all {RANGES} port ranges are taken; {} holds their locks",
            folder.display()
        )
    }

    /// One of them, for something that listens there for long.
    #[must_use]
    pub fn nth(&self, number: usize) -> u16 {
        let number = u16::try_from(number).unwrap_or(u16::MAX) % LENGTH;
        self.first + number
    }

    /// As `--port-range` takes it.
    #[must_use]
    pub fn argument(&self) -> String {
        format!("{}-{}", self.first, self.first + LENGTH - 1)
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn two_ranges_that_are_held_differ() {
        let (one, other) = (PortRange::take().unwrap(), PortRange::take().unwrap());
        assert_ne!(one.argument(), other.argument());
    }
}
