//! `cargo xtask test`: everything a change must pass, on a machine that has rustup, git and a C
//! compiler.

use std::panic::resume_unwind;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, bail};
use kelson_testkit::SKIP_LOG;

use crate::suites::{self, SUITES, Suite};
use crate::{dev_tools, packages, setup, shell};

/// Which tests run.
#[derive(Default)]
struct Selection<'a> {
    /// Parts of test names; all tests if empty.
    filters: Vec<&'a str>,
    /// The slow suites that are enabled.
    suites: Vec<&'static Suite>,
}

impl<'a> Selection<'a> {
    fn parse(args: &[&'a str]) -> Result<Self> {
        let mut selection = Self::default();
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            match *arg {
                "--full" => selection.suites.extend(SUITES),
                "--suite" => {
                    let suite = suites::named(args.next().copied().unwrap_or_default())?;
                    selection.suites.push(suite);
                    selection.filters.extend(suite.tests);
                }
                flag if flag.starts_with('-') => {
                    bail!(
                        "unknown flag \"{flag}\"; use --full, --suite NAME or part of a test name"
                    )
                }
                filter => selection.filters.push(filter),
            }
        }
        Ok(selection)
    }

    fn left_out(&self) -> impl Iterator<Item = &'static Suite> {
        SUITES
            .iter()
            .filter(|suite| self.suites.iter().all(|it| it.name != suite.name))
    }

    /// Arguments that both libtest and nextest accept after `--`. Only a suite can exclude a test:
    /// `#[ignore]` does not.
    fn arguments(&self) -> Vec<&str> {
        let skipped = self.left_out().flat_map(|suite| suite.tests);
        let mut arguments = vec!["--include-ignored"];
        arguments.extend(skipped.flat_map(|test| ["--skip", test]));
        arguments.extend(&self.filters);
        arguments
    }
}

/// Sets up what is missing, builds the tests, runs the selected ones and lists what did not run.
pub(crate) fn run(root: &Path, args: &[&str]) -> Result<()> {
    let selection = Selection::parse(args)?;
    setup::ensure_tools(root)?;
    let mut runner = std::thread::scope(|scope| {
        let fetching = scope.spawn(|| packages::ensure_all(root).and_then(|()| runner(root)));
        // Tests and the programs that they start are built together, from the same dependencies.
        let built = shell::run(
            root,
            shell::cargo().args(["test", "--workspace", "--no-run"]),
        );
        built.and(fetching.join().unwrap_or_else(|why| resume_unwind(why)))
    })?;
    for suite in &selection.suites {
        (suite.prepare)(root, &mut runner)?;
    }
    // Compiles the built-in schedulers, which the first tests would otherwise all do at once. If it
    // fails, it fails again among the others.
    let first = ["test", "--quiet", "--workspace", "--test", "clusters"];
    let _is_compiled = shell::run(root, shell::cargo().args(first).arg("the_box_says_of_each"));

    let skips = root.join("target/skipped-tests");
    std::fs::write(&skips, "").with_context(|| format!("cannot write {}", skips.display()))?;
    runner
        .args(["--workspace", "--no-fail-fast", "--"])
        .args(selection.arguments());
    let mut outcome = shell::run(root, runner.env(SKIP_LOG, &skips));
    if selection.filters.is_empty() {
        let examples = ["test", "--quiet", "--workspace", "--doc"];
        outcome = outcome.and(shell::run(root, shell::cargo().args(examples)));
    }
    eprint!("{}", std::fs::read_to_string(&skips)?);
    for Suite { name, about, .. } in selection.left_out() {
        eprintln!("not run: `cargo xtask test --suite {name}` {about}");
    }
    outcome
}

/// The command that runs all tests but the documentation's.
fn runner(root: &Path) -> Result<Command> {
    let mut cargo = shell::cargo();
    match dev_tools::find(root, "cargo-nextest") {
        Ok(path) => cargo.env("PATH", path).args(["nextest", "run"]),
        Err(error) if kelson_testkit::is_ci() => return Err(error),
        Err(error) => {
            eprintln!("{error:#}; using `cargo test`, which is slower");
            cargo.args(["test", "--tests"])
        }
    };
    match suites::add_tools(&["restic"], root, &mut cargo) {
        Err(error) if !kelson_testkit::is_ci() => eprintln!("{error:#}; the backup tests need it"),
        result => result?,
    }
    Ok(cargo)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn slow_suites_run_alone_or_with_full_and_not_by_default() {
        let line = |args: &[&str]| Selection::parse(args).unwrap().arguments().join(" ");
        let skip = "--skip slow_upgrade_from_release";
        assert!(line(&[]).contains(skip));
        assert_eq!(line(&["--full"]), "--include-ignored");
        let alone = line(&["--suite", "release"]);
        assert!(alone.ends_with(" slow_upgrade_from_release") && !alone.contains(skip));
        assert!(Selection::parse(&["--suite", "nonsense"]).is_err());
    }
}
