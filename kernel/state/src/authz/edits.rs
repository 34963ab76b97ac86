//! What a manual edit changes, which decides the role that it needs and what Policies see.

use kelson_model::feature::Feature;
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::ObjectKey;
use kelson_model::request::SetField;
use kelson_model::route::RouteSpec;
use kelson_model::spec::Spec;

use crate::command::{Command, set_at};
use crate::lifecycle::rollback::{UndoTarget, checked_target};
use crate::state::State;

impl Command {
    /// The object that an edit or a rollback changes, and its new specification. `None` for other
    /// commands, for a revert to git, and if `apply` will reject it.
    pub fn manual_change(&self, state: &State) -> Option<(&ObjectKey, Spec)> {
        if let Self::UndoRollout(undo) = self {
            let object = state.objects.get(&undo.object)?;
            let target = checked_target(state, object, UndoTarget::Generation(undo.to)).ok()?;
            let reader = state.template_reader(&undo.object);
            return Some((&undo.object, object.spec_after_restore(target, reader)));
        }
        let Self::SetField(set) = self else {
            return None;
        };
        let mut spec = state.objects.get(&set.object)?.spec.value();
        set_at(&mut spec, set.path.strip_prefix("/spec")?, &set.value)?;
        Some((&set.object, spec.into()))
    }
}

/// Whether only an administrator of the whole cluster may make an edit.
pub(super) fn needs_cluster_admin(state: &State, set: &SetField) -> bool {
    match set.object.kind.as_str() {
        // A reservation withholds capacity from the whole cluster.
        NAMESPACE => touches(state, set, "/reservations"),
        // Removing the signers would bypass the signature requirement.
        "Framework" => touches(state, set, "/certified"),
        // Hosts are shared by the whole cluster.
        _ if state.is_route(&set.object) => {
            touches(state, set, "/hosts") || needs_route_grant(state, set)
        }
        // A store's location needs a grant.
        _ => state.serves_backup_store(&set.object),
    }
}

/// Whether a manual edit affects the part of the specification at the JSON pointer `part`.
pub(super) fn touches(state: &State, set: &SetField, part: &str) -> bool {
    if set.is_revert() {
        let object = state.objects.get(&set.object);
        return object.is_some_and(|it| it.spec.pointer(part) != it.accepted_spec().pointer(part));
    }
    let path = set.path.strip_prefix("/spec");
    path.is_some_and(|path| path.starts_with(part))
}

/// Whether an edit gives a Route a TCP port or an authentication URL for which a tenant's source
/// would need a grant.
fn needs_route_grant(state: &State, set: &SetField) -> bool {
    let gains = || {
        let (object, namespace) = (state.objects.get(&set.object)?, &set.object.namespace);
        let mut edited = object.spec.value();
        set_at(&mut edited, set.path.strip_prefix("/spec")?, &set.value)?;
        let before = RouteSpec::from_spec(&object.spec).unwrap_or_default();
        let after = RouteSpec::from_spec(&edited.into()).ok()?;
        let [old, new] = [&before, &after].map(|it| it.foreign_auth_urls(namespace));
        Some(
            before.claims() != after.claims()
                || new.iter().any(|url| old.iter().all(|it| it.1 != url.1)),
        )
    };
    state.has(Feature::ExtendedRoutes) && gains() == Some(true)
}
