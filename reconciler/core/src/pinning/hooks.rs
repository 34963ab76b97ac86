//! Chooses the digests of hooks, so that a migration runs the image of its release.

use std::collections::BTreeMap;

use kelson_model::id::Digest;
use kelson_model::image_pins::Delay;
use kelson_model::object::{Namespace, ObjectKey};

/// The digest that one tag of an object is pinned to.
#[derive(Debug)]
pub(super) struct Pin {
    pub(super) image: String,
    pub(super) digest: Result<Digest, Delay>,
    /// Whether the kernel has yet to accept that digest.
    pub(super) is_pending: bool,
    /// Whether no retained generation had a digest for it.
    pub(super) is_new: bool,
}

/// The pins of all objects other than hooks.
#[derive(Default)]
pub(super) struct Release<'a> {
    by_tag: BTreeMap<(&'a Namespace, &'a str), Vec<&'a Pin>>,
    /// Whether an object may be missing, for example because its file has an error.
    is_partial: bool,
    /// Whether it looks up any tag, unlike a rollback or scaling.
    pub(super) resolves_tags: bool,
}

impl<'a> Release<'a> {
    pub(super) fn from_pins(pins: &'a BTreeMap<ObjectKey, Vec<Pin>>, is_partial: bool) -> Self {
        let mut release = Self {
            is_partial,
            ..Self::default()
        };
        for (key, pins) in pins {
            for pin in pins {
                release.resolves_tags |= pin.is_new;
                release
                    .by_tag
                    .entry((&key.namespace, pin.image.as_str()))
                    .or_default()
                    .push(pin);
            }
        }
        release
    }

    /// The digest for a hook's tag. `own` is the hook's previous digest, unless that is outdated.
    pub(super) fn digest(
        &self,
        tag: (&Namespace, &str),
        own: Option<Digest>,
        look_up: impl FnOnce() -> Result<Digest, Delay>,
    ) -> Result<Digest, Delay> {
        let pins = self.by_tag.get(&tag).map_or(&[][..], Vec::as_slice);
        let is_pending = pins.iter().any(|it| it.is_pending);
        let leading = pins.iter().filter(|it| it.is_pending == is_pending);
        let digests: Result<Vec<Digest>, Delay> = leading.map(|it| it.digest.clone()).collect();
        // The workload reports its own failure.
        let digests = digests.map_err(|it| Delay::transient(it.message))?;
        let Some(first) = digests.first() else {
            return own.map_or_else(look_up, Ok);
        };
        if let Some(own) = own.filter(|it| digests.contains(it) || self.is_partial && !is_pending) {
            return Ok(own);
        }
        if digests.iter().all(|it| it == first) {
            return Ok(first.clone());
        }
        let newest = look_up()?;
        Ok(digests
            .iter()
            .find(|it| **it == newest)
            .unwrap_or(first)
            .clone())
    }
}
