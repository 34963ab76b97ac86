//! Where an import writes, and how its files are checked first.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use kelson_importer::OutputFile;
use kelson_model::secret::MAX_FILE;
use kelson_reconciler::source::WorkTree;
use serde_json::Value;

use super::declared::documents;
use super::report::Report;
use crate::commands::manifests::local::open_checker;
use crate::exit::Failure;
use crate::files;

/// Ends the name of a manifest that is not deployed.
pub(super) const PENDING: &str = ".pending";

/// Where the output goes. All but `top` are relative to `top`.
pub(crate) struct Layout {
    /// The repository root, or the output directory outside a repository.
    pub(crate) top: PathBuf,
    pub(crate) out: PathBuf,
    pub(crate) secrets: PathBuf,
}

impl Layout {
    pub(crate) fn for_output(out: &Path) -> Result<Self> {
        let absolute = std::path::absolute(out)?;
        let existing = absolute
            .ancestors()
            .find(|it| it.exists())
            .unwrap_or(&absolute);
        let new = absolute.strip_prefix(existing)?;
        if !existing.is_dir() || new.iter().any(|it| it == "..") {
            bail!(Failure::usage(format!(
                "cannot create the directory {}",
                out.display()
            )));
        }
        let out: PathBuf = existing.canonicalize()?.join(new).components().collect();
        let top = out
            .ancestors()
            .find(|it| it.join(".git").exists())
            .unwrap_or(&out)
            .to_owned();
        let out = out.strip_prefix(&top)?.to_owned();
        let mut candidates = out.ancestors().map(|it| it.join("secrets"));
        let secrets = candidates
            .find(|it| top.join(it).is_dir())
            .unwrap_or_else(|| "secrets".into());
        Ok(Self { top, out, secrets })
    }

    /// The directory whose manifests are deployed together with the output.
    pub(super) fn manifests(&self) -> &Path {
        if self.out.starts_with("kelson") {
            Path::new("kelson")
        } else if self.top.join("kelson").is_dir() {
            &self.out
        } else {
            Path::new("")
        }
    }

    pub(crate) fn recipients(&self, namespace: &str) -> Result<Vec<String>> {
        let directory = self.top.join(&self.secrets);
        let mut lists = Path::new(namespace)
            .ancestors()
            .map(|it| directory.join(it).join("recipients"));
        let Some(list) = lists.find(|it| it.exists()) else {
            return Ok(Vec::new());
        };
        let text = files::read_text(&list, MAX_FILE as u64)?;
        let keys = text
            .lines()
            .map(str::trim)
            .filter(|it| !it.is_empty() && !it.starts_with('#'));
        Ok(keys.map(str::to_owned).collect())
    }
}

/// The changes to the repository, with paths relative to its root.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) writes: Vec<OutputFile>,
    /// Existing secrets that the manifests refer to.
    pub(super) kept: Vec<String>,
    pub(super) removals: Vec<String>,
    /// Files of an earlier import that nobody has edited.
    pub(super) replaceable: Vec<String>,
    /// Whether a manifest exists already, so that existing secrets are this application's.
    pub(super) is_repeated: bool,
}

pub(super) fn text_file(path: &Path, text: String) -> OutputFile {
    OutputFile {
        path: path.display().to_string(),
        bytes: text.into_bytes(),
        is_executable: false,
    }
}

fn write_file(path: &Path, file: &OutputFile) -> Result<()> {
    let mode = Permissions::from_mode(if file.is_executable { 0o755 } else { 0o644 });
    fs::create_dir_all(path.parent().unwrap_or(path))
        .and_then(|()| fs::write(path, &file.bytes))
        .and_then(|()| fs::set_permissions(path, mode))
        .with_context(|| format!("cannot write {}", path.display()))
}

impl Changes {
    pub(super) fn touches(&self, file: &str) -> bool {
        self.writes
            .iter()
            .map(|it| &it.path)
            .chain(&self.removals)
            .any(|it| it == file)
    }

    /// The new manifests in `directory` that are not pending, with their files.
    pub(super) fn manifests(&self, directory: &Path) -> impl Iterator<Item = (&str, Value)> {
        let files = self.writes.iter().filter(move |it| {
            let name = Path::new(&it.path).strip_prefix(directory);
            it.path.ends_with(".yaml") && name.is_ok_and(|it| !it.starts_with("files"))
        });
        files.flat_map(|file| {
            documents(&file.bytes)
                .into_iter()
                .flatten()
                .map(|it| (file.path.as_str(), it))
        })
    }

    pub(super) fn refuse_conflicts(
        &self,
        top: &Path,
        inputs: &[PathBuf],
        force: bool,
    ) -> Result<()> {
        let writes = self.writes.iter().map(|it| (&it.path, Some(&it.bytes)));
        for (name, bytes) in writes.chain(self.removals.iter().map(|it| (it, None))) {
            let path = top.join(name);
            if inputs.contains(&path) {
                bail!(
                    Failure::usage(format!(
                        "{} is an input file; nothing was written",
                        path.display()
                    ))
                    .with_hint("choose another --out")
                );
            }
            if let Some(link) = path.ancestors().find(|it| it.is_symlink()) {
                bail!(Failure::usage(format!(
                    "{} is a symbolic link",
                    link.display()
                )));
            }
            let is_same = |bytes: &Vec<u8>| {
                files::read_bounded(&path, bytes.len() as u64).is_ok_and(|it| it == *bytes)
            };
            let may_change = force || !path.exists() || self.replaceable.contains(name);
            if path.is_dir() || !(may_change || bytes.is_none_or(is_same)) {
                bail!(exists_already(&path));
            }
        }
        Ok(())
    }

    pub(super) fn write(&self, top: &Path) -> Result<()> {
        for name in &self.removals {
            fs::remove_file(top.join(name)).with_context(|| format!("cannot delete {name}"))?;
        }
        self.writes
            .iter()
            .try_for_each(|it| write_file(&top.join(&it.path), it))
    }

    /// Validates a copy of `directory` with the files in `assumed`, so that invalid manifests never
    /// reach the repository.
    pub(super) fn validate(
        &self,
        top: &Path,
        directory: &Path,
        assumed: &[OutputFile],
        report: &mut Report,
    ) -> Result<()> {
        let copy = tempfile::tempdir()?;
        for file in self.writes.iter().chain(assumed) {
            let deployed = file
                .path
                .strip_suffix(PENDING)
                .filter(|it| it.ends_with(".yaml"));
            write_file(&copy.path().join(deployed.unwrap_or(&file.path)), file)?;
        }
        for kept in &self.kept {
            let path = copy.path().join(kept);
            fs::create_dir_all(path.parent().unwrap_or(copy.path()))?;
            fs::copy(top.join(kept), path)?;
        }
        validate(copy.path(), directory, report)
    }
}

pub(super) fn validate(top: &Path, directory: &Path, report: &mut Report) -> Result<()> {
    let directory = directory.to_str().filter(|it| !it.is_empty());
    let (found, _) = open_checker()?.check_all(&WorkTree::open(top, directory)?)?;
    (report.valid, report.errors, report.warnings) = (found.valid, found.errors, found.warnings);
    Ok(())
}

pub(super) fn exists_already(path: &Path) -> Failure {
    Failure::usage(format!(
        "{} already exists; nothing was written",
        path.display()
    ))
    .with_hint("choose another --out or namespace, or pass --force to overwrite files")
}
