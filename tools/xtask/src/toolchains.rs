//! The tools of Python, Go, C and JavaScript for the tests of their SDKs: from PyPI and npm, under
//! `target/test-packages`, in the versions that the SDKs document.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::shell;

/// What checks the types of Python.
const MYPY: &str = "mypy==2.5.0";

/// What `pip` is to install.
pub(crate) fn of_pypi(root: &Path) -> Result<Vec<String>> {
    let mut packages = vec![MYPY.to_owned()];
    for language in ["python", "go", "c"] {
        let toolchain = read(&root.join(format!("sdk/{language}/toolchain.json")))?;
        let tools = toolchain.get("tools").and_then(Value::as_array);
        let installs = tools.into_iter().flatten();
        let installs = installs.filter_map(|tool| tool.get("install")?.as_str());
        let named = installs.filter_map(|command| command.strip_prefix("pip install "));
        packages.extend(named.map(str::to_owned));
    }
    Ok(packages)
}

/// What `npm` is to install.
pub(crate) fn of_npm(root: &Path) -> Result<Vec<String>> {
    let package = read(&root.join("sdk/templates/ts/package.json"))?;
    let tools = package.get("devDependencies").and_then(Value::as_object);
    let pinned = |(name, version): (&String, &Value)| Some(format!("{name}@{}", version.as_str()?));
    Ok(tools.into_iter().flatten().filter_map(pinned).collect())
}

/// Makes a folder a virtual environment with these packages.
pub(crate) fn pip(folder: &Path, packages: &[String]) -> Result<()> {
    shell::output(folder, Command::new("python3").args(["-m", "venv", "."]))?;
    let mut pip = Command::new(folder.join("bin/pip"));
    pip.args(["install", "--quiet", "--no-compile"]);
    shell::output(folder, pip.args(packages)).map(drop)
}

/// Installs these packages into a folder.
pub(crate) fn npm(folder: &Path, packages: &[String]) -> Result<()> {
    let mut npm = Command::new("npm");
    npm.args(["install", "--silent", "--no-audit", "--prefix", "."]);
    shell::output(folder, npm.args(packages)).map(drop)
}

fn read(file: &Path) -> Result<Value> {
    let unread = || format!("cannot read {}", file.display());
    serde_json::from_slice(&std::fs::read(file).with_context(unread)?).with_context(unread)
}
