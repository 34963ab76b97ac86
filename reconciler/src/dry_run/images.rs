//! Image digests in a dry run. The caller asks the kernel for those that are missing.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::id::Digest;
use kelson_model::image_pins::{Delay, ImageQuery, Resolution, ResolveRequest};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::spec::Spec;
use kelson_model::task_security::KeyRule;
use kelson_reconciler_core::manifest::{Kinds, LoadedObject};
use kelson_reconciler_core::pinning::{Downloads, Pinning, pinned_images};

use super::planner::Draft;
use crate::load::desired::DesiredState;
use crate::observed::mirror::Mirror;

/// A tag, and the namespace of its pull secret.
pub type Lookup = (Namespace, ImageQuery);
/// The kernel's answers.
pub type Resolutions = BTreeMap<Lookup, Resolution>;

struct Answers<'a> {
    mirror: &'a Mirror,
    kinds: &'a Kinds,
    known: Option<&'a Resolutions>,
    missing: BTreeSet<Lookup>,
}

impl Downloads for Answers<'_> {
    fn digest(&mut self, object: &LoadedObject, query: &ImageQuery) -> Result<Digest, Delay> {
        let lookup = (object.desired.key.namespace.clone(), query.clone());
        match self.known.and_then(|it| it.get(&lookup)).cloned() {
            Some(Resolution::Digest(digest)) => Ok(digest),
            Some(Resolution::Unresolved(delay)) => Err(delay),
            None => {
                self.missing.insert(lookup);
                Err(Delay::transient(format!(
                    "image \"{}\" is not resolved yet",
                    query.image
                )))
            }
        }
    }

    /// The kernel checks its own rules with each lookup, so it misses those that are only planned.
    fn verified(
        &mut self,
        object: &LoadedObject,
        query: &ImageQuery,
        _: &[KeyRule],
    ) -> Result<(), Delay> {
        match self.digest(object, query) {
            Err(delay) if delay.is_failure => Err(delay),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// A dry run downloads nothing, but tests changed credentials. An outage is not an error.
    fn prefetched(
        &mut self,
        object: &LoadedObject,
        live: &ObjectKey,
        spec: Spec,
    ) -> Result<(), Delay> {
        let accepted = self.mirror.objects().get(live);
        let before = accepted
            .map(|it| pinned_images(&live.kind, it.accepted_spec(), self.kinds))
            .unwrap_or_default();
        for (index, query) in pinned_images(&live.kind, &spec, self.kinds)
            .iter()
            .enumerate()
        {
            let secret = before.get(index).and_then(|it| it.secret_digest.as_ref());
            if secret != query.secret_digest.as_ref()
                && let Err(delay) = self.digest(object, query)
                && delay.is_failure
            {
                return Err(delay);
            }
        }
        Ok(())
    }
}

/// Pins as the sync loop does, and returns the tags that `known` lacks.
pub(super) fn pin(
    desired: &mut DesiredState,
    mirror: &Mirror,
    kinds: &Kinds,
    known: Option<&Resolutions>,
) -> BTreeSet<Lookup> {
    let mut answers = Answers {
        mirror,
        kinds,
        known,
        missing: BTreeSet::new(),
    };
    if let Some((loaded, faults)) =
        Pinning::default().update(&desired.loaded, mirror.objects(), kinds, &mut answers)
    {
        desired.loaded = loaded;
        desired.components.extend(faults);
    }
    answers.missing
}

impl Draft {
    /// The request for one of [`Draft::unresolved`].
    pub fn resolve_request(&self, query: &ImageQuery) -> ResolveRequest {
        let file = |digest: &Digest| {
            let file = self
                .files
                .read_at(self.desired.loaded.referenced_files.path(digest)?)
                .ok()?;
            Some((digest.clone(), file.bytes.to_vec()))
        };
        ResolveRequest {
            query: query.clone(),
            files: query.secret_digest.iter().filter_map(file).collect(),
        }
    }
}
