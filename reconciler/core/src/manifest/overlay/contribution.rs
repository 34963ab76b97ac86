//! Records what each file contributes to a commit, so that a cached file need not be rendered
//! again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::bases::Base;
use super::layers::Layers;
use crate::manifest::loading::commit::{LoadedObject, ManifestFile};
use crate::manifest::loading::file::FileOutcome;

/// A render step and how a base used it: the variable that it references, the key that a patch
/// removes from it, or an empty string if it matches the patch or image.
pub(crate) type UsageMark = (usize, String);

/// The contributions of the working set and of bases outside the listing.
pub(crate) type Contributions = BTreeMap<ManifestFile, Contribution>;

/// One file's contribution to a commit. Empty if the file is not selected.
#[derive(Debug, Default)]
pub(crate) struct Contribution {
    /// The file parsed as a base, for reuse by other overlays.
    pub(super) base: Option<Base>,
    /// The result of each rendering. A plain manifest has one result with no layers.
    pub(super) outcomes: Vec<(Arc<Layers>, Arc<FileOutcome>)>,
    /// The part of the overlay's work budget that it used.
    pub(crate) work: usize,
    pub(crate) marks: Vec<UsageMark>,
}

impl Contribution {
    pub(crate) fn objects(&self) -> impl Iterator<Item = &Arc<LoadedObject>> {
        self.outcomes.iter().flat_map(|(_, it)| &it.objects)
    }

    /// Whether it contains only valid objects.
    pub(crate) fn is_plain(&self) -> bool {
        self.outcomes.iter().all(|(_, it)| it.is_plain())
    }
}

/// All overlay state that affects the contribution of a listed file.
#[derive(Debug, Clone, PartialEq)]
pub struct Layout {
    /// The rendered overlays, in order.
    pub(super) layers: Vec<Arc<Layers>>,
    /// The listed paths whose files are bases.
    pub(super) base_paths: BTreeSet<String>,
}
