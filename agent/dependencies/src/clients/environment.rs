//! The lockfile of the conda client: packages from conda-forge, and Go programs on top of them.

use std::fmt;
use std::path::Path;

use super::{conda, go};
use crate::lockfile::Line;
use crate::workspace::Workspace;
use crate::{Error, Host};

#[derive(Debug, Clone)]
pub(crate) enum Entry {
    Conda(conda::Package),
    Go(go::Entry),
}

impl fmt::Display for Entry {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Conda(it) => it.fmt(out),
            Self::Go(it) => it.fmt(out),
        }
    }
}

impl Line for Entry {
    const SYNTAX: &str = conda::Package::SYNTAX;

    fn syntax_of(line: &str) -> &'static str {
        match line.starts_with("go-") {
            true => go::Entry::SYNTAX,
            false => Self::SYNTAX,
        }
    }

    fn parse(line: &str) -> Option<Self> {
        let package = conda::Package::parse(line).map(Self::Conda);
        package.or_else(|| go::Entry::parse(line).map(Self::Go))
    }

    fn identity(&self) -> String {
        match self {
            Self::Conda(it) => it.identity(),
            Self::Go(it) => it.identity(),
        }
    }
}

pub(super) fn install(
    entries: &[Entry],
    host: &Host,
    workspace: &Workspace<'_>,
    target: &Path,
) -> Result<(), Error> {
    let (mut packages, mut sources) = (Vec::new(), Vec::new());
    for entry in entries {
        match entry {
            Entry::Conda(it) => packages.push(it.clone()),
            Entry::Go(it) => sources.push(it),
        }
    }
    if !packages.is_empty() {
        conda::install(&packages, host, workspace, target)?;
    }
    go::install(&sources, workspace, target)
}

pub(super) fn resolve(
    specs: &[String],
    host: &Host,
    workspace: &Workspace<'_>,
) -> Result<Vec<String>, Error> {
    let programs = Vec::from_iter(
        specs
            .iter()
            .filter_map(|it| it.strip_prefix(go::SPEC_PREFIX)),
    );
    if programs.is_empty() {
        return conda::resolve(specs, host, workspace);
    }
    let mut packages = specs.to_vec();
    packages.retain(|it| !it.starts_with(go::SPEC_PREFIX));
    if !packages.iter().any(|it| it.starts_with("go-nocgo")) {
        packages.push("go-nocgo".to_owned());
    }
    let mut lines = conda::resolve(&packages, host, workspace)?;
    // The pinned compiler selects the modules.
    let environment = workspace.path("_environment");
    let pinned = Vec::from_iter(lines.iter().filter_map(|it| conda::Package::parse(it)));
    conda::install(&pinned, host, workspace, &environment)?;
    lines.extend(go::resolve(&programs, workspace, &environment)?);
    Ok(lines)
}
