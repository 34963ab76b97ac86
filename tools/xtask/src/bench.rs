//! `cargo xtask bench`: runs one benchmark in a `dist` build. Each writes `NAME.json` and
//! `NAME.svg` to `tools/bench/results`.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, bail};

use crate::dist::{Platform, build_optimized};
use crate::shell;

/// The workloads that use the servers, SDK toolchains or browser of the tests.
const NEED_PACKAGES: &[&str] = &[
    "autoscale",
    "compose",
    "density",
    "languages",
    "launch",
    "network",
    "peers",
    "task-network",
    "telemetry",
    "ui",
];

/// Lists the workloads, or runs one, which reads the rest of the arguments itself; with `--quick`
/// it is scaled down and ends soon.
pub(crate) fn run(root: &Path, args: &[&str]) -> Result<()> {
    let names = workloads(root)?;
    let (name, rest) = match args {
        [] => {
            if names.is_empty() {
                println!("there are no benches yet");
            }
            names.iter().for_each(|name| println!("{name}"));
            return Ok(());
        }
        [name, rest @ ..] => (*name, rest),
    };
    if !names.iter().any(|known| known == name) {
        bail!("no bench {name}; there are: {}", names.join(", "));
    }
    crate::setup::ensure_tools(root)?;
    if NEED_PACKAGES.contains(&name) {
        crate::packages::ensure_all(root)?;
    }
    // Together, so that both are made from the same dependencies, and nothing is built twice.
    let packages = ["kelson", "kelson-bench", "kelson-example-http"];
    // Without a commit, which would make each stored result relink the binary.
    let programs = build_optimized(root, Platform::Host, "", &packages)?;
    let mut command = Command::new(programs.join("kelson-bench"));
    command.arg(name).args(rest);
    if name == "backup" {
        crate::suites::add_tools(&["restic"], root, &mut command)?;
    }
    shell::run(root, &mut command)
}

/// Reads the names from the source folder, so that listing them needs no build.
fn workloads(root: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(root.join("tools/bench/src/workloads"))? {
        let file = entry?.file_name().to_string_lossy().replace('_', "-");
        names.extend(file.strip_suffix(".rs").map(str::to_owned));
    }
    names.retain(|name| name != "mod" && name != "catalog");
    names.sort();
    Ok(names)
}
