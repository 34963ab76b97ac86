//! Finds moves between namespaces in invalid files, so that a typo does not delete the old object.

use kelson_model::object::ObjectKey;

use super::commit::LoadedCommit;
use crate::manifest::yaml::parse::read;

impl LoadedCommit {
    /// Records the objects that an invalid file names with `movedFrom.namespace`.
    pub fn find_invalid_moves(&mut self, text: &str) {
        if !text.contains("movedFrom") {
            return;
        }
        let formers = read(text).documents.into_iter().filter_map(|document| {
            let field = |pointer: &str| Some(document.at(pointer)?.as_text()?.to_owned());
            let namespace = field("/metadata/lifecycle/movedFrom/namespace")?;
            let name = field("/metadata/lifecycle/movedFrom/name");
            let name = name.or_else(|| field("/metadata/name"))?;
            let kind = field("/kind")?;
            Some(ObjectKey::new(
                kind.as_str(),
                namespace.parse().ok()?,
                name.as_str(),
            ))
        });
        self.invalid_moves.extend(formers);
    }
}
