//! Symbolic links to directories. They are not followed, but an object that has moved behind one
//! is still wanted by its author and must not be pruned.

use std::collections::BTreeSet;

use kelson_model::object::ObjectKey;

use crate::manifest::is_within;
use crate::manifest::yaml::parse::read;
use crate::observed::ObservedObject;

/// A link that may have manifests behind it.
#[derive(Debug, Clone)]
pub struct Link {
    pub(crate) path: String,
    /// Kinds and names. An overlay could set the namespaces.
    declared: BTreeSet<(String, String)>,
}

impl Link {
    /// The link at a path from the repository root, given the manifests behind it.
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

    /// Whether an object of this kind and name is declared behind the link.
    pub fn declares(&self, key: &ObjectKey) -> bool {
        self.declared
            .contains(&(key.kind.clone(), key.name.clone()))
    }
}
