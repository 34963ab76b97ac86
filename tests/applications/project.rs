//! From a project's own files to a running cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail, ensure};
use kelson_testkit::containers::{self, Registry};
use kelson_testkit::{Cli, Dev, TestRepo, programs};

use crate::images::Recipe;

pub(crate) fn fixture(path: &str) -> PathBuf {
    programs::workspace()
        .unwrap()
        .join("tests/applications")
        .join(path)
}

/// Downloads the packages, and then acts as [`containers::enter`].
pub(crate) fn enter(images: &[Recipe]) -> Result<bool> {
    images.iter().try_for_each(|it| it.download().map(drop))?;
    Ok(containers::enter())
}

/// Pushes the images, and copies the project with the registry's address in `file`.
pub(crate) fn prepare(
    name: &str,
    file: &str,
    images: &[Recipe],
    registry: &Registry,
) -> Result<TestRepo> {
    images.iter().try_for_each(|it| it.push(registry))?;
    let project = TestRepo::init()?;
    project.copy_from(&fixture(name))?;
    project.write(
        file,
        project.read(file)?.replace("REGISTRY", registry.address()),
    )?;
    Ok(project)
}

/// Runs the two commands of the README in a Compose project.
pub(crate) fn up(project: &TestRepo, program: &Path) -> Result<Dev> {
    fs::remove_dir_all(project.path().join(".git"))?;
    let cli = Cli::new(programs::kelson()?, None, project.path());
    eprintln!("{}", cli.ok(&["init", "deploy", "--from", "compose.yaml"])?);
    let dev = Dev::builder()
        .program(program)
        .repo(project.path().join("deploy"))
        .start()?;
    await_healthy(&dev)?;
    Ok(dev)
}

pub(crate) fn await_healthy(cli: &Cli) -> Result<()> {
    let waited = cli.run(&["wait", "--revision", "HEAD", "--timeout", "4m"])?;
    if waited.code != Some(0) {
        for task in cli.tasks()? {
            let log = cli.run(&["logs", task["id"].as_str().unwrap(), "--tail", "4000"])?;
            eprintln!("{} {}\n{log}", task["name"], task["message"]);
        }
        bail!("{waited}\n{}", cli.run(&["status"])?);
    }
    Ok(())
}

pub(crate) fn curl(url: &str, options: &[&str]) -> Result<String> {
    let output = Command::new("curl")
        .args([
            "-sS",
            "--fail-with-body",
            "--noproxy",
            "*",
            "--max-time",
            "60",
            url,
        ])
        .args(options)
        .output()?;
    ensure!(output.status.success(), "{url}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}
