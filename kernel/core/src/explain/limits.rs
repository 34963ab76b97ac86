//! What the limits of namespaces have to do with an object that waits, and how far one is enforced.

use std::collections::BTreeSet;

use kelson_model::namespace::{amount_of, declared};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::quantity::Bytes;
use kelson_model::resources::Resources;
use kelson_model::text::number;

use super::claims::{few, few_objects};
use super::{Explanation, line};
use crate::enforcement::Choice;
use crate::state::State;

/// Which limit keeps one more task of this shape from starting in a namespace: its own, or that of
/// one around it.
pub fn explain_limits(
    state: &State,
    namespace: &Namespace,
    shape: &Resources,
) -> Option<Explanation> {
    let reached = state.limit_reached(namespace, shape)?;
    let orphans = reached
        .of_disk()
        .and_then(|path| explain_orphans(state, path));
    let message = format!("{reached}{}", orphans.unwrap_or_default());
    Some(line("Limit", message))
}

/// How many tasks end for the limit that an object declares, and why more is held even then;
/// nothing where it is kept, or not enforced.
pub(super) fn explain_enforcement(state: &State, key: &ObjectKey) -> Option<Vec<Explanation>> {
    let namespace = declared(key)?;
    let limit = state.enforced_limit(namespace.as_str())?;
    let choice = Choice::of(state, &namespace)?;
    let mut lines = Vec::new();
    let going = u64::try_from(choice.going + choice.chosen.len()).unwrap_or(u64::MAX);
    if going > 0 {
        let tasks = number(going, "task");
        lines.push(line("Enforced", format!("{tasks} there to end")));
    }
    let beyond = limit.iter().filter_map(|(name, most)| {
        let beyond = choice.left.amount_of(name).saturating_sub(most);
        (beyond > 0).then(|| amount_of(name, beyond))
    });
    let beyond: Vec<String> = beyond.collect();
    if let Some(beyond) = few(&beyond) {
        let objects: BTreeSet<&ObjectKey> = choice.spared.iter().map(|it| it.object()).collect();
        let why = match few_objects(state, &objects) {
            Some(objects) => format!(
                "{objects} can spare no more tasks, by `update.maxUnavailable` or for volumes"
            ),
            None => "volumes hold it".to_owned(),
        };
        lines.push(line("Spared", format!("{beyond} too much stay: {why}")));
    }
    Some(lines)
}

/// What volumes that no object has any more take of the disk of a namespace.
fn explain_orphans(state: &State, path: &str) -> Option<String> {
    let orphans = state.volumes.values().filter(|volume| {
        let mut around = volume.object.namespace.around();
        volume.orphaned.is_some() && around.any(|it| it == path)
    });
    let size = orphans.fold(0_u64, |sum, volume| sum.saturating_add(volume.size.0));
    (size > 0).then(|| {
        format!(
            "; volumes without an owner hold {} of that: `kelson volumes -A` lists them, and `kelson volumes delete` gives one up",
            Bytes(size).for_people()
        )
    })
}
