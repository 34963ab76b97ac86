//! Finds the overlays of successive commits, at a cost proportional to their changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_reconciler_core::manifest::OverlayImages;

use crate::source::{BlobId, Listing, ManifestSource, SourceError};

/// The limit on the bases of a commit's overlays.
const MAX_UNLISTED: usize = 1024;
const EXTENSIONS: [&str; 3] = [".yaml", ".yml", ".json"];

type Overlays = BTreeMap<String, (BlobId, Arc<OverlayImages>)>;

/// The overlays of one commit.
#[derive(Clone, Default)]
pub(super) struct OverlayIndex {
    listing: Arc<Listing>,
    /// Those among the manifests.
    listed: Overlays,
    /// Those elsewhere, which another names as its base.
    unlisted: Overlays,
}

impl OverlayIndex {
    /// The index of another commit. Blocks.
    pub(super) fn updated(mut self, commit: &dyn ManifestSource) -> Result<Self, SourceError> {
        let listing = commit.files()?;
        let before = std::mem::replace(&mut self.listing, Arc::clone(&listing));
        let (removed, added) = listing.changes_since(&before);
        for file in removed {
            self.listed.remove(&*file.path);
        }
        for file in added {
            if let Some(overlay) = OverlayImages::read(&file.path, &commit.read(file)?) {
                let entry = (file.blob, Arc::new(overlay));
                self.listed.insert(file.path.to_string(), entry);
            }
        }
        self.unlisted.clear();
        let mut open = Vec::from_iter(self.listed.values().flat_map(|it| it.1.bases.clone()));
        let mut seen = BTreeSet::new();
        while let Some(path) = open.pop().filter(|_| seen.len() < MAX_UNLISTED) {
            let is_unlisted =
                EXTENSIONS.iter().any(|it| path.ends_with(it)) && listing.file(&path).is_none();
            // The sync loop reports a base that cannot be read.
            if is_unlisted
                && seen.insert(path.clone())
                && let Ok(file) = commit.read_at(&path)
                && let Some(overlay) = OverlayImages::read(&path, &file.bytes)
            {
                open.extend(overlay.bases.iter().cloned());
                self.unlisted.insert(path, (file.blob, Arc::new(overlay)));
            }
        }
        Ok(self)
    }

    fn all(&self) -> impl Iterator<Item = &(BlobId, Arc<OverlayImages>)> {
        self.listed.values().chain(self.unlisted.values())
    }

    /// The overlays that track an image.
    pub(super) fn tracking(&self) -> Vec<&OverlayImages> {
        let all = self.all().map(|it| &*it.1);
        all.filter(|it| !it.tracked.is_empty()).collect()
    }

    /// Differs between two commits if an overlay that tracks an image does.
    pub(super) fn fingerprint(&self) -> Vec<(&str, BlobId)> {
        let tracking = self.all().filter(|it| !it.1.tracked.is_empty());
        tracking.map(|it| (it.1.path.as_str(), it.0)).collect()
    }

    /// The files of the overlays that are applied for a source with this `overlay`.
    pub(super) fn applied_for(&self, selected: Option<&str>) -> BTreeSet<&str> {
        let listed = self.listed.values().map(|it| &*it.1);
        let is_root = |it: &&OverlayImages| selected.map_or(it.deploys, |name| it.name == name);
        let (mut open, mut found) = (Vec::from_iter(listed.filter(is_root)), BTreeSet::new());
        while let Some(overlay) = open.pop() {
            if found.insert(overlay.path.as_str()) {
                let all = self.all().map(|it| &*it.1);
                open.extend(all.filter(|it| overlay.extends(it)));
            }
        }
        found
    }
}
