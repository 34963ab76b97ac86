//! Go programs in a conda environment, compiled from pinned modules by that environment's compiler.
//!
//! *Guarantees*: the compiler checks each module against the lockfile and uses no other. cgo is
//! off, so no code of a module runs during the build.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::{fmt, fs};

use crate::Error;
use crate::lockfile::{Line, exactly, field};
use crate::workspace::Workspace;

/// Marks a Go program among the arguments of `kelson package lock conda`.
pub(super) const SPEC_PREFIX: &str = "go:";
const PATH_PUNCTUATION: &str = "_.-~/";
const VERSION_PUNCTUATION: &str = ".-+";
const MODULE_LINE: &str =
    "{{with .Module}}go-module {{.Path}}@{{.Version}} {{.Sum}} {{.GoModSum}}{{end}}";

#[derive(Debug, Clone)]
pub(crate) enum Entry {
    /// A main package, which becomes `bin/NAME`.
    Program {
        name: String,
        package: String,
        /// Build tags, separated by commas.
        tags: Option<String>,
    },
    /// A module with the hashes of its content and of its `go.mod`.
    Module {
        path: String,
        version: String,
        sum: String,
        mod_sum: String,
    },
}

impl fmt::Display for Entry {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Program {
                name,
                package,
                tags,
            } => {
                write!(out, "go-program {name}={package}")?;
                tags.iter().try_for_each(|it| write!(out, ",{it}"))
            }
            Self::Module {
                path,
                version,
                sum,
                mod_sum,
            } => {
                write!(out, "go-module {path}@{version} {sum} {mod_sum}")
            }
        }
    }
}

impl Line for Entry {
    const SYNTAX: &str = "go-program NAME=PACKAGE[,TAG…] or go-module PATH@VERSION h1:SUM h1:SUM";

    fn parse(line: &str) -> Option<Self> {
        match Vec::from_iter(line.split_whitespace()).as_slice() {
            ["go-program", program] => {
                let (program, tags) = split_tags(program);
                let [name, package] = exactly(program.split('='))?;
                Some(Self::Program {
                    name: field(name, "_.-")?,
                    package: field(package, PATH_PUNCTUATION)?,
                    tags: match tags {
                        Some(tags) => Some(field(tags, "_.,")?),
                        None => None,
                    },
                })
            }
            ["go-module", module, sum, mod_sum] => {
                let [path, version] = exactly(module.split('@'))?;
                Some(Self::Module {
                    path: field(path, PATH_PUNCTUATION)?,
                    version: field(version, VERSION_PUNCTUATION)?,
                    sum: hash(sum)?,
                    mod_sum: hash(mod_sum)?,
                })
            }
            _ => None,
        }
    }

    fn identity(&self) -> String {
        match self {
            Self::Program { name, .. } => format!("go-program {name}"),
            Self::Module { path, .. } => format!("go-module {path}"),
        }
    }
}

fn split_tags(text: &str) -> (&str, Option<&str>) {
    text.split_once(',')
        .map_or((text, None), |(rest, tags)| (rest, Some(tags)))
}

fn tags_flag(tags: Option<&str>) -> String {
    format!("-tags={}", tags.unwrap_or_default())
}

/// Accepts a SHA-256 as `go.sum` writes it.
fn hash(text: &str) -> Option<String> {
    let digits = text.strip_prefix("h1:")?.strip_suffix('=')?;
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/".contains(c);
    (digits.len() == 43 && digits.chars().all(is_base64)).then(|| text.to_owned())
}

/// Runs the compiler of an environment, with the node's module proxy and no shared state.
fn go(workspace: &Workspace<'_>, environment: &Path, arguments: &[&str]) -> Result<String, Error> {
    let compiler = environment.join("bin/go");
    if !compiler.is_file() {
        let message = "Go programs need a compiler: add the package go-nocgo, 1.23 or later";
        return Err(Error::Invalid(message.to_owned()));
    }
    let mut command = Command::new(compiler);
    command.args(arguments).env_remove("GOROOT");
    command.env("GOMODCACHE", workspace.path("_go/modules"));
    command.env("GOCACHE", workspace.path("_go/cache"));
    command.env("GOPATH", workspace.path("_go/path"));
    workspace.run(command.envs([
        ("CGO_ENABLED", "0"),
        ("GOFLAGS", "-modcacherw -buildvcs=false"),
        ("GOTOOLCHAIN", "local"),
        ("GOWORK", "off"),
    ]))
}

pub(super) fn install(
    entries: &[&Entry],
    workspace: &Workspace<'_>,
    environment: &Path,
) -> Result<(), Error> {
    if entries.is_empty() {
        return Ok(());
    }
    go(workspace, environment, &["mod", "init", "programs"])?;
    let mut module = fs::read_to_string(workspace.path("go.mod"))?;
    let (mut sums, mut programs) = (String::new(), Vec::new());
    for entry in entries {
        match entry {
            Entry::Program {
                name,
                package,
                tags,
            } => programs.push((name, package, tags_flag(tags.as_deref()))),
            Entry::Module {
                path,
                version,
                sum,
                mod_sum,
            } => {
                module.push_str(&format!("require {path} {version}\n"));
                sums.push_str(&format!(
                    "{path} {version} {sum}\n{path} {version}/go.mod {mod_sum}\n"
                ));
            }
        }
    }
    fs::write(workspace.path("go.mod"), module)?;
    fs::write(workspace.path("go.sum"), sums)?;
    for (name, package, tags) in programs {
        workspace.announce(format!("compiling {name}, which can take minutes"));
        let output = format!("-o={}", environment.join("bin").join(name).display());
        let build = [
            "build",
            "-mod=readonly",
            "-buildmode=exe",
            "-trimpath",
            "-ldflags=-s",
            &tags,
            &output,
            package,
        ];
        go(workspace, environment, &build)?;
    }
    Ok(())
}

/// The lines for specifications of the form `NAME=PACKAGE@VERSION[,TAG…]`.
pub(super) fn resolve(
    specs: &[&str],
    workspace: &Workspace<'_>,
    environment: &Path,
) -> Result<Vec<String>, Error> {
    let (mut get, mut packages, mut lines) = (vec!["get"], Vec::new(), Vec::new());
    for spec in specs {
        let expected = "go:NAME=PACKAGE@VERSION[,TAG…]";
        let invalid = || Error::Invalid(format!("{spec:?}: expected {expected}"));
        let (program, tags) = split_tags(spec);
        let (name, versioned) = program.split_once('=').ok_or_else(invalid)?;
        let (package, _) = versioned.split_once('@').ok_or_else(invalid)?;
        let suffix = tags.map_or_else(String::new, |it| format!(",{it}"));
        let program = Entry::parse(&format!("go-program {name}={package}{suffix}"));
        lines.push(program.ok_or_else(invalid)?.to_string());
        get.push(versioned);
        packages.push((package, tags_flag(tags)));
    }
    go(workspace, environment, &["mod", "init", "programs"])?;
    go(workspace, environment, &get)?;
    let mut modules = BTreeSet::new();
    for (package, tags) in packages {
        let list = ["list", "-deps", &tags, "-f", MODULE_LINE, package];
        modules.extend(go(workspace, environment, &list)?.lines().map(String::from));
    }
    lines.extend(modules);
    Ok(lines)
}
