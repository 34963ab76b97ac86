//! Reads which objects are declared behind symbolic links to directories.

use kelson_reconciler_core::manifest::{SkippedPath, decode_lossy};

use crate::source::{ManifestSource, TreeError, TreeErrorKind};

/// Limits for one load. Beyond them, and for a target that cannot be read, a link protects only the
/// objects that came from its own path.
const MAX_TARGETS: usize = 16;
const MAX_BYTES: u64 = 4 << 20;

pub(super) fn read_links(source: &dyn ManifestSource, faults: &[TreeError]) -> Vec<SkippedPath> {
    let mut left = MAX_BYTES;
    let links = faults.iter().enumerate().map(|(index, fault)| {
        let listing = if let TreeErrorKind::LinkedDirectory {
            target: Some(target),
        } = &fault.cause
            && index < MAX_TARGETS
        {
            source.files_in(target).ok()
        } else {
            None
        };
        let manifests = listing.iter().flat_map(|it| &it.files).filter_map(|file| {
            left = left.checked_sub(file.size)?;
            Some(decode_lossy(&source.read(file).ok()?))
        });
        SkippedPath::new(&fault.path, manifests)
    });
    links.collect()
}
