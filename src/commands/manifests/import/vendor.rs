//! A vendored import: a base that each import replaces, below an overlay that the user owns.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use anyhow::{Result, bail};
use kelson_importer::MAX_FILE_BYTES;
use kelson_model::id::Digest;
use kelson_reconciler_core::manifest::decode_text;
use serde::{Deserialize, Serialize};

use super::Input;
use super::changes::{Changes, Layout, PENDING, text_file};
use crate::exit::Failure;
use crate::files;

pub(super) const BASE: &str = "base";
pub(super) const OVERLAY: &str = "overlay.yaml";
const LOCK: &str = "import.lock";

/// What the last import read and wrote. Local paths start with a dot, and are relative to the file.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Lock {
    pub(super) input: Input,
    /// The files of the base, to tell an edit from an upstream change.
    files: BTreeMap<PathBuf, Digest>,
}

/// The way from one canonical path to another.
fn relative(from: &Path, to: &Path) -> PathBuf {
    let shared = from.iter().zip(to).take_while(|it| it.0 == it.1).count();
    let mut path = PathBuf::from_iter(from.iter().skip(shared).map(|_| ".."));
    if path.as_os_str().is_empty() {
        path.push(".");
    }
    path.extend(to.iter().skip(shared));
    path
}

/// Makes a path absolute. A link to a file stays: the project is the directory of the link.
fn locate(path: &Path) -> Option<PathBuf> {
    if !path.is_file() {
        return path.canonicalize().ok();
    }
    let parent = std::path::absolute(path)
        .ok()?
        .parent()?
        .canonicalize()
        .ok()?;
    Some(parent.join(path.file_name()?))
}

impl Lock {
    /// The subdirectory that these paths were imported to, perhaps under an earlier name.
    pub(super) fn find(directory: &Path, paths: &[PathBuf]) -> Option<PathBuf> {
        let wanted = locate(paths.first()?)?;
        let source = |out: &Path| {
            let lock = Self::read(&Layout::for_output(out).ok()?).ok()??;
            locate(lock.input.paths.first()?)
        };
        let mut all = directory.read_dir().ok()?.flatten().map(|it| it.path());
        all.find(|it| source(it).as_ref() == Some(&wanted))
    }

    pub(super) fn read(layout: &Layout) -> Result<Option<Self>> {
        let out = layout.top.join(&layout.out);
        let file = out.join(LOCK);
        if !file.exists() {
            return Ok(None);
        }
        let damaged = |why: String| {
            Failure::usage(format!("cannot read {}: {why}", file.display()))
                .with_hint("restore it from git, or delete it and import with --vendor --force")
        };
        let bytes = files::read_bounded(&file, MAX_FILE_BYTES)?;
        let text = decode_text(&bytes).map_err(|it| damaged(it.to_string()))?;
        let mut lock: Self = serde_json::from_str(&text).map_err(|it| damaged(it.to_string()))?;
        if !lock
            .files
            .keys()
            .flat_map(|it| it.components())
            .all(|it| matches!(it, Component::Normal(_)))
        {
            bail!(damaged("it lists a file outside the base".to_owned()));
        }
        let here = std::env::current_dir()?;
        for path in lock
            .input
            .files()
            .filter(|it| it.starts_with(".") || it.starts_with(".."))
        {
            let joined = out.join(&*path);
            *path = locate(&joined).map_or(joined, |it| relative(&here, &it));
        }
        Ok(Some(lock))
    }

    /// Lets `changes` replace the base, and adds the files around it.
    pub(super) fn update(
        &self,
        mut input: Input,
        layout: &Layout,
        force: bool,
        changes: &mut Changes,
    ) -> Result<()> {
        let (out, base) = (layout.top.join(&layout.out), layout.out.join(BASE));
        let mut written = BTreeMap::new();
        for file in &changes.writes {
            let name = Path::new(&file.path).strip_prefix(&base).ok();
            written.extend(name.map(|it| (it.to_owned(), Digest::of(&file.bytes))));
        }
        // A deployed manifest stays, with its files and Volumes, while its new version is pending.
        let is_held = |name: &&PathBuf| {
            written.contains_key(Path::new(&format!("{}{PENDING}", name.display())))
        };
        let held = Vec::from_iter(self.files.keys().filter(is_held));
        for (name, digest) in &self.files {
            let path = base.join(name).display().to_string();
            if !layout.top.join(&path).exists() {
                continue;
            }
            let found = Digest::of(&files::read_bounded(
                &layout.top.join(&path),
                MAX_FILE_BYTES,
            )?);
            if found != *digest && Some(&found) != written.get(name) && !force {
                bail!(
                    Failure::usage(format!("{path} was edited; nothing was written")).with_hint(
                        format!("move the change to a patch in {OVERLAY}, and pass --force")
                    )
                );
            }
            let is_support = name.starts_with("files") || path.ends_with(".volume.yaml");
            if written.contains_key(name) {
                changes.replaceable.push(path);
            } else if held.contains(&name) || (!held.is_empty() && is_support) {
                written.insert(name.clone(), digest.clone());
            } else if !changes.removals.contains(&path) {
                changes.removals.push(path);
            }
        }
        for path in input.files() {
            *path = locate(path).map_or_else(|| path.clone(), |it| relative(&out, &it));
        }
        // An overlay is invalid while all of its manifests are pending.
        let is_manifest =
            |it: &PathBuf| !it.starts_with("files") && it.extension() == Some("yaml".as_ref());
        let ignored = format!("# Only the overlay deploys the base.\n/{BASE}\n");
        for (name, text) in [(OVERLAY, overlay(layout)), (".kelsonignore", ignored)] {
            let file = text_file(&layout.out.join(name), text);
            if out.join(name).exists() {
                changes.kept.push(file.path);
            } else if written.keys().any(is_manifest) {
                changes.writes.push(file);
            }
        }
        let lock = serde_json::to_string_pretty(&Self {
            input,
            files: written,
        })? + "\n";
        let lock = text_file(&layout.out.join(LOCK), lock);
        changes.replaceable.push(lock.path.clone());
        changes.writes.push(lock);
        Ok(())
    }
}

fn overlay(layout: &Layout) -> String {
    let name = super::name_for(&layout.top.join(&layout.out));
    format!(
        "\
# Make your changes here: `kelson import --out THIS_DIRECTORY` replaces {BASE}/.
apiVersion: kelson/v1
kind: Overlay
metadata: {{name: {name}}}
spec:
  deploy: true
  bases: [{BASE}]
  # patches:
  #   - target: {{kind: Service, name: web}}
  #     merge: {{spec: {{instances: 2}}}}
"
    )
}
