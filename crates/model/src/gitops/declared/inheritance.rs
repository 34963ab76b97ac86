//! What an Environment takes from the source whose repository it reads.

use super::{ENVIRONMENT, SourceSpec, repository_of, source_key};
use crate::object::ObjectKey;
use crate::spec::Spec;

/// The source whose repository an Environment reads; `None` for other sources. `find` returns an
/// object's specification and owner.
pub fn parent_of<'a>(
    source: &str,
    find: impl Fn(&ObjectKey) -> Option<(&'a Spec, Option<&'a str>)>,
) -> Option<String> {
    source_key(source).filter(|key| key.kind == ENVIRONMENT)?;
    let (parent, _) = repository_of(source, |name| {
        let (spec, owner) = find(&source_key(name)?)?;
        Some((SourceSpec::from_spec(spec).ok()?, owner?.to_owned()))
    });
    (parent != source).then_some(parent)
}

/// A source's specification. An Environment has the `apply`, `approve` and `windows` of its parent,
/// unless it sets them.
pub fn effective_spec<'a>(
    source: &str,
    find: impl Fn(&ObjectKey) -> Option<(&'a Spec, Option<&'a str>)>,
) -> Option<SourceSpec> {
    let (written, _) = find(&source_key(source)?)?;
    let mut spec = SourceSpec::from_spec(written).ok()?;
    let parent = parent_of(source, &find).and_then(|it| find(&source_key(&it)?));
    if let Some(parent) = parent.and_then(|(it, _)| SourceSpec::from_spec(it).ok()) {
        if written.pointer("/apply").is_none() {
            spec.apply = parent.apply;
        }
        if written.pointer("/approve").is_none() {
            spec.approve = parent.approve;
        }
        if written.pointer("/windows").is_none() {
            spec.windows = parent.windows;
        }
    }
    Some(spec)
}
