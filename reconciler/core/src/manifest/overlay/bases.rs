//! The files that overlays name: found, read, and remembered for as long as commits have them.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::source::Fault;

use super::declaration::Overlay;
use crate::manifest::flaw::Flaw;
use crate::manifest::foreign;
use crate::manifest::lines::Lines;
use crate::manifest::load::{Checker, ManifestFile, Unreadable};
use crate::manifest::tree::{Node, cut};
use crate::manifest::yaml;

/// Most files and folders that the overlays of one commit name.
const MAX_PATHS: usize = 1024;

/// All files of a commit, also those outside the folder of its manifests.
pub trait Tree {
    /// The manifests at a path from the repository's root: that file, or all below that folder.
    ///
    /// # Errors
    /// There is no such thing, or it cannot be read.
    fn find(&mut self, path: &str) -> Result<Folder, Unreadable>;

    /// The bytes of a file that is listed or was found.
    ///
    /// # Errors
    /// It has none to offer.
    fn read(&mut self, file: &ManifestFile) -> Result<Vec<u8>, Unreadable>;
}

/// What stands at a path.
#[derive(Debug, Clone, Default)]
pub struct Folder {
    /// The manifests, in the order of their paths.
    pub files: Vec<ManifestFile>,
    /// What stands where a manifest could stand, and cannot be read as one.
    pub faults: Vec<Fault>,
}

/// A file that is read, and not checked yet.
#[derive(Debug, Clone)]
pub(super) enum Base {
    Documents(Arc<str>, Arc<[Node]>),
    Overlay(Arc<Overlay>),
    Bad(Vec<Fault>),
}

/// What one item of `bases` names.
pub(super) struct Named {
    pub(super) folder: Arc<Folder>,
    /// The file, where it names one and no folder.
    pub(super) file: Option<ManifestFile>,
}

/// Reads bases for one load.
pub(super) struct Bases<'a> {
    pub(super) tree: &'a mut dyn Tree,
    pub(super) checker: Checker<'a>,
    /// What the load before has read.
    pub(super) before: BTreeMap<ManifestFile, Base>,
    pub(super) read: BTreeMap<ManifestFile, Base>,
    pub(super) found: BTreeMap<String, Result<Arc<Folder>, Unreadable>>,
}

impl Bases<'_> {
    /// Finds what an overlay names in one item of its bases.
    pub(super) fn find(&mut self, overlay: &Overlay, item: &Node) -> Result<Named, Box<Fault>> {
        const FROM: &str =
            "name a manifest or a folder of the same commit, from this file's folder";
        let written = item.as_text().unwrap_or_default();
        let wrong = |why: &str, hint: &str| {
            let message = format!("the base {} {why}", cut(written));
            Box::new(overlay.tell(Flaw::at_value(Code::BadOverlay, item, message, hint)))
        };
        let Some(path) = beside(&overlay.path, written) else {
            return Err(wrong("is no path within the repository", FROM));
        };
        if self.found.len() >= MAX_PATHS && !self.found.contains_key(&path) {
            let why = format!("is one too many: all overlays together name at most {MAX_PATHS}");
            return Err(wrong(&why, "name folders in place of files"));
        }
        let found = self.found.entry(path.clone());
        match found.or_insert_with(|| self.tree.find(&path).map(Arc::new)) {
            Err(error) => Err(wrong(&format!("cannot be read: {error}"), FROM)),
            Ok(folder) if folder.files.is_empty() && folder.faults.is_empty() => {
                Err(wrong("has no manifests", FROM))
            }
            Ok(folder) => Ok(Named {
                file: folder.files.first().filter(|it| *it.path == path).cloned(),
                folder: Arc::clone(folder),
            }),
        }
    }

    pub(super) fn read(&mut self, file: &ManifestFile) -> Base {
        let known = self.read.get(file).cloned();
        let base = match known.or_else(|| self.before.remove(file)) {
            Some(base) => base,
            None => match self.tree.read(file) {
                Ok(bytes) => self.parse(file, &bytes),
                // Not remembered: it may be readable the next time.
                Err(error) => return Base::Bad(self.checker.check(file, Err(error)).faults),
            },
        };
        self.read.insert(file.clone(), base.clone());
        base
    }

    fn parse(&self, file: &ManifestFile, bytes: &[u8]) -> Base {
        let text = yaml::text_of(bytes).ok();
        if let Some(text) = text.filter(|text| foreign::of_text(text).is_none()) {
            let read = yaml::read(text);
            if !Overlay::is_meant(text, &read, self.checker.kinds) {
                if read.flaws.is_empty() {
                    return Base::Documents(text.into(), read.documents.into());
                }
                let lines = Lines::new(text);
                let flaws = read.flaws.into_iter();
                return Base::Bad(flaws.map(|it| it.in_file(&file.path, &lines)).collect());
            }
        }
        let outcome = self.checker.check(file, Ok(bytes));
        let overlay = outcome.overlay.map(Base::Overlay);
        overlay.unwrap_or(Base::Bad(outcome.faults))
    }
}

/// A path from the folder of a file, with its `.` and `..` worked off.
fn beside(file: &str, written: &str) -> Option<String> {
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
