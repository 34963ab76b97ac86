//! Identifies the part of a commit that a declared source deploys.

use super::{SourceSpec, repository_of, source_key};
use crate::id::Digest;
use crate::object::ObjectKey;
use crate::spec::Spec;

/// The digest of a source's manifest directory, overlay and parameters; `None` if it is not
/// declared. `find` returns an object's specification and owner. The digest is stored, so its input
/// must not change.
pub fn selection_digest<'a>(
    source: &str,
    find: impl Fn(&ObjectKey) -> Option<(&'a Spec, Option<&'a str>)>,
) -> Option<Digest> {
    let declaration = |name: &str| {
        let (spec, owner) = find(&source_key(name)?)?;
        Some((SourceSpec::from_spec(spec).ok()?, owner?.to_owned()))
    };
    let (own, _) = declaration(source)?;
    let (repository, spec) = repository_of(source, declaration);
    let selection = (repository, spec.and_then(|it| it.git?.path), own.overlay);
    let mut text = serde_json::to_vec(&selection).ok()?;
    let files = own.each.and_then(|it| it.files);
    if own.namespace.is_some() || !own.vars.is_empty() || files.is_some() {
        text.extend(serde_json::to_vec(&(own.namespace, own.vars, files)).ok()?);
    }
    Some(Digest::of(&text))
}
