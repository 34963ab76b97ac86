//! `kelson init`: creates a repository with an example Service or an imported application.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context as _, Result, bail};
use clap::Args;
use kelson_model::view::InitResult;
use kelson_reconciler_core::manifest::editor_schema;
use serde::Serialize;

use super::import::{Flags, Import, Report, render};
use super::local::open_checker;
use super::schema::pretty;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{eprint_line, print};

/// The arguments of `init`.
#[derive(Debug, Args)]
pub(crate) struct Init {
    /// Target directory, created if missing
    #[arg(value_name = "FOLDER", default_value = ".")]
    folder: PathBuf,
    /// Import and commit this Compose project, chart or other input of `kelson import`; repeatable
    #[arg(long, value_name = "PATH")]
    from: Vec<PathBuf>,
    #[command(flatten, next_help_heading = "With --from")]
    flags: Flags,
}

#[derive(Serialize)]
struct Imported<'a> {
    #[serde(flatten)]
    result: InitResult,
    import: &'a Report,
}

/// The first line of a manifest that tells an editor where its schema is.
const SCHEMA_MODELINE: &str = "# yaml-language-server: $schema=../.kelson/schema.json\n";

const WEB: &str = "\
# Commit a change to this file and watch it roll out.
apiVersion: kelson/v1
kind: Service
metadata: {name: web}
spec:
  instances: 2
  run:
    command: python3
    args: [-m, http.server, \"${PORT_HTTP}\", --bind, \"${HOST}\", --directory, site]
    files: [{path: site/index.html, source: site/index.html}]
  resources: {cpus: 0.1, memory: 64Mi}
  ports: [{name: http, servicePort: 80}]
  health: {http: {port: http, path: /}, interval: 2s}
  update: {minHealthyTime: 1s}
";

/// For hosts without python3: `tail` is always installed, and a running task counts as healthy.
const IDLE: &str = "\
# Commit a change to this file and watch it roll out. Replace the placeholder command with your own.
apiVersion: kelson/v1
kind: Service
metadata: {name: web}
spec:
  instances: 2
  run:
    command: tail
    args: [-f, /dev/null]
    env: {VERSION: \"1\"}
  resources: {cpus: 0.1, memory: 32Mi}
  update: {minHealthyTime: 1s}
";

const PAGE: &str =
    "<!doctype html>\n<title>web</title>\n<p>Hello. This page came from a commit.</p>\n";

const README: &str = "\
# Cluster configuration

The manifests in `kelson/` declare your workloads. Commit to this branch to deploy them.

    kelson dev             # in one terminal: run a local cluster that tracks this repository
    kelson status          # in another one
    kelson tasks
    kelson drift           # show changes made outside git
    kelson plan            # preview the changes in the working tree
    kelson validate        # check the manifests
";

pub(crate) fn run(arguments: &Init, context: &Context) -> Result<Exit> {
    if arguments.from.is_empty() && arguments.flags != Flags::default() {
        bail!(Failure::usage("the flags of an import need --from"));
    }
    let directory = &arguments.folder;
    std::fs::create_dir_all(directory)
        .with_context(|| format!("cannot create {}", directory.display()))?;
    if !arguments.from.is_empty() {
        return import(arguments, context);
    }
    let is_new = !git(directory, &["rev-parse", "--git-dir"])?
        .status
        .success();
    if is_new {
        init_repository(directory)?;
    }
    let top = git_checked(directory, &["rev-parse", "--show-toplevel"])?;
    let top = PathBuf::from(top.trim_end());
    let mut written = Vec::new();
    let mut left = Vec::new();
    for (path, content) in files()? {
        let is_written = write_new(&top, path, &content)?;
        if is_written { &mut written } else { &mut left }.push(path);
    }
    if is_new {
        commit(&top, &written, "A first service")?;
    }
    let owned = |paths: &[&str]| paths.iter().map(|&path| path.to_owned()).collect();
    let answer = InitResult {
        repository: top,
        created: is_new,
        written: owned(&written),
        left: owned(&left),
        committed: is_new,
    };
    print(context.format(), &answer, |_| {
        let mut text = String::new();
        for path in &written {
            text.push_str(&format!("wrote {path}\n"));
        }
        for path in &left {
            text.push_str(&format!("kept  {path}, which already exists\n"));
        }
        text
    })?;
    eprint_line(if is_new {
        "committed; run `kelson dev` to start a local cluster"
    } else {
        "review and commit the new files, then run `kelson dev`"
    });
    Ok(Exit::Success)
}

/// Imports into the repository that tracks the directory, or else into a new one.
fn import(arguments: &Init, context: &Context) -> Result<Exit> {
    let directory = arguments.folder.canonicalize()?;
    let is_new =
        !directory.join(".git").exists() && git(&directory, &["ls-files"])?.stdout.is_empty();
    let top = if is_new {
        init_repository(&directory)?;
        exclude_existing(&directory)?;
        directory
    } else {
        git_checked(&directory, &["rev-parse", "--show-toplevel"])?
            .trim_end()
            .into()
    };
    let manifests = [
        "grep",
        "-qE",
        "apiVersion.*kelson/v1",
        "--",
        "*.yaml",
        "*.yml",
    ];
    if !is_new && !top.join("kelson").is_dir() && git(&top, &manifests)?.status.success() {
        bail!(
            Failure::usage("a new kelson/ directory would hide the repository's manifests")
                .with_hint("add the application with `kelson import --vendor --out DIR`")
        );
    }
    let imported = Import::for_init(&arguments.from, &top, &arguments.flags).execute(true, context);
    if is_new && imported.as_ref().is_ok_and(|it| it.0.files.is_empty()) {
        std::fs::remove_dir_all(top.join(".git"))?;
    }
    let (report, layout) = imported?;
    if report.valid {
        let paths = report
            .files
            .iter()
            .chain(&report.kept)
            .chain(&report.removed);
        let mut paths = Vec::from_iter(paths.map(String::as_str));
        let is_tracked =
            |path| git(&top, &["ls-files", "--", path]).is_ok_and(|it| !it.stdout.is_empty());
        paths.retain(|&it| top.join(it).exists() || is_tracked(it));
        commit(&top, &paths, &format!("Import {}", layout.out.display()))?;
    }
    let result = InitResult {
        repository: top.clone(),
        created: is_new && !report.files.is_empty(),
        written: report.files.clone(),
        left: report.kept.clone(),
        committed: report.valid,
    };
    let answer = Imported {
        result,
        import: &report,
    };
    print(context.format(), &answer, |_| {
        render(&report, &layout, context.palette())
    })?;
    if !report.valid {
        return Ok(Exit::CheckFailed);
    }
    eprint_line(&format!(
        "committed; run `kelson dev` in {} to start it",
        top.display()
    ));
    Ok(Exit::Success)
}

/// Keeps a later `git add .` from committing the project's plain passwords and data.
fn exclude_existing(top: &Path) -> Result<()> {
    let mut patterns = String::new();
    for directory in ["", "secrets/"] {
        for entry in std::fs::read_dir(top.join(directory)).into_iter().flatten() {
            let name = format!("{directory}{}", entry?.file_name().display());
            if ![".git", "kelson", "secrets"].contains(&name.as_str()) {
                patterns += &format!("/{}\n", name.replace(['[', '*', '\\', '\n'], "?"));
            }
        }
    }
    if !patterns.is_empty() {
        std::fs::create_dir_all(top.join(".git/info"))?;
        std::fs::write(top.join(".git/info/exclude"), patterns)?;
        eprint_line("the project's own files may hold passwords, so .git/info/exclude lists them");
    }
    Ok(())
}

/// Initializes a git repository in a directory.
pub(crate) fn init_repository(directory: &Path) -> Result<()> {
    git_checked(directory, &["init", "-q", "-b", "main"]).map(drop)
}

fn files() -> Result<Vec<(&'static str, String)>> {
    let kinds = open_checker()?.kinds();
    let schema = pretty(&editor_schema(&kinds))?;
    let has_python = std::env::var_os("PATH").is_some_and(|path| {
        std::env::split_paths(&path).any(|directory| directory.join("python3").is_file())
    });
    let web = if has_python { WEB } else { IDLE };
    let mut files = vec![
        ("kelson/web.yaml", format!("{SCHEMA_MODELINE}{web}")),
        (".kelson/schema.json", schema),
        ("README.md", README.to_owned()),
    ];
    if has_python {
        files.push(("site/index.html", PAGE.to_owned()));
    }
    Ok(files)
}

/// Writes a file unless it exists, and returns whether it did.
fn write_new(top: &Path, path: &str, content: &str) -> Result<bool> {
    let path = top.join(path);
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)
            .with_context(|| format!("cannot create {}", directory.display()))?;
    }
    let file = std::fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .open(&path);
    let mut file = match file {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => return Ok(false),
        Err(error) => {
            return Err(error).with_context(|| format!("cannot write {}", path.display()));
        }
    };
    std::io::Write::write_all(&mut file, content.as_bytes())
        .with_context(|| format!("cannot write {}", path.display()))?;
    Ok(true)
}

/// Commits these files, even if the project ignores them, and nothing else that is staged.
fn commit(top: &Path, paths: &[&str], message: &str) -> Result<()> {
    let with_paths = |command: &[&str]| {
        git_checked(
            top,
            &[&["--literal-pathspecs"], command, &["--"], paths].concat(),
        )
    };
    with_paths(&["add", "--force"])?;
    if with_paths(&["diff", "--cached", "--name-only"])?.is_empty() {
        return Ok(());
    }
    let mut command = Vec::new();
    // The first commit must work even without a configured git identity.
    let has_name = git(top, &["config", "user.email"])?.status.success();
    if !has_name {
        command.extend([
            "-c",
            "user.name=kelson init",
            "-c",
            "user.email=kelson@localhost",
        ]);
    }
    command.extend(["commit", "-q", "-m", message]);
    with_paths(&command).map(drop)
}

fn git(directory: &Path, arguments: &[&str]) -> Result<Output> {
    Command::new("git")
        .arg("-C")
        .arg(directory)
        .args(arguments)
        .envs(kelson_reconciler::source::READABLE_FORMATS)
        .output()
        .map_err(|error| {
            Failure::usage(format!("cannot run git: {error}"))
                .with_hint("install git, or create the repository manually")
                .into()
        })
}

fn git_checked(directory: &Path, arguments: &[&str]) -> Result<String> {
    let output = git(directory, arguments)?;
    if !output.status.success() {
        bail!(
            "git {}: {}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
