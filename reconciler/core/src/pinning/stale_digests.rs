//! Rejects a tag that was changed beside its old digest, which would keep running the old image.
//!
//! *Guarantees*: the registry is asked only if a commit changes a tag and keeps its digest, and
//! never for a retained generation. The digest is not replaced, because the same commit would then
//! run different images, depending on what a cluster ran before.
//!
//! *Caveats*: a new object has no earlier tag to compare with, and runs the digest.

use kelson_model::id::Digest;
use kelson_model::image_pins::{Delay, ImageQuery, images_of};
use serde_json::Value;

use super::{Blocked, Downloads, effective, pinned_images};
use crate::manifest::{ImageReference, Kinds, LoadedObject};
use crate::observed::ObservedObject;

/// Checks that each new tag beside an unchanged digest names that digest.
pub(super) fn check(
    object: &LoadedObject,
    live: Option<&ObservedObject>,
    kinds: &Kinds,
    downloads: &mut dyn Downloads,
) -> Result<(), Blocked> {
    let Some(live) = live.filter(|_| object.desired.spec.text().contains("@sha256:")) else {
        return Ok(());
    };
    let kind = &object.desired.key.kind;
    let accepted = pinned_images(kind, live.accepted_spec(), kinds);
    let accepted: Vec<ImageReference> = accepted
        .iter()
        .filter_map(|it| it.image.parse().ok())
        .collect();
    let spec = effective(object, Some(live)).value();
    for (pointer, query) in images_of(&spec, &kinds.programs(kind, &spec)) {
        let written = spec.pointer(&pointer).and_then(Value::as_str);
        let Some(new) = written.and_then(|it| it.parse::<ImageReference>().ok()) else {
            continue;
        };
        let is_retained = live
            .image_pins
            .contains_key(&Digest::of(query.image.as_bytes()));
        let old = former_tag(&new, &accepted).filter(|_| !is_retained);
        let (Some(old), Some(tag), Some(digest)) = (old, &new.tag, &new.digest) else {
            continue;
        };
        let image = format!("{}:{tag}", new.name);
        let delay = match downloads.digest(object, &ImageQuery { image, ..query }) {
            Ok(current) if current == *digest => continue,
            Ok(current) => Delay::failure(format!(
                "the tag of {} is now {tag}, but its digest is still that of {old}, and the digest \
                 decides what runs; remove it, or set it to {current}",
                new.name
            )),
            Err(delay) => delay,
        };
        return Err((pointer, delay));
    }
    Ok(())
}

/// The other tag with which the object has this image's digest.
fn former_tag<'a>(new: &ImageReference, accepted: &'a [ImageReference]) -> Option<&'a str> {
    if accepted.contains(new) {
        return None;
    }
    let is_same = |it: &&ImageReference| it.name == new.name && it.digest == new.digest;
    let mut same = accepted.iter().filter(is_same);
    same.find_map(|it| it.tag.as_deref())
}
