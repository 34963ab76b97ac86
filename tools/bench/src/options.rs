//! What a workload is told on its command line.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use kelson_testkit::programs;

/// How a workload runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// Whether it is scaled down so that it ends soon, or was told other sizes than its own.
    pub is_quick: bool,
    /// How many members place tasks: `--members`, else one.
    pub members: usize,
    /// Under which name the results are kept, whatever the sizes: `--keep`.
    pub kept_as: Option<&'static str>,
}

impl std::fmt::Display for Options {
    /// Says what places tasks.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.members {
            1 => f.write_str("one member as a process"),
            members => write!(f, "{members} members as processes"),
        }
    }
}

impl Options {
    /// Reads this program's arguments.
    ///
    /// # Errors
    /// When there is another argument than `--quick`.
    pub fn from_arguments() -> Result<Options> {
        Ok(Self::with_sizes([])?.0)
    }

    /// Reads the arguments of a program whose sizes may be told, as `--NAME NUMBER`, or all at once
    /// by their share of a whole run, as `--scale 0.1`. Each is known by its name, what it is, and
    /// what it is in a quick run; they are given in the same order.
    ///
    /// # Errors
    /// When there is an argument that is not known, or no number.
    pub fn with_sizes<const N: usize>(
        known: [(&str, usize, usize); N],
    ) -> Result<(Options, [usize; N])> {
        Self::parse(std::env::args().skip(1), known)
    }

    /// The same for a program that also has to be told a folder, as `--NAME FOLDER`.
    ///
    /// # Errors
    /// As above, and where the folder is not told.
    pub fn with_folder<const N: usize>(
        name: &str,
        known: [(&str, usize, usize); N],
    ) -> Result<(Options, PathBuf, [usize; N])> {
        let mut arguments: Vec<String> = std::env::args().skip(1).collect();
        let flag = format!("--{name}");
        let at = arguments.iter().position(|argument| *argument == flag);
        let told = at.map(|at| arguments.split_off(at)).unwrap_or_default();
        let mut told = told.into_iter().skip(1);
        let folder = told.next();
        let folder = folder.with_context(|| format!("it wants {flag} FOLDER"))?;
        let (options, sizes) = Self::parse(arguments.into_iter().chain(told), known)?;
        Ok((options, folder.into(), sizes))
    }

    fn parse<const N: usize>(
        arguments: impl IntoIterator<Item = String>,
        known: [(&str, usize, usize); N],
    ) -> Result<(Options, [usize; N])> {
        let mut arguments = arguments.into_iter();
        let (mut is_quick, mut scale) = (false, None);
        let (mut members, mut kept_as) = (1, None);
        let mut told: [Option<usize>; N] = [None; N];
        while let Some(argument) = arguments.next() {
            if argument == "--quick" {
                is_quick = true;
                continue;
            }
            if argument == "--members" {
                let count = arguments.next().and_then(|count| count.parse().ok());
                let count = count.filter(|count| matches!(count, 1 | 3 | 5));
                members = count.context("--members wants 1, 3 or 5")?;
                continue;
            }
            if argument == "--keep" {
                kept_as = Some(&*arguments.next().context("--keep wants a name")?.leak());
                continue;
            }
            if argument == "--scale" && N > 0 {
                let share = arguments.next().unwrap_or_default();
                let share = share
                    .parse::<f64>()
                    .ok()
                    .filter(|share| *share > 0.0 && *share <= 100.0);
                scale = Some(share.context("--scale wants a share, such as 0.1")?);
                continue;
            }
            let mut named = known.iter().zip(&mut told);
            let Some((_, size)) = named.find(|((name, ..), _)| argument == format!("--{name}"))
            else {
                let names = known.map(|(name, ..)| format!(", --{name} NUMBER"));
                let scale = if N > 0 { ", --scale SHARE" } else { "" };
                bail!(
                    "it takes --quick, --members NUMBER, --keep NAME{scale}{}, and no {argument}",
                    names.concat()
                );
            };
            let number = arguments.next().unwrap_or_default();
            let number = number.parse::<usize>();
            *size = Some(number.with_context(|| format!("{argument} wants a number"))?);
        }
        let mut sizes = known.map(|(_, whole, quick)| match scale {
            Some(scale) => ((whole as f64 * scale).round() as usize).max(1),
            None if is_quick => quick,
            None => whole,
        });
        for (size, told) in sizes.iter_mut().zip(told) {
            *size = told.unwrap_or(*size);
        }
        let is_other = scale.is_some() || told.iter().any(Option::is_some);
        let options = Options {
            is_quick: is_quick || is_other && kept_as.is_none(),
            members,
            kept_as,
        };
        Ok((options, sizes))
    }

    /// One of two sizes.
    #[must_use]
    pub fn pick<T>(self, whole: T, quick: T) -> T {
        if self.is_quick { quick } else { whole }
    }

    /// A folder on the disk of the build for what a workload writes; on many machines the temporary
    /// folder is in memory. The results say what a durable write takes there.
    ///
    /// # Errors
    /// When it cannot be made, or is in memory too.
    pub fn scratch(self) -> Result<PathBuf> {
        let folder = programs::workspace()?.join("target/bench");
        std::fs::create_dir_all(&folder)?;
        crate::disk::examine(&folder)?;
        Ok(folder)
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn parse(arguments: &[&str]) -> Result<(Options, [usize; 2])> {
        let arguments = arguments.iter().map(|argument| (*argument).to_owned());
        Options::parse(arguments, [("agents", 400, 40), ("kills", 20, 2)])
    }

    #[test]
    fn a_run_is_whole_quick_or_of_the_sizes_that_it_is_told() {
        let (whole, sizes) = parse(&[]).unwrap();
        assert_eq!((whole.pick(10, 1), sizes), (10, [400, 20]));
        let (quick, sizes) = parse(&["--quick"]).unwrap();
        assert_eq!((quick.pick(10, 1), sizes), (1, [40, 2]));
        let (told, sizes) = parse(&["--kills", "7"]).unwrap();
        assert_eq!((told.is_quick, sizes), (true, [400, 7]));
        let (_, sizes) = parse(&["--agents", "9", "--quick"]).unwrap();
        assert_eq!(sizes, [9, 2]);
        let (tenth, sizes) = parse(&["--scale", "0.1", "--kills", "7"]).unwrap();
        assert_eq!((tenth.is_quick, sizes), (true, [40, 7]));
        let (kept, sizes) = parse(&["--kills", "7", "--keep", "seven"]).unwrap();
        assert_eq!((kept.is_quick, kept.kept_as), (false, Some("seven")));
        assert_eq!(sizes, [400, 7]);
        assert_eq!(parse(&["--scale", "0.001"]).unwrap().1, [1, 1]);
    }

    #[test]
    fn what_is_not_known_is_refused_with_what_is() {
        let error = parse(&["--slow"]).unwrap_err().to_string();
        assert!(error.contains("--kills NUMBER"), "{error}");
        assert!(parse(&["--agents"]).is_err());
        assert!(parse(&["--agents", "many"]).is_err());
        for scale in ["", "0", "-1", "some", "NaN"] {
            assert!(parse(&["--scale", scale]).is_err(), "{scale}");
        }
        assert!(Options::parse(["--scale".to_owned()], []).is_err());
    }
}
