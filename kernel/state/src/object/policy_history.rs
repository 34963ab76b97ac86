//! Which rules of an earlier generation its tasks keep during a rollout.
//!
//! They keep all of them, in addition to the newest ones, until a *revocation*: a generation that
//! removes a rule from the same list and replaces no task.

use std::collections::BTreeSet;

use kelson_model::policy::{AllowList, AllowRule, Direction, Policy};
use kelson_model::template::TaskTemplate;

use super::{Generation, Object};

fn list_of(template: &TaskTemplate, direction: Direction) -> Option<&AllowList> {
    match direction {
        Direction::Outbound => template.network.allow_to.as_ref(),
        Direction::Inbound => template.network.allow_from.as_ref(),
    }
}

/// The rules of `old` that no rule of `new` repeats, with the same ports or more.
fn removed<'a>(old: &'a [AllowRule], new: &[AllowRule]) -> Vec<&'a AllowRule> {
    if new.starts_with(old) {
        return Vec::new();
    }
    let mut allowed = BTreeSet::new();
    for rule in new {
        allowed.extend(rule.ports.is_empty().then_some((&rule.peer, None)));
        allowed.extend(rule.ports.iter().map(|it| (&rule.peer, Some(it))));
    }
    let is_removed = |rule: &&'a AllowRule| {
        let lacks = |port| !allowed.contains(&(&rule.peer, port));
        lacks(None) && (rule.ports.is_empty() || rule.ports.iter().map(Some).any(lacks))
    };
    old.iter().filter(is_removed).collect()
}

/// The numbers of the last revocation's predecessor and of that revocation.
fn last_revocation(object: &Object, direction: Direction, since: u64) -> Option<[u64; 2]> {
    let newest_first = || object.history.iter().rev();
    let steps = newest_first().skip(1).zip(newest_first());
    steps
        .take_while(|(old, _)| old.number >= since)
        .filter(|(old, new)| old.template_ids == new.template_ids)
        .find(|(old, new)| {
            old.templates.iter().zip(&new.templates).any(|(old, new)| {
                list_of(new, direction).is_some_and(|new| {
                    list_of(old, direction).is_none_or(|old| !removed(old, new).is_empty())
                })
            })
        })
        .map(|(old, new)| [old.number, new.number])
}

/// The newest generation that has all these templates.
pub(crate) fn last_with<'a>(object: &'a Object, ids: &[u64]) -> Option<&'a Generation> {
    let mut all = object.history.iter().rev().map(AsRef::as_ref);
    all.find(|it: &&Generation| ids.iter().all(|id| it.template_ids.contains(id)))
}

/// The lists for the tasks of `old`, a template of `generation` that `new` replaces.
pub(crate) fn during_rollout(
    object: &Object,
    generation: u64,
    old: &TaskTemplate,
    new: &TaskTemplate,
) -> Option<Policy> {
    let list = |direction| -> Option<AllowList> {
        let new = list_of(new, direction)?;
        if last_revocation(object, direction, generation).is_some() {
            return Some(AllowList::clone(new));
        }
        let kept = removed(list_of(old, direction)?, new);
        Some(match kept.is_empty() {
            true => AllowList::clone(new),
            false => new.iter().chain(kept).cloned().collect(),
        })
    };
    let policy = Policy {
        allow_from: list(Direction::Inbound),
        allow_to: list(Direction::Outbound),
    };
    policy.restricts().then_some(policy)
}

/// Whether a retained generation has a list.
pub(crate) fn has_lists(object: &Object) -> bool {
    let mut templates = object.history.iter().flat_map(|it| &it.templates);
    templates.any(|it| it.network.policy().is_some())
}

/// The generations that decide the lists of the good one's tasks. If the history dropped them, a
/// revoked rule would return.
pub(crate) fn pinned_generations(object: &Object) -> Vec<u64> {
    let Some(good) = object
        .generation_of(object.good_generation)
        .filter(|_| has_lists(object))
    else {
        return Vec::new();
    };
    let last = good
        .template_ids
        .iter()
        .filter_map(|id| Some(last_with(object, &[*id])?.number));
    let revocations = Direction::BOTH.map(|it| last_revocation(object, it, good.number));
    last.chain(revocations.into_iter().flatten().flatten())
        .collect()
}
