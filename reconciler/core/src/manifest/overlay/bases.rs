//! Finds, parses and caches the base files of overlays.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::source::Fault;

use super::contribution::{Contribution, Contributions, Layout};
use super::declaration::Overlay;
use super::layers::Layers;
use crate::manifest::diagnostics::error::SpanError;
use crate::manifest::diagnostics::foreign_files;
use crate::manifest::loading::commit::{Checker, ManifestFile, UnreadableFile};
use crate::manifest::loading::file_cache::FileCache;
use crate::manifest::yaml::lines::Lines;
use crate::manifest::yaml::parse;
use crate::manifest::yaml::tree::{Node, truncate};

/// Maximum number of base paths across all overlays of a commit.
const MAX_PATHS: usize = 1024;
const MAX_WARNINGS: usize = 100;

/// Access to all files of a commit, including those outside its manifest directory.
pub trait ManifestTree {
    /// Whether a path has manifests, and they are exactly those known to the file cache.
    /// [`Self::find`] is not called for such a path.
    fn is_listed(&self, path: &str) -> bool;

    /// Lists the manifests at a path from the repository root: one file, or all files below a
    /// directory.
    ///
    /// # Errors
    /// The path does not exist or cannot be read.
    fn find(&mut self, path: &str) -> Result<ManifestListing, UnreadableFile>;

    /// Reads a file that is listed or was found.
    ///
    /// # Errors
    /// The file cannot be read.
    fn read(&mut self, file: &ManifestFile) -> Result<Vec<u8>, UnreadableFile>;
}

/// The manifests found at a path.
#[derive(Debug, Clone, Default)]
pub struct ManifestListing {
    /// The manifests, sorted by path.
    pub files: Vec<ManifestFile>,
    /// Errors for entries that could be manifests but cannot be read as such.
    pub faults: Vec<Fault>,
}

/// A base file that is parsed but not yet validated.
#[derive(Debug, Clone)]
pub(super) enum Base {
    Documents(Arc<str>, Arc<[Node]>),
    Overlay(Arc<Overlay>),
    Invalid(Vec<Fault>),
}

/// The files that one item of `bases` refers to, excluding cached ones.
pub(super) struct ResolvedBase {
    pub(super) listing: Arc<ManifestListing>,
    /// The file, if the item is not a directory.
    pub(super) file: Option<ManifestFile>,
}

/// Reads bases for one load.
pub(super) struct Bases<'a> {
    pub(super) tree: &'a mut dyn ManifestTree,
    pub(super) checker: Checker<'a>,
    pub(super) file_cache: &'a FileCache,
    /// The contributions from the previous load.
    pub(super) before: Contributions,
    pub(super) contributions: Contributions,
    pub(super) found: BTreeMap<String, Result<Arc<ManifestListing>, UnreadableFile>>,
    pub(super) warnings: Vec<Fault>,
}

impl Bases<'_> {
    /// Records warnings about an overlay, up to a limit for the whole load.
    pub(super) fn warn(&mut self, overlay: &Overlay, errors: impl IntoIterator<Item = SpanError>) {
        let remaining = MAX_WARNINGS.saturating_sub(self.warnings.len());
        let errors = errors.into_iter().take(remaining);
        self.warnings
            .extend(errors.map(|span_error| overlay.to_diagnostic(span_error)));
    }

    /// Resolves one item of an overlay's `bases`.
    pub(super) fn find(
        &mut self,
        overlay: &Overlay,
        item: &Node,
    ) -> Result<ResolvedBase, Box<Fault>> {
        const FROM: &str = "use a manifest or directory of the same commit, relative to this file";
        let written = item.as_text().unwrap_or_default();
        let invalid = |why: &str, hint: &str| {
            let message = format!("the base {} {why}", truncate(written));
            Box::new(overlay.to_diagnostic(SpanError::at_value(
                Code::BadOverlay,
                item,
                message,
                hint,
            )))
        };
        let Some(path) = resolve_relative(&overlay.path, written) else {
            return Err(invalid("is not a path within the repository", FROM));
        };
        if self.found.len() >= MAX_PATHS && !self.found.contains_key(&path) {
            let why = format!("exceeds the limit of {MAX_PATHS} bases across all overlays");
            return Err(invalid(&why, "list directories instead of files"));
        }
        let is_listed = self.tree.is_listed(&path);
        let found = self.found.entry(path.clone()).or_insert_with(|| {
            if !is_listed {
                return self.tree.find(&path).map(Arc::new);
            }
            let files = self
                .file_cache
                .working_set()
                .filter(|it| is_within(&it.path, &path));
            Ok(Arc::new(ManifestListing {
                files: files.cloned().collect(),
                faults: Vec::new(),
            }))
        });
        match found {
            Err(error) => Err(invalid(&format!("cannot be read: {error}"), FROM)),
            Ok(listing) if !is_listed && listing.files.is_empty() && listing.faults.is_empty() => {
                Err(invalid("has no manifests", FROM))
            }
            Ok(listing) => Ok(ResolvedBase {
                file: listing.files.first().filter(|it| *it.path == path).cloned(),
                listing: Arc::clone(listing),
            }),
        }
    }

    /// The layout of these overlays, from the bases found so far. Returns `None` if a listed file
    /// was also reached outside the listing, because changes to that route would go undetected.
    pub(super) fn layout(&self, layers: Vec<Arc<Layers>>) -> Option<Layout> {
        let mut base_paths = BTreeSet::new();
        for (path, found) in &self.found {
            if self.tree.is_listed(path) {
                base_paths.insert(path.clone());
            } else if let Ok(listing) = found
                && listing.files.iter().any(|file| self.file_cache.has(file))
            {
                return None;
            }
        }
        Some(Layout { layers, base_paths })
    }

    pub(super) fn contribution(&mut self, file: &ManifestFile) -> &mut Contribution {
        self.contributions.entry(file.clone()).or_default()
    }

    pub(super) fn read(&mut self, file: &ManifestFile) -> Base {
        let among =
            |contributions: &Contributions| contributions.get(file).and_then(|it| it.base.clone());
        let known = among(&self.contributions).or_else(|| among(&self.before));
        let base = match known {
            Some(base) => base,
            None => match self.tree.read(file) {
                Ok(bytes) => self.parse(file, &bytes),
                // Not cached, because the next read may succeed.
                Err(error) => return Base::Invalid(self.checker.check(file, Err(error)).faults),
            },
        };
        self.contribution(file).base = Some(base.clone());
        base
    }

    /// The overlay that a file holds, if any. A listed file is not read again.
    pub(super) fn overlay_in(&mut self, file: &ManifestFile) -> Option<Arc<Overlay>> {
        if let Some(outcome) = self.file_cache.cache.outcomes.get(file) {
            return outcome.overlay.clone();
        }
        match self.read(file) {
            Base::Overlay(overlay) => Some(overlay),
            Base::Documents(..) | Base::Invalid(_) => None,
        }
    }

    /// The overlays with `deploy` in a directory.
    pub(super) fn deployed_in(&mut self, listing: &ManifestListing) -> Vec<Arc<Overlay>> {
        let overlays = listing
            .files
            .iter()
            .filter_map(|file| self.overlay_in(file));
        overlays.filter(|it| it.deploys).collect()
    }

    fn parse(&self, file: &ManifestFile, bytes: &[u8]) -> Base {
        let text = parse::decode(bytes).ok();
        if let Some(text) = text
            .as_deref()
            .filter(|text| foreign_files::lfs_pointer_error(text).is_none())
        {
            let read = parse::read(text);
            if !Overlay::is_intended(text, &read, self.checker.kinds) {
                if read.errors.is_empty() {
                    return Base::Documents(text.into(), read.documents.into());
                }
                let lines = Lines::new(text);
                let errors = read.errors.into_iter();
                return Base::Invalid(errors.map(|it| it.in_file(&file.path, &lines)).collect());
            }
        }
        let outcome = self.checker.check(file, Ok(bytes));
        let overlay = outcome.overlay.map(Base::Overlay);
        overlay.unwrap_or(Base::Invalid(outcome.faults))
    }
}

/// Whether `path` is `ancestor` or lies below it.
pub fn is_within(path: &str, ancestor: &str) -> bool {
    let rest = path.strip_prefix(ancestor);
    ancestor.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Resolves a path relative to a file's directory, including `.` and `..`.
pub(super) fn resolve_relative(file: &str, written: &str) -> Option<String> {
    if written.is_empty() || written.starts_with('/') || written.contains(['\\', '\0']) {
        return None;
    }
    let mut parts: Vec<&str> = file.split('/').collect();
    parts.pop();
    for part in written.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()?),
            ".git" => return None,
            part => parts.push(part),
        }
    }
    Some(parts.join("/"))
}
