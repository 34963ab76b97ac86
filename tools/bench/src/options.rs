//! The command-line options of a workload.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use clap::{Arg, ArgMatches, Command, arg, value_parser};
use kelson_testkit::programs;

/// A size: its flag, its value in a full run, and its value in a quick run.
type Size = (&'static str, usize, usize);

/// How a workload runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// Whether it is scaled down to end soon, or has other sizes than its defaults.
    pub is_quick: bool,
    /// How many members place tasks: `--members`, else one.
    pub members: usize,
    /// Under which name the results are kept, whatever the sizes: `--keep`.
    pub kept_as: Option<&'static str>,
}

impl std::fmt::Display for Options {
    /// Describes what places tasks.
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

    /// Reads the arguments of a benchmark whose sizes can be set, as `--NAME NUMBER`, or all
    /// together as a share of a full run, as `--scale 0.1`. Each has a name, a default, and a value
    /// for quick runs; they are returned in the same order.
    ///
    /// # Errors
    /// When there is an argument that is not known, or no number.
    pub fn with_sizes<const N: usize>(known: [Size; N]) -> Result<(Options, [usize; N])> {
        let matches = command(&known).get_matches_from(std::env::args().skip(1));
        Ok(Self::of(&matches, known))
    }

    /// The same for a benchmark that also requires a folder, as `--NAME FOLDER`.
    ///
    /// # Errors
    /// As above, or the folder is missing.
    pub fn with_folder<const N: usize>(
        name: &'static str,
        known: [Size; N],
    ) -> Result<(Options, PathBuf, [usize; N])> {
        let folder = Arg::new(name)
            .long(name)
            .value_name("FOLDER")
            .required(true);
        let matches = command(&known)
            .arg(folder)
            .get_matches_from(std::env::args().skip(1));
        let folder: &String = matches.get_one(name).context("the folder is missing")?;
        let (options, sizes) = Self::of(&matches, known);
        Ok((options, folder.into(), sizes))
    }

    /// Like [`Options::with_sizes`], for a benchmark that reads flags of its own from the matches.
    pub(crate) fn with_flags<const N: usize>(
        flags: impl IntoIterator<Item = Arg>,
        known: [Size; N],
    ) -> (Options, ArgMatches, [usize; N]) {
        let matches = command(&known)
            .args(flags)
            .get_matches_from(std::env::args().skip(1));
        let (options, sizes) = Self::of(&matches, known);
        (options, matches, sizes)
    }

    fn of<const N: usize>(matches: &ArgMatches, known: [Size; N]) -> (Options, [usize; N]) {
        let is_quick = matches.get_flag("quick");
        let scale: Option<&f64> = matches.try_get_one("scale").ok().flatten();
        let members = matches.get_one("members").copied().unwrap_or(1);
        let kept_as = matches
            .get_one::<String>("keep")
            .map(|name| &*name.clone().leak());
        let reported = known.map(|(name, ..)| matches.get_one::<usize>(name).copied());
        let mut sizes = known.map(|(_, whole, quick)| match scale {
            Some(scale) => ((whole as f64 * scale).round() as usize).max(1),
            None if is_quick => quick,
            None => whole,
        });
        for (size, reported) in sizes.iter_mut().zip(reported) {
            *size = reported.unwrap_or(*size);
        }
        let is_other = scale.is_some() || reported.iter().any(Option::is_some);
        let options = Options {
            is_quick: is_quick || is_other && kept_as.is_none(),
            members,
            kept_as,
        };
        (options, sizes)
    }

    /// One of two sizes.
    #[must_use]
    pub fn pick<T>(self, whole: T, quick: T) -> T {
        if self.is_quick { quick } else { whole }
    }

    /// A folder on the disk of the build for what a workload writes; on many hosts the temporary
    /// folder is in memory. The results include the latency of a durable write there.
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

/// The flags of a benchmark with these sizes.
fn command(sizes: &[Size]) -> Command {
    let members = PossibleValuesParser::new(["1", "3", "5"]).try_map(|it| it.parse::<usize>());
    let scale = arg!(--scale <SHARE> "Multiply every size, for example by 0.1").value_parser(share);
    Command::new("bench")
        .arg(arg!(--quick "Use small sizes"))
        .arg(arg!(--members <NUMBER> "Number of kernel members").value_parser(members))
        .arg(arg!(--keep <NAME> "Store the results under this name"))
        .args((!sizes.is_empty()).then_some(scale))
        .args(sizes.iter().map(|&(name, full, quick)| {
            Arg::new(name)
                .long(name)
                .value_name("NUMBER")
                .value_parser(value_parser!(usize))
                .help(format!("{full} by default, {quick} with --quick"))
        }))
}

fn share(text: &str) -> Result<f64, &'static str> {
    let share = text.parse().ok().filter(|it| *it > 0.0 && *it <= 100.0);
    share.ok_or("expected a number above 0 and at most 100")
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn parse(arguments: &[&str]) -> Result<(Options, [usize; 2])> {
        let sizes = [("agents", 400, 40), ("kills", 20, 2)];
        let matches = command(&sizes)
            .no_binary_name(true)
            .try_get_matches_from(arguments)?;
        Ok(Options::of(&matches, sizes))
    }

    #[test]
    fn a_run_is_full_quick_or_of_the_given_sizes() {
        let (whole, sizes) = parse(&[]).unwrap();
        assert_eq!((whole.pick(10, 1), sizes), (10, [400, 20]));
        let (quick, sizes) = parse(&["--quick"]).unwrap();
        assert_eq!((quick.pick(10, 1), sizes), (1, [40, 2]));
        let (reported, sizes) = parse(&["--kills", "7"]).unwrap();
        assert_eq!((reported.is_quick, sizes), (true, [400, 7]));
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
    fn an_unknown_option_is_refused_with_the_known_ones() {
        let error = parse(&["--kils"]).unwrap_err().to_string();
        assert!(error.contains("--kills"), "{error}");
        assert!(parse(&["--agents"]).is_err());
        assert!(parse(&["--agents", "many"]).is_err());
        for scale in ["", "0", "-1", "some", "NaN"] {
            assert!(parse(&["--scale", scale]).is_err(), "{scale}");
        }
        assert!(
            command(&[])
                .try_get_matches_from(["x", "--scale", "1"])
                .is_err()
        );
    }
}
