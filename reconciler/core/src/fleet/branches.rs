//! Chooses the branches that have an instance.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::declared::{Each, Instance, InstanceOrigin, SourceSpec, source_name};
use kelson_model::id::Revision;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::time::WallTime;

use super::declaration::Fleet;
use crate::observed::Observed;

/// A branch of the repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Branch {
    /// Its name, without `refs/heads/`.
    pub name: String,
    /// Its newest commit.
    pub tip: Revision,
    /// The time of that commit, if the fleet needs it and it could be read.
    pub committed: Option<WallTime>,
}

/// The desired instances of a fleet of branches.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BranchSelection {
    /// The instances, with their revisions.
    pub instances: Vec<Instance>,
    /// What a user may not expect, each as a message and a hint.
    pub warnings: Vec<(String, &'static str)>,
    /// The instances from before a change of the fleet's `namespace`, by name, each with its own.
    pub staying: BTreeMap<String, Namespace>,
    /// Why a branch has no instance, by its name.
    pub omitted: BTreeMap<String, String>,
    /// When the next instance expires.
    pub wake: Option<WallTime>,
}

/// Selects the instances. `live` has the existing ones, each with whether it is pinned or
/// suspended, which keeps it beyond the end of its branch. The listing has the branches that match
/// or have an instance. Without one, all stay as they are.
///
/// An existing instance precedes any new one, both for `max` and for its name. No branch gets a
/// namespace that another source uses, or the secrets of one that has another source's. An
/// instance never changes its namespace, which would leave its volumes behind.
pub fn select_branches(
    fleet: &Fleet,
    listing: Option<&[Branch]>,
    live: &[(&Instance, bool)],
    observed: &Observed,
    now: WallTime,
) -> BranchSelection {
    let mut selection = BranchSelection::default();
    for (instance, _) in live.iter().filter(|it| it.0.branch().is_some()) {
        let object = observed.get(&fleet.key_of(&instance.name));
        let spec = object.and_then(|it| SourceSpec::from_spec(it.accepted_spec()).ok());
        if let Some(own) = spec.and_then(|it| it.target_namespace())
            && fleet.namespace_of(&instance.name).as_ref() != Ok(&own)
        {
            selection.staying.insert(instance.name.clone(), own);
        }
    }
    let users = Users::find(fleet, live, &selection.staying, observed);
    for key in users.secrets.values() {
        let message = format!(
            "branches get none of the secrets in {}, because {key} uses them",
            key.namespace
        );
        let hint = "give the branches an enclosing `namespace` of their own";
        selection.warnings.push((message, hint));
    }
    let branches = live.iter().filter_map(|(it, _)| Some((it.branch()?, *it)));
    let existing: BTreeMap<&str, &Instance> = branches.collect();
    let mut all = Vec::from_iter(listing.unwrap_or_default());
    all.sort_by_key(|it| !existing.contains_key(it.name.as_str()));
    let is_kept = |it: &&(&Instance, bool)| it.0.branch().is_some() && (it.1 || listing.is_none());
    let kept = live.iter().filter(is_kept);
    let mut chosen = BTreeMap::from_iter(kept.map(|(it, _)| (it.name.clone(), (*it).clone())));
    let max = fleet.each.max.unwrap_or(Each::DEFAULT_MAX) as usize;
    let mut expired = Vec::new();
    let (noun, rename) = match fleet.each.pull_requests {
        Some(_) => ("pull request", "open a new pull request"),
        None => ("branch", "rename the branch"),
    };
    for branch in all {
        let own = existing.get(branch.name.as_str()).copied();
        let name = fleet.branches().and_then(|it| it.branch_name(&branch.name));
        let name = match (own, name) {
            (None, None) => continue,
            (None, Some(name)) => name,
            (Some(own), Some(_)) => own.name.clone(),
            // A mistake in the pattern must not delete the volumes of every instance.
            (Some(own), None) => {
                let message = format!(
                    "`each.branches` no longer matches {}, so its instance gets no new commits",
                    branch.name
                );
                let hint = "correct the pattern, or delete the branch to delete its instance";
                selection.warnings.push((message, hint));
                chosen.insert(own.name.clone(), own.clone());
                continue;
            }
        };
        let (is_new, lifetime) = (own.is_none(), fleet.each.expire_after);
        // A reset to an old commit does not expire an instance.
        let earlier = own.and_then(|it| it.committed);
        let committed = branch
            .committed
            .map(|at| earlier.map_or(at, |it| it.max(at)));
        let end = committed.zip(lifetime);
        let end = end.map(|(at, lifetime)| WallTime(at.0.saturating_add(lifetime.0)));
        if end.is_some_and(|it| it <= now) {
            expired.push(branch.name.as_str());
            let why = "it has expired, and a new commit deploys it again".to_owned();
            selection.omitted.insert(branch.name.clone(), why);
            continue;
        }
        let holder = chosen.get(&name).and_then(Instance::branch);
        let obstacle = match fleet.namespace_of(&name) {
            _ if !is_new => None,
            Err(message) => Some((message, rename)),
            Ok(_) if lifetime.is_some() && end.is_none() => {
                let hint = "check the repository with `kelson source fetch`";
                Some(("its commit cannot be read".to_owned(), hint))
            }
            Ok(_) if holder.is_some() => holder.map(|other| {
                let message = format!("the branch {other} also has the name {name}");
                (message, "rename one of them")
            }),
            Ok(_) if observed.contains_key(&fleet.key_of(&name)) => {
                let message = format!("{} already exists", fleet.key_of(&name));
                Some((message, rename))
            }
            Ok(_) if chosen.len() >= max => {
                let message = format!("the limit of {max} instances is reached");
                Some((message, "end another preview, or raise `each.max`"))
            }
            Ok(namespace) => users.of(&namespace).map(|key| {
                let message = format!("its namespace has {key}, which another source owns");
                (message, rename)
            }),
        };
        if let Some((why, hint)) = obstacle {
            let message = format!("the {noun} {} has no instance: {why}", branch.name);
            selection.omitted.insert(branch.name.clone(), why);
            selection.warnings.push((message, hint));
            continue;
        }
        selection.wake = selection.wake.into_iter().chain(end).min();
        let instance = Instance {
            revision: Some(branch.tip.clone()),
            committed: committed.or(earlier),
            shared_secrets: own.and_then(|it| it.shared_secrets.clone()),
            ..fleet.instance(&name, InstanceOrigin::Branch(branch.name.clone()))
        };
        chosen.insert(name, instance);
    }
    if let Some(first) = expired.first() {
        let message = match expired.len() - 1 {
            0 => format!("the {noun} {first} has expired"),
            more => format!("the {noun} {first} and {more} more have expired"),
        };
        let hint = "the date of the last commit counts: push a new one, or delete the branch";
        selection.warnings.push((message, hint));
    }
    for mut instance in chosen.into_values() {
        if !selection.staying.contains_key(&instance.name) {
            instance.shared_secrets.clone_from(&fleet.enclosing);
        }
        (instance.shared_secrets).take_if(|it| users.secrets.contains_key(&*it));
        // A revocation also reaches the instances that get no new commit.
        instance.allow_to.clone_from(&fleet.each.allow_to);
        selection.instances.push(instance);
    }
    selection
}

/// The objects of other sources in the namespaces that a fleet would use.
struct Users<'a> {
    by_namespace: BTreeMap<&'a Namespace, &'a ObjectKey>,
    /// One that has a secret, for each namespace whose secrets would be shared.
    secrets: BTreeMap<&'a Namespace, &'a ObjectKey>,
}

impl<'a> Users<'a> {
    /// The instances that are `staying` count as other sources.
    fn find(
        fleet: &Fleet,
        live: &[(&Instance, bool)],
        staying: &BTreeMap<String, Namespace>,
        observed: &'a Observed,
    ) -> Self {
        let (mut own, mut shared) = (BTreeSet::new(), BTreeSet::from_iter(&fleet.enclosing));
        for (instance, _) in live {
            if staying.contains_key(&instance.name) {
                shared.extend(&instance.shared_secrets);
            } else {
                own.insert(source_name(&fleet.key_of(&instance.name)));
            }
        }
        let (mut by_namespace, mut secrets) = (BTreeMap::new(), BTreeMap::new());
        for (key, object) in observed {
            let is_other = || object.source.as_ref().is_none_or(|it| !own.contains(it));
            if shared.contains(&key.namespace) && object.spec.text().contains("\"secretRef\"") {
                secrets.entry(&key.namespace).or_insert(key);
            }
            if fleet.may_use(&key.namespace) && is_other() {
                by_namespace.entry(&key.namespace).or_insert(key);
            }
        }
        Self {
            by_namespace,
            secrets,
        }
    }

    fn of(&self, namespace: &Namespace) -> Option<&'a ObjectKey> {
        let mut all = self.by_namespace.iter();
        all.find(|(it, _)| it.is_within(namespace)).map(|it| *it.1)
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
    use kelson_model::declared::{ENVIRONMENT, Tenancy};
    use serde_json::{Value, json};

    use super::*;
    use crate::observed::ObservedObject;

    const NOW: WallTime = WallTime(100_000);

    fn fleet() -> Fleet {
        let key = ObjectKey::new(ENVIRONMENT, Namespace::default_namespace(), "preview");
        let each = json!({"branches": "preview/*", "max": 2, "expireAfter": "10s"});
        let spec = json!({"overlay": "preview", "each": each});
        Fleet::new(&key, &spec.into(), &Tenancy::default()).unwrap()
    }

    fn branch(name: &str, age: u64) -> Branch {
        Branch {
            name: format!("preview/{name}"),
            tip: "a".repeat(40).parse().unwrap(),
            committed: Some(WallTime(NOW.0 - age)),
        }
    }

    fn select(listing: Option<&[Branch]>, live: &[(&Instance, bool)]) -> BranchSelection {
        select_branches(&fleet(), listing, live, &Observed::default(), NOW)
    }

    fn names(selection: &BranchSelection) -> Vec<&str> {
        selection.instances.iter().map(|it| &*it.name).collect()
    }

    fn instance(name: &str) -> Instance {
        select(Some(&[branch(name, 0)]), &[]).instances.remove(0)
    }

    fn with_object(namespace: &str, spec: Value) -> BranchSelection {
        let key = ObjectKey::new("Service", namespace.parse().unwrap(), "db");
        let object = ObservedObject::assumed(key.clone(), spec.into(), "dev");
        let observed = Observed::unit(key, object);
        select_branches(&fleet(), Some(&[branch("a", 0)]), &[], &observed, NOW)
    }

    #[test]
    fn existing_instances_precede_new_ones_at_the_limit() {
        let listing = [branch("a", 4000), branch("b", 0), branch("z", 0)];
        let selection = select(Some(&listing), &[(&instance("z"), false)]);
        assert_eq!(names(&selection), ["a", "z"]);
        assert!(
            selection.warnings[0]
                .0
                .contains("preview/b has no instance")
        );
        assert_eq!(selection.wake, Some(WallTime(NOW.0 + 6000)));
    }

    #[test]
    fn an_instance_ends_with_its_branch_unless_it_is_suspended_or_the_listing_has_failed() {
        let (mut live, expired) = (instance("a"), [branch("a", 10_000)]);
        // It has had a recent commit, and is reset to an old one.
        assert_eq!(names(&select(Some(&expired), &[(&live, false)])), ["a"]);
        live.committed = expired[0].committed;
        for listing in [&expired[..], &[]] {
            assert!(
                select(Some(listing), &[(&live, false)])
                    .instances
                    .is_empty()
            );
            assert_eq!(names(&select(Some(listing), &[(&live, true)])), ["a"]);
        }
        assert_eq!(select(None, &[(&live, false)]).instances[0], live);
    }

    #[test]
    fn a_suspended_instance_loses_the_destinations_that_its_fleet_no_longer_allows() {
        let live = Instance {
            allow_to: serde_json::from_value(json!([{"namespace": "staging"}])).unwrap(),
            ..instance("a")
        };
        assert_eq!(select(None, &[(&live, true)]).instances, [instance("a")]);
    }

    #[test]
    fn an_instance_stays_while_its_branch_exists_even_if_the_pattern_has_changed() {
        let mut other = branch("a", 0);
        other.name = "feature/a".to_owned();
        let live = Instance {
            from: InstanceOrigin::Branch(other.name.clone()),
            ..instance("a")
        };
        let selection = select(Some(&[other]), &[(&live, false)]);
        assert!(selection.warnings[0].0.contains("no longer matches"));
        assert_eq!(selection.instances, [live]);
    }

    #[test]
    fn an_instance_keeps_its_namespace_and_secrets_when_those_of_the_fleet_change() {
        let live = Instance {
            shared_secrets: Some("old".parse().unwrap()),
            ..instance("a")
        };
        let (key, spec) = (fleet().key_of("a"), json!({"namespace": "old/a"}));
        let object = ObservedObject::assumed(key.clone(), spec.into(), "Environment/preview");
        let (observed, listing) = (
            Observed::unit(key, object),
            [branch("a", 0), branch("b", 0)],
        );
        let found = select_branches(&fleet(), Some(&listing), &[(&live, false)], &observed, NOW);
        assert_eq!(found.instances, [live, instance("b")]);
        assert_eq!(Vec::from_iter(found.staying.keys()), ["a"]);
        let declared = fleet()
            .with_namespace(&found.staying["a"])
            .namespace_of("a");
        assert_eq!(declared.unwrap().as_str(), "old/a");
    }

    #[test]
    fn a_branch_takes_neither_the_name_nor_the_namespace_nor_the_secrets_of_another() {
        let both = select(Some(&[branch("A", 0), branch("a", 0)]), &[]);
        assert_eq!((both.instances.len(), both.warnings.len()), (1, 1));
        assert!(with_object("preview/a", json!({})).instances.is_empty());
        let shared = |spec| {
            with_object("preview", spec)
                .instances
                .remove(0)
                .shared_secrets
        };
        assert_eq!(shared(json!({})).unwrap().as_str(), "preview");
        assert_eq!(shared(json!({"secretRef": "password"})), None);
    }
}
