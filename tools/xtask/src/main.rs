//! `cargo xtask …`: the workspace commands for developers and CI.
//!
//! Each task does all of its set-up itself and reports what it cannot do, and why. Read next:
//! `layers` (the import rules), `test`, `demo`, `bench`.

mod bench;
mod chaos;
mod chromium;
mod demo;
mod dev_tools;
mod dist;
mod layers;
mod lint;
mod packages;
mod quick_tests;
mod release_check;
mod setup;
mod shell;
mod suites;
mod test;
mod toolchains;
mod ui;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};

const HELP: &str = "\
Usage: cargo xtask TASK

  test                  run the unit, property and simulation tests, and thirty end-to-end tests
       [--integration]  download servers and tools, then run the other tests but the slow suites
       [FILTER…]        run the tests of both kinds whose names contain one of these
       [--full]         run all tests, with every slow suite
       [--suite NAME]…  run these slow suites alone; CONTRIBUTING.md lists them
  lint                  check non-Rust files, workflows, licences of dependencies and the manual
  demo [--check]        play the acts on a cluster of its own; then stay up, or with --check end
       [--act NAME]…    play the first act and these only
       [--built]        with the programs as they were built last, by the tests for example
  chaos [--seed N] [--seconds S] [--members M] [--agents A] [--wan]
                        let everything go wrong at random, among commits and clients; then all must be
                        as git says, and nothing lost or done twice
  prepare               build all tests, and meanwhile download their servers and tools
  packages              download only the servers
  dist [--binary FILE]  build the SDK packages, a tarball and a Debian package in target/dist,
                        from a release build or from this binary
       [--no-sdks]      leave out the SDK packages
       [--sdks]         build only the SDK packages, which need no release build
       [--arm64]        cross-build for arm64, into target/dist-arm64
       [--check]        then run a cluster with the packed binary, under QEMU if necessary
  release-check         run what has not passed at this commit: .ci/run, each slow suite and dist
       [STEP…]          run these steps, also if they have passed
       [--since COMMIT] accept results from that commit onwards, after a fix
       [--status]       print the results and run nothing
       [--list]         print the names of the steps as JSON
  layers                check who imports whom, and what stands in a core
  bench [NAME [--quick] [--scale SHARE] [--SIZE N]…]
                        list the benches, or run one (release build)
";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match run(&args) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: &[String]) -> Result<ExitCode> {
    let root = workspace_root()?;
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match args.as_slice() {
        ["test", filters @ ..] => test::run(&root, filters)?,
        ["demo", rest @ ..] => demo::run(&root, rest)?,
        ["chaos", rest @ ..] => chaos::run(&root, rest)?,
        ["prepare"] => drop(test::prepare(&root)?),
        ["packages"] => packages::ensure_all(&root)?,
        ["dist", rest @ ..] => dist::run(&root, rest)?,
        ["release-check", rest @ ..] => release_check::run(&root, rest)?,
        ["lint"] => lint::run(&root)?,
        ["layers"] => layers::run(&root)?,
        ["bench", rest @ ..] => bench::run(&root, rest)?,
        [] | ["help" | "--help" | "-h"] => print!("{HELP}"),
        _ => {
            eprint!("xtask: no such task: {}\n\n{HELP}", args.join(" "));
            return Ok(ExitCode::from(2));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The folder of the workspace, which is two levels above this package.
fn workspace_root() -> Result<PathBuf> {
    let here = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    Ok(here
        .ancestors()
        .nth(2)
        .context("xtask stands in no workspace")?
        .to_owned())
}
