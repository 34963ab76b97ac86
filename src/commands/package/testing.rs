//! `kelson package test`: lints a package, runs its tests one after another, and awards a level.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use kelson_model::report::API_VERSION;
use kelson_package_manager::{
    Catalog, Episode, EpisodeResult, Error, Level, Origin, Package, PackageTest, RESULTS_FILE,
    TestResults,
};
use kelson_package_tester::{PassedTest, TestRunner};
use kelson_reconciler::ManifestChecker;
use serde::Serialize;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use crate::commands::inspect::wait::parse_duration;
use crate::commands::manifests::local::open_checker;
use crate::commands::package::authoring::Lint;
use crate::commands::package::results::episode_table;
use crate::connect::user_directory;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Cell, Table, Tint, eprint_line, print, sanitize_lines};

/// The arguments of `package test`.
#[derive(Debug, Args)]
pub(super) struct Test {
    #[command(flatten)]
    package: Lint,
    /// Run only this test; may be repeated
    #[arg(long = "test", value_name = "NAME")]
    only: Vec<String>,
    /// Play only this episode of a drill; may be repeated
    #[arg(long = "episode", value_name = "NAME", value_parser = parse_episode)]
    episodes: Vec<Episode>,
    /// Write the level and the measured pauses to the package's tests/results.json
    #[arg(long, conflicts_with_all = ["only", "episodes"])]
    record: bool,
    /// Skip the tests whose last run on the same files passed
    #[arg(long, conflicts_with = "episodes")]
    resume: bool,
    /// Leave the cluster of a failed test running, or a drill's logs, and run no further test
    #[arg(long)]
    keep: bool,
    /// Time limit of the install and of each step [default: the test's]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    timeout: Option<Duration>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Outcome {
    name: String,
    passed: bool,
    took_ms: u64,
    error: Option<String>,
    episodes: Vec<EpisodeResult>,
}

fn parse_episode(text: &str) -> Result<Episode, String> {
    let found = Episode::ALL.into_iter().find(|it| it.word() == text);
    found.ok_or_else(|| {
        format!(
            "choose from: {}",
            Episode::ALL.map(Episode::word).join(", ")
        )
    })
}

/// The file that `--record` writes.
fn record_path(catalog: &Catalog) -> Result<PathBuf> {
    let Origin::Package(directory) = catalog.origin() else {
        let failure = Failure::usage("--record needs the package's directory");
        bail!(failure.with_hint("pass its path, such as ./queue"));
    };
    Ok(Path::new(directory).join(RESULTS_FILE))
}

async fn run_or_resume(
    runner: &TestRunner,
    test: &PackageTest,
    checker: &ManifestChecker,
    may_resume: bool,
) -> Result<Vec<EpisodeResult>> {
    let cache = user_directory("XDG_CACHE_HOME", ".cache");
    let passed = cache.map(|it| PassedTest::new(&it.join("package-tests"), runner, test));
    let passed = passed.transpose()?;
    if may_resume && let Some(results) = passed.as_ref().and_then(PassedTest::read) {
        eprint_line(&format!("{}: already passed on these files", test.name));
        return Ok(results);
    }
    let outcome = runner.run(test, checker).await;
    // Single episodes can disprove a drill, but not prove it.
    if let Some(passed) = passed.filter(|_| runner.episodes.is_empty() || outcome.is_err())
        && let Err(error) = passed.write(outcome.as_deref().ok())
    {
        eprint_line(&format!(
            "warning: --resume will not know this run: {error:#}"
        ));
    }
    outcome
}

pub(super) async fn run(arguments: &Test, context: &Context) -> Result<Exit> {
    let (package, catalog, findings) = arguments.package.check().await?;
    if !findings.errors.is_empty() {
        bail!(Error::invalid(
            format!("the package {} is invalid", package.name),
            findings.errors
        ));
    }
    let tests = selected(&package, arguments)?;
    let record = arguments.record.then(|| record_path(&catalog));
    let (record, checker) = (record.transpose()?, open_checker()?);
    let runner = TestRunner {
        package: package.clone(),
        catalog,
        episodes: arguments.episodes.clone(),
        keep: arguments.keep,
        timeout: arguments.timeout,
        report: |text| eprint_line(&sanitize_lines(text)),
    };
    // Dropping a test stops its cluster, which the default action of these signals would skip.
    let (mut terminate, mut hangup) = (
        signal(SignalKind::terminate())?,
        signal(SignalKind::hangup())?,
    );
    let mut outcomes = Vec::new();
    for test in &tests {
        let started = Instant::now();
        let outcome = tokio::select! {
            outcome = run_or_resume(&runner, test, &checker, arguments.resume) => outcome,
            _ = terminate.recv() => return Ok(Exit::Interrupted),
            _ = hangup.recv() => return Ok(Exit::Interrupted),
        };
        outcomes.push(Outcome {
            name: test.name.clone(),
            passed: outcome.is_ok(),
            took_ms: u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX),
            error: outcome.as_ref().err().map(|it| format!("{it:#}")),
            episodes: outcome.unwrap_or_default(),
        });
        if arguments.keep && outcomes.iter().any(|it| !it.passed) {
            break;
        }
    }
    let passed = outcomes.iter().all(|it| it.passed);
    let level = Level::of(&tests).filter(|_| passed && arguments.episodes.is_empty());
    let episodes = Vec::from_iter(outcomes.iter().flat_map(|it| it.episodes.clone()));
    if let (Some(path), Some(level)) = (&record, level) {
        let results = TestResults {
            level,
            digest: package.digest(),
            episodes: episodes.clone(),
        };
        std::fs::write(path, serde_json::to_string_pretty(&results)? + "\n")
            .with_context(|| format!("cannot write {}", path.display()))?;
    } else if let Some(path) = record.filter(|it| it.exists()) {
        std::fs::remove_file(&path).with_context(|| format!("cannot delete {}", path.display()))?;
    }
    let answer = json!({
        "apiVersion": API_VERSION, "kind": "PackageTestReport", "package": package.name,
        "version": package.spec.version, "passed": passed, "level": level, "tests": outcomes,
    });
    print(context.format(), &answer, |_| {
        let mut table = Table::new(["TEST", "RESULT", "DURATION", "MESSAGE"]);
        for it in &outcomes {
            let result = if it.passed {
                Cell::new("passed", Tint::Good)
            } else {
                Cell::new("failed", Tint::Bad)
            };
            let took = format!("{}s", it.took_ms / 1000);
            table.push([
                Cell::plain(&it.name),
                result,
                took.into(),
                Cell::optional(it.error.as_ref()),
            ]);
        }
        format!(
            "{}{}level: {}\n",
            table.render(context.palette()),
            episode_table(&episodes, context.palette()),
            level.map_or("none", Level::word)
        )
    })?;
    Ok(if passed {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}

fn selected(package: &Package, arguments: &Test) -> Result<Vec<PackageTest>> {
    let only = &arguments.only;
    let mut tests = package.tests()?;
    let names = Vec::from_iter(tests.iter().map(|it| it.name.clone()));
    if names.is_empty() {
        let failure = Failure::new(
            Exit::CheckFailed,
            format!("the package {} has no test", package.name),
        );
        bail!(failure.with_hint("add a PackageTest in tests/"));
    }
    if let Some(unknown) = only.iter().find(|it| !names.contains(it)) {
        let failure = Failure::usage(format!("unknown test \"{unknown}\""));
        bail!(failure.with_hint(format!("choose from: {}", names.join(", "))));
    }
    tests.retain(|it| only.is_empty() || only.contains(&it.name));
    for test in tests.extract_if(.., |it| package.lacks_earlier_version(it)) {
        let (test, name) = (test.name, &package.name);
        let message = format!("the test {test} needs an earlier version, which is not built in");
        let hint = format!("in Kelson's source, run `kelson package test ./catalog/{name}`");
        if !only.is_empty() {
            bail!(Failure::usage(message).with_hint(hint));
        }
        eprint_line(&format!("warning: skipped: {message}; {hint}"));
    }
    let plays = |test: &PackageTest, episode: &Episode| {
        let drill = test.drill.as_ref();
        drill.is_some_and(|it| it.episodes().contains(episode))
    };
    let wanted = &arguments.episodes;
    if let Some(unknown) = wanted
        .iter()
        .find(|it| !tests.iter().any(|test| plays(test, it)))
    {
        let message = format!("no selected test plays the episode {}", unknown.word());
        bail!(Failure::usage(message).with_hint("describe it in the test's `drill`"));
    }
    tests.retain(|test| wanted.is_empty() || wanted.iter().any(|it| plays(test, it)));
    Ok(tests)
}
