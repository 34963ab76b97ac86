//! Determines which files are bases of overlays, and so are not deployed by themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::source::Fault;

use super::bases::{Bases, ManifestListing, is_within};
use super::declaration::Overlay;
use crate::manifest::diagnostics::error::MAX_DIAGNOSTICS;

/// Maximum number of overlays per commit.
pub(super) const MAX_OVERLAYS: usize = 256;

/// The bases of a set of overlays, direct or through other overlays.
#[derive(Default)]
pub(super) struct Claims {
    pub(super) files: BTreeSet<Arc<str>>,
    /// Errors that leave some bases unknown, so that any other file may be one.
    pub(super) errors: Vec<Fault>,
    /// The same for overlays with `deploy`, whose errors must not block the whole source.
    pub(super) local_errors: Vec<UnresolvedOverlay>,
    /// The overlays that each overlay extends.
    extended: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
}

/// An overlay with unknown bases, which are assumed to be near it.
pub(super) struct UnresolvedOverlay {
    overlay: Arc<Overlay>,
    /// Its directory, or the highest one that a `..` in its text can reach.
    pub(super) directory: String,
    pub(super) faults: Vec<Fault>,
}

impl UnresolvedOverlay {
    fn new(overlay: &Arc<Overlay>, faults: Vec<Fault>) -> Self {
        let words = overlay
            .text
            .split(|c: char| c.is_whitespace() || "[],'\"".contains(c));
        let levels = words.map(|word| word.split('/').filter(|it| *it == "..").count());
        let mut parts: Vec<&str> = overlay.path.split('/').collect();
        parts.truncate(parts.len().saturating_sub(1 + levels.max().unwrap_or(0)));
        Self {
            directory: parts.join("/"),
            overlay: Arc::clone(overlay),
            faults,
        }
    }

    /// Whether a manifest may be one of the bases.
    pub(super) fn covers(&self, path: &str) -> bool {
        is_within(path, &self.directory)
    }

    /// Whether another overlay may be one of the bases.
    fn mentions(&self, other: &Overlay) -> bool {
        let name = other.path.rsplit('/').next().unwrap_or_default();
        other.path != self.overlay.path
            && self.covers(&other.path)
            && self.overlay.text.contains(name)
    }
}

impl Claims {
    /// Finds the bases of these overlays, and of those that they extend.
    pub(super) fn from_overlays(overlays: &[Arc<Overlay>], bases: &mut Bases<'_>) -> Self {
        let mut claims = Self::default();
        let mut seen: BTreeSet<Arc<str>> = overlays.iter().map(|it| Arc::clone(&it.path)).collect();
        let mut waiting = Vec::from_iter(overlays.iter().map(|it| (Arc::clone(it), it.deploys)));
        // An overlay that both kinds extend is reached from one without `deploy` first.
        waiting.sort_by_key(|(_, is_local)| !is_local);
        let mut listings: Vec<(Arc<ManifestListing>, Vec<Arc<Overlay>>)> = Vec::new();
        while let Some((overlay, is_local)) = waiting.pop() {
            if seen.len() > MAX_OVERLAYS {
                let message = format!("a commit has at most {MAX_OVERLAYS} overlays");
                let fault = Fault::for_file(Code::TooBig, &*overlay.path, message, "have fewer");
                claims.errors.push(fault);
                break;
            }
            // The errors of an unnamed overlay would not be reported anywhere else.
            let items = overlay.name().and(overlay.bases());
            let mut errors = items.map_or_else(|| overlay.faults.clone(), |_| Vec::new());
            for item in items.unwrap_or_default() {
                let named = match bases.find(&overlay, item) {
                    Ok(named) => named,
                    Err(fault) => {
                        errors.push(*fault);
                        continue;
                    }
                };
                let known = listings
                    .iter()
                    .find(|(it, _)| Arc::ptr_eq(it, &named.listing));
                let members = known.map(|(_, it)| it.clone()).unwrap_or_else(|| {
                    let paths = named.listing.files.iter().map(|it| Arc::clone(&it.path));
                    claims.files.extend(paths);
                    let members = bases.deployed_in(&named.listing);
                    listings.push((Arc::clone(&named.listing), members.clone()));
                    members
                });
                let extended = match &named.file {
                    Some(file) => Vec::from_iter(bases.overlay_in(file)),
                    None if overlay.extends_overlays_in(&named.listing) => members,
                    None => Vec::new(),
                };
                for below in extended {
                    let edges = claims.extended.entry(Arc::clone(&overlay.path));
                    edges.or_default().insert(Arc::clone(&below.path));
                    if seen.insert(Arc::clone(&below.path)) {
                        let is_local = is_local || below.deploys;
                        waiting.push((below, is_local));
                    }
                }
            }
            if !is_local {
                claims.errors.append(&mut errors);
            } else if !errors.is_empty() {
                claims
                    .local_errors
                    .push(UnresolvedOverlay::new(&overlay, errors));
            }
        }
        claims.errors.truncate(MAX_DIAGNOSTICS);
        claims
    }

    /// Whether a file is known to be a base.
    pub(super) fn has(&self, path: &str) -> bool {
        self.files.contains(path)
    }

    /// Whether a manifest is a base, or may be one of an overlay with `deploy`.
    pub(super) fn covers(&self, path: &str) -> bool {
        self.has(path) || self.local_errors.iter().any(|it| it.covers(path))
    }

    /// Whether an overlay is deployed by itself. One in a cycle is, so that the cycle is reported
    /// and its objects are not pruned.
    pub(super) fn is_deployed(&self, overlay: &Overlay) -> bool {
        let is_extended = self.extended.values().any(|it| it.contains(&overlay.path));
        overlay.deploys
            && (!is_extended || self.is_in_cycle(&overlay.path))
            && (!overlay.faults.is_empty()
                || !self.local_errors.iter().any(|it| it.mentions(overlay)))
    }

    fn is_in_cycle(&self, start: &str) -> bool {
        let (mut reached, mut waiting) = (BTreeSet::new(), vec![start]);
        while let Some(path) = waiting.pop() {
            let below = self.extended.get(path).into_iter().flatten();
            waiting.extend(below.map(|it| &**it).filter(|it| reached.insert(*it)));
        }
        reached.contains(start)
    }
}
