//! Where the files stand that objects name.

use imbl::OrdMap;
use kelson_model::id::Digest;
use kelson_model::object::{Namespace, ObjectKey};

use super::commit::LoadedObject;
use super::resolve::BlobNeed;

/// The paths of the files that objects name, by their digests. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Named(OrdMap<(Digest, ObjectKey), String>);

impl Named {
    /// A path of the commit that has this content.
    pub fn path(&self, digest: &Digest) -> Option<&str> {
        let first = (digest.clone(), ObjectKey::new("", Namespace::first(), ""));
        let ((found, _), path) = self.0.range(first..).next()?;
        (found == digest).then_some(path)
    }

    pub(crate) fn note(&mut self, object: &LoadedObject, is_there: impl Fn(&str) -> bool) {
        for (need, digest) in object.pinned() {
            if let Some(path) = need.paths.iter().find(|path| is_there(path)) {
                let key = object.desired.key.clone();
                self.0.insert((digest, key), path.clone());
            }
        }
    }

    pub(crate) fn forget(&mut self, object: &LoadedObject) {
        for (_, digest) in object.pinned() {
            self.0.remove(&(digest, object.desired.key.clone()));
        }
    }
}

impl LoadedObject {
    /// The files that it names, each with the digest that it is pinned by.
    pub fn pinned(&self) -> impl Iterator<Item = (&BlobNeed, Digest)> {
        self.needs.iter().filter_map(|need| {
            let digest = self.desired.spec.pointer(&need.digest_at)?;
            Some((need, digest.as_str()?.parse().ok()?))
        })
    }
}
