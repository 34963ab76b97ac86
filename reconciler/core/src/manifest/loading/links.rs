//! Linked directories and other paths that are not loaded. An object that has moved to one is
//! probably still wanted, and must not be pruned silently.

use std::collections::BTreeSet;

use kelson_model::object::ObjectKey;

use crate::manifest::is_within;
use crate::manifest::yaml::parse::read;
use crate::observed::ObservedObject;

/// A link or file that is not loaded and may contain manifests.
#[derive(Debug, Clone)]
pub struct SkippedPath {
    /// From the repository root.
    pub path: String,
    /// Kinds and names. An overlay could set the namespaces.
    declared: BTreeSet<(String, String)>,
}

impl SkippedPath {
    /// Indexes the manifests that were found at a path.
    pub fn new(path: &str, manifests: impl IntoIterator<Item = String>) -> Self {
        let documents = manifests.into_iter().flat_map(|text| read(&text).documents);
        let declared = documents.filter_map(|document| {
            let text = |pointer: &str| Some(document.at(pointer)?.as_text()?.to_owned());
            text("/kind").zip(text("/metadata/name"))
        });
        Self {
            path: path.to_owned(),
            declared: declared.collect(),
        }
    }

    /// Whether an object is declared behind the link, or came from the directory that it replaces.
    pub(crate) fn hides(&self, live: &ObservedObject) -> bool {
        live.origin
            .as_ref()
            .is_some_and(|it| is_within(&it.file, &self.path))
            || self.declares(&live.key)
    }

    /// Whether an object of this kind and name is declared there.
    pub fn declares(&self, key: &ObjectKey) -> bool {
        self.declared
            .contains(&(key.kind.clone(), key.name.clone()))
    }
}
