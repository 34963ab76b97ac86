//! Indexes the paths of the files that objects reference.

use imbl::OrdMap;
use kelson_model::id::Digest;
use kelson_model::object::{Namespace, ObjectKey};

use super::commit::LoadedObject;
use super::resolve::FileReference;

/// The paths of referenced files, by digest. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReferencedFiles(OrdMap<(Digest, ObjectKey), String>);

impl ReferencedFiles {
    /// A path of the commit that has this content.
    pub fn path(&self, digest: &Digest) -> Option<&str> {
        let first = (
            digest.clone(),
            ObjectKey::new("", Namespace::lower_bound(), ""),
        );
        let ((found, _), path) = self.0.range(first..).next()?;
        (found == digest).then_some(path)
    }

    pub(crate) fn insert(&mut self, object: &LoadedObject, exists: impl Fn(&str) -> bool) {
        for (file_ref, digest) in object.pinned() {
            if let Some(path) = file_ref.paths.iter().find(|path| exists(path)) {
                let key = object.desired.key.clone();
                self.0.insert((digest, key), path.clone());
            }
        }
    }

    pub(crate) fn remove(&mut self, object: &LoadedObject) {
        for (_, digest) in object.pinned() {
            self.0.remove(&(digest, object.desired.key.clone()));
        }
    }
}

impl LoadedObject {
    /// The object's file references, each with its pinned digest.
    pub fn pinned(&self) -> impl Iterator<Item = (&FileReference, Digest)> {
        self.file_refs.iter().filter_map(|file_ref| {
            let digest = self.desired.spec.pointer(&file_ref.digest_at)?;
            Some((file_ref, digest.as_str()?.parse().ok()?))
        })
    }
}
