//! `cargo xtask test`: selects tests, sets up what they need, and runs them.

use std::ffi::OsString;
use std::panic::resume_unwind;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, bail};
use kelson_testkit::SKIP_LOG;

use crate::suites::{self, SUITES, Suite};
use crate::{dev_tools, packages, quick_tests, setup, shell};

const NEXTEST: &str = "cargo-nextest";
const BUILD: [&str; 3] = ["test", "--workspace", "--no-run"];

/// Which tests run.
#[derive(Default)]
struct Selection<'a> {
    /// Parts of test names; all tests if empty.
    filters: Vec<&'a str>,
    /// The slow suites that are enabled.
    suites: Vec<&'static Suite>,
    /// Whether the quick tests are left out.
    is_integration: bool,
}

impl<'a> Selection<'a> {
    fn parse(args: &[&'a str]) -> Result<Self> {
        let mut selection = Self::default();
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            match *arg {
                "--full" => selection.suites.extend(SUITES),
                "--integration" => selection.is_integration = true,
                "--suite" => {
                    let suite = suites::named(args.next().copied().unwrap_or_default())?;
                    selection.suites.push(suite);
                    selection.filters.extend(suite.tests);
                }
                flag if flag.starts_with('-') => {
                    bail!(
                        "unknown flag \"{flag}\"; use --integration, --full, --suite NAME or part of a test name"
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
    let runners = match args.is_empty() {
        true => quick_runners(root, &selection)?,
        false => vec![runner(root, &selection)?],
    };
    // Compiles the built-in schedulers, which the first tests would otherwise all do concurrently.
    // If it fails, it fails again among the others.
    let first = ["test", "--quiet", "--workspace", "--test", "clusters"];
    let _is_compiled = shell::run(root, shell::cargo().args(first).arg("the_bundle_has_the"));

    let skips = root.join("target/skipped-tests");
    std::fs::write(&skips, "").with_context(|| format!("cannot write {}", skips.display()))?;
    let mut outcome = Ok(());
    for mut runner in runners {
        outcome = outcome.and(shell::run(root, runner.env(SKIP_LOG, &skips)));
    }
    if selection.filters.is_empty() && !selection.is_integration {
        let examples = ["test", "--quiet", "--workspace", "--doc"];
        outcome = outcome.and(shell::run(root, shell::cargo().args(examples)));
    }
    eprint!("{}", std::fs::read_to_string(&skips)?);
    if args.is_empty() {
        eprintln!("next: `cargo xtask test --integration` uses real servers, containers and SDKs");
        return outcome;
    }
    for Suite { name, about, .. } in selection.left_out() {
        eprintln!("not run: `cargo xtask test --suite {name}` {about}");
    }
    outcome
}

/// Builds all tests, and meanwhile downloads their servers and tools. Returns nextest.
pub(crate) fn prepare(root: &Path) -> Result<Command> {
    setup::ensure_tools(root)?;
    std::thread::scope(|scope| {
        let fetching = scope.spawn(|| {
            packages::ensure_all(root)?;
            let mut runner = nextest(dev_tools::find(root, NEXTEST)?);
            suites::add_tools(&["restic"], root, &mut runner).map(|()| runner)
        });
        // Tests and the programs that they start are built together, from the same dependencies.
        let built = shell::run(root, shell::cargo().args(BUILD));
        built.and(fetching.join().unwrap_or_else(|why| resume_unwind(why)))
    })
}

fn runner(root: &Path, selection: &Selection<'_>) -> Result<Command> {
    let mut runner = prepare(root)?;
    for suite in &selection.suites {
        (suite.prepare)(root, &mut runner)?;
    }
    if selection.is_integration {
        runner.arg(format!("--filterset=not ({})", quick_tests::filterset()));
    }
    runner.arg("--").args(selection.arguments());
    Ok(runner)
}

/// Builds the quick tests, and returns the commands that run them. It downloads only crates.
fn quick_runners(root: &Path, selection: &Selection<'_>) -> Result<Vec<Command>> {
    setup::ensure_tools(root)?;
    let targets = || quick_tests::targets().chain(quick_tests::end_to_end_target());
    shell::run(root, shell::cargo().args(BUILD).args(targets()))?;
    if let Some(path) = dev_tools::find_installed(root, NEXTEST)? {
        let mut runner = nextest(path);
        runner
            .args(targets())
            .args(["--filterset", &quick_tests::filterset(), "--"])
            .args(selection.arguments());
        return Ok(vec![runner]);
    }
    let [mut whole, mut end_to_end] = [(); 2].map(|()| shell::cargo());
    let test = ["test", "--quiet", "--workspace", "--no-fail-fast"];
    whole.args(test).args(quick_tests::targets());
    whole.arg("--").args(selection.arguments());
    end_to_end.args(test).args(quick_tests::end_to_end_target());
    end_to_end.arg("--").args(quick_tests::end_to_end());
    Ok(vec![whole, end_to_end])
}

fn nextest(path: OsString) -> Command {
    let mut cargo = shell::cargo();
    cargo
        .env("PATH", path)
        .args(["nextest", "run", "--workspace", "--no-fail-fast"]);
    cargo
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
