//! conda: an environment from conda-forge.
//!
//! *Flow*: a dry run finds the URL and checksum of each package with the node's channel settings.
//! Once those match the lockfile, the client installs exactly these URLs. So no link script of an
//! unverified package runs.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fmt, fs};

use serde::Deserialize;

use super::verification::{compare, verify};
use crate::lockfile::{Line, checksum, exactly, field};
use crate::workspace::Workspace;
use crate::{Client, Error, Host};

const NOARCH: &str = "noarch";

#[derive(Debug, Clone)]
pub(crate) struct Package {
    subdir: String,
    name: String,
    version: String,
    build: String,
    sha256: String,
}

#[derive(Deserialize)]
struct DryRun {
    actions: Actions,
}

#[derive(Deserialize)]
#[serde(rename_all = "UPPERCASE")]
struct Actions {
    fetch: Vec<Download>,
    /// In dependency order.
    link: Vec<Link>,
}

#[derive(Deserialize)]
struct Link {
    name: String,
}

#[derive(Deserialize)]
struct Download {
    subdir: String,
    name: String,
    version: String,
    build: String,
    #[serde(default)]
    sha256: String,
    url: String,
    #[serde(rename = "fn")]
    file: String,
}

impl Package {
    pub(crate) fn provides(&self, name: &str) -> bool {
        self.name == name && (self.subdir == NOARCH || self.subdir == own_subdir())
    }

    fn spec(&self) -> String {
        format!("{}={}={}", self.name, self.version, self.build)
    }
}

impl fmt::Display for Package {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {} {}", self.subdir, self.spec(), self.sha256)
    }
}

impl Line for Package {
    const SYNTAX: &str = "SUBDIR NAME=VERSION=BUILD SHA256";

    fn parse(line: &str) -> Option<Self> {
        let [subdir, spec, sha256] = exactly(line.split_whitespace())?;
        let [name, version, build] = exactly(spec.split('='))?;
        // The client would take it for a file.
        let is_archive = build.ends_with(".conda") || build.ends_with(".tar.bz2");
        (!is_archive).then_some(Self {
            subdir: field(subdir, "-")?,
            name: field(name, "_.-")?,
            version: field(version, "_.+!")?,
            build: field(build, "_.+")?,
            sha256: checksum(sha256)?,
        })
    }

    fn identity(&self) -> String {
        format!("{} {}", self.subdir, self.name)
    }
}

fn own_subdir() -> String {
    match std::env::consts::ARCH {
        "x86_64" => "linux-64".to_owned(),
        "powerpc64" => "linux-ppc64le".to_owned(),
        other => format!("linux-{other}"),
    }
}

fn create(host: &Host, workspace: &Workspace<'_>, prefix: &Path) -> Result<Command, Error> {
    let mut command = host.command(Client::Conda)?;
    command.args([
        "create",
        "--yes",
        "--override-channels",
        "--channel",
        "conda-forge",
    ]);
    // An environment shares its files with the package cache, so that must be its own.
    command.env("CONDA_PKGS_DIRS", workspace.path("pkgs"));
    for setting in ["ALWAYS_SOFTLINK", "ALLOW_SOFTLINKS", "REGISTER_ENVS"] {
        command.env(format!("CONDA_{setting}"), "false");
    }
    if let Some(mirror) = host.mirror() {
        // micromamba ignores conda's variable.
        command.envs(["CONDA_CHANNEL_ALIAS", "MAMBA_CHANNEL_ALIAS"].map(|it| (it, mirror)));
    }
    if std::env::var_os("MAMBA_ROOT_PREFIX").is_none() {
        command.env("MAMBA_ROOT_PREFIX", workspace.path("root"));
    }
    command
        .env("CONDA_NOTIFY_OUTDATED_CONDA", "false")
        .arg("--prefix")
        .arg(prefix);
    Ok(command)
}

fn dry_run(workspace: &Workspace<'_>, command: &mut Command) -> Result<Actions, Error> {
    let output = workspace.run(command.args(["--dry-run", "--json"]))?;
    // The parser's message could quote a URL.
    let unreadable =
        |_| Error::Invalid("cannot read the conda client's list of packages".to_owned());
    Ok(serde_json::from_str::<DryRun>(&output)
        .map_err(unreadable)?
        .actions)
}

pub(super) fn install(
    packages: &[Package],
    host: &Host,
    workspace: &Workspace<'_>,
    target: &Path,
) -> Result<(), Error> {
    let own = own_subdir();
    let wanted = Vec::from_iter(
        packages
            .iter()
            .filter(|it| it.subdir == own || it.subdir == NOARCH),
    );
    if wanted.len() < packages.len() && wanted.iter().all(|it| it.subdir == NOARCH) {
        return Err(Error::Invalid(format!(
            "the lockfile has no packages for {own}: append the output of `kelson package lock` on such a node"
        )));
    }
    let mut command = create(host, workspace, target)?;
    command.arg("--no-deps").args(
        wanted
            .iter()
            .map(|it| format!("{}=={}={}", it.name, it.version, it.build)),
    );
    let offered = dry_run(workspace, &mut command)?.fetch;
    let (mut explicit, mut files) = ("@EXPLICIT\n".to_owned(), Vec::new());
    for package in &wanted {
        let missing = || Error::Invalid(format!("conda-forge has no package {}", package.spec()));
        let download = offered
            .iter()
            .find(|it| it.name == package.name)
            .ok_or_else(missing)?;
        compare(&package.spec(), &package.sha256, &download.sha256)?;
        explicit.push_str(&format!("{}#{}\n", download.url, package.sha256));
        files.push(&download.file);
    }
    fs::write(workspace.path("explicit.txt"), explicit)?;
    workspace.run(create(host, workspace, target)?.args(["--file", "explicit.txt"]))?;
    let downloads = downloads_in(workspace.path("pkgs"))?;
    for (package, file) in wanted.iter().zip(files) {
        let path = downloads.iter().find(|it| it.ends_with(file));
        let path = path.cloned().unwrap_or_default();
        verify(&package.spec(), &package.sha256, &path)?;
    }
    Ok(())
}

/// The files of a package cache, outside extracted packages. Some clients sort them by URL.
fn downloads_in(cache: PathBuf) -> std::io::Result<Vec<PathBuf>> {
    let (mut files, mut waiting) = (Vec::new(), vec![cache]);
    while let Some(directory) = waiting.pop() {
        for child in fs::read_dir(directory)? {
            let child = child?;
            if !child.file_type()?.is_dir() {
                files.push(child.path());
            } else if !child.path().join("info/index.json").exists() {
                waiting.push(child.path());
            }
        }
    }
    Ok(files)
}

pub(super) fn resolve(
    specs: &[String],
    host: &Host,
    workspace: &Workspace<'_>,
) -> Result<Vec<String>, Error> {
    if let Some(spec) = specs.iter().find(|it| it.contains([':', '/'])) {
        let message = format!("{spec:?} names a channel or a file; only conda-forge is supported");
        return Err(Error::Invalid(message));
    }
    let mut command = create(host, workspace, &workspace.path("unused"))?;
    let Actions { mut fetch, link } = dry_run(workspace, command.args(specs))?;
    fetch.sort_by_key(|download| link.iter().position(|it| it.name == download.name));
    let line = |it: &Download| {
        format!(
            "{} {}={}={} {}",
            it.subdir, it.name, it.version, it.build, it.sha256
        )
    };
    Ok(fetch.iter().map(line).collect())
}
