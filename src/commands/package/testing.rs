//! `kelson package test`: lints a package, runs its tests one after another, and awards a level.

use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use kelson_model::report::API_VERSION;
use kelson_package_manager::{Error, Level, Package, PackageTest};
use kelson_package_tester::TestRunner;
use serde::Serialize;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use crate::commands::inspect::wait::parse_duration;
use crate::commands::package::authoring::Lint;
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
    /// Leave the cluster of a failed test running, and run no further test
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
}

pub(super) async fn run(arguments: &Test, context: &Context) -> Result<Exit> {
    let (package, catalog, findings) = arguments.package.check().await?;
    if !findings.errors.is_empty() {
        bail!(Error::invalid(
            format!("the package {} is invalid", package.name),
            findings.errors
        ));
    }
    let tests = selected(&package, &arguments.only)?;
    let runner = TestRunner {
        package: &package,
        catalog: &catalog,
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
            outcome = runner.run(test) => outcome,
            _ = terminate.recv() => return Ok(Exit::Interrupted),
            _ = hangup.recv() => return Ok(Exit::Interrupted),
        };
        outcomes.push(Outcome {
            name: test.name.clone(),
            passed: outcome.is_ok(),
            took_ms: u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX),
            error: outcome.err().map(|it| format!("{it:#}")),
        });
        if arguments.keep && outcomes.iter().any(|it| !it.passed) {
            break;
        }
    }
    let passed = outcomes.iter().all(|it| it.passed);
    let level = Level::of(&tests).filter(|_| passed);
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
            "{}level: {}\n",
            table.render(context.palette()),
            level.map_or("none", Level::word)
        )
    })?;
    Ok(if passed {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}

fn selected(package: &Package, only: &[String]) -> Result<Vec<PackageTest>> {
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
    Ok(tests)
}
