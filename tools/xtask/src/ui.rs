//! The npm project of the web UI: its dependencies, its linters and its generated files.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::shell;

/// Runs `npm ci`, unless the lock file is the one that was installed last. Returns `false`, with a
/// visible skip, if that fails outside CI.
pub(crate) fn install(root: &Path) -> Result<bool> {
    let project = root.join("ui");
    let lock = std::fs::read(project.join("package-lock.json"))?;
    let stamp = project.join("node_modules/.installed-lock");
    if std::fs::read(&stamp).is_ok_and(|installed| installed == lock) {
        return Ok(true);
    }
    match shell::output(&project, Command::new("npm").args(["ci", "--include=dev"])) {
        Ok(_) => Ok(std::fs::write(stamp, lock).map(|()| true)?),
        Err(error) if kelson_testkit::is_ci() => Err(error),
        Err(error) => {
            eprintln!("SKIPPED the checks of the web UI: {error:#}");
            Ok(false)
        }
    }
}

/// Runs Biome and tsc, and checks that the API types and the bundle match their sources.
pub(crate) fn lint(root: &Path) -> Result<()> {
    if !install(root)? {
        return Ok(());
    }
    let project = root.join("ui");
    let script = |args: &[&str]| {
        shell::run(
            &project,
            Command::new("npm")
                .args(["run", "--silent"])
                .args(args)
                .env_remove("NODE_ENV"),
        )
    };
    script(&["lint"])?;
    script(&["types", "--", "--check"])
        .context("the API types are stale: run `npm run types` in ui/")?;
    let fresh = "../target/ui-bundle";
    script(&[
        "build",
        "--",
        "--outDir",
        fresh,
        "--emptyOutDir",
        "--logLevel",
        "warn",
    ])?;
    shell::run(
        &project,
        Command::new("diff").args(["-rq", "generated", fresh]),
    )
    .context("ui/generated is stale: run `npm run build` in ui/ and commit the result")
}
