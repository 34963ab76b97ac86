//! Which allow lists apply to a template, and where its tasks can therefore run.
//!
//! The lists are those of the newest generation, plus what `policy_history.rs` lets old tasks keep.
//! *Guarantees*: no task with a list is launched on an agent that cannot enforce it.

use std::sync::Arc;

use kelson_model::capability::Capability;
use kelson_model::declared::ENVIRONMENT;
use kelson_model::object::Namespace;
use kelson_model::placement::{Constraint, NODE_ATTRIBUTE};
use kelson_model::policy::{Peer, Policy};
use kelson_model::policy_check::Owner;
use kelson_model::task_network::ROUTED;
use kelson_model::template::TaskTemplate;
use kelson_model::view::Explanation;

use super::State;
use crate::object::policy_history::{during_rollout, has_lists, last_with};
use crate::object::{Generation, Object};

/// The number in an [`Owner::RemovedTemplate`] is its generation times this, plus its index there.
const GENERATION_STRIDE: u64 = 1000;

impl State {
    /// The lists of a Namespace, a template or a preview, if it has any.
    pub fn policy_of(&self, owner: &Owner) -> Option<Policy> {
        match owner {
            Owner::Namespace(it) => self
                .declared(it.as_str())?
                .network
                .clone()
                .filter(Policy::restricts),
            Owner::Template(key, _) if key.kind == ENVIRONMENT => self.preview_policy(key),
            Owner::Template(key, index) => self
                .objects
                .get(key)?
                .newest_templates()
                .nth(*index as usize)?
                .network
                .policy(),
            Owner::RemovedTemplate(key, number) => {
                let object = self.objects.get(key)?;
                let generation = object.generation_of(number / GENERATION_STRIDE)?;
                let index = u32::try_from(number % GENERATION_STRIDE).ok()?;
                let old = generation.templates.get(index as usize)?;
                let id = *generation.template_ids.get(index as usize)?;
                match self.successor_of(object, index, id) {
                    Some(it) => during_rollout(
                        object,
                        generation.number,
                        old,
                        object.newest_templates().nth(it)?,
                    ),
                    None => old.network.policy(),
                }
            }
        }
    }

    /// The namespace and those of its ancestors that have lists.
    pub(crate) fn namespace_owners<'a>(
        &'a self,
        namespace: &'a Namespace,
    ) -> impl Iterator<Item = Owner> {
        namespace.ancestors().filter_map(|path| {
            self.declared(path)?
                .network
                .as_ref()
                .filter(|it| it.restricts())?;
            path.parse().ok().map(Owner::Namespace)
        })
    }

    /// The index that a template has in the newest generation, unless that has removed it.
    pub(crate) fn successor_of(&self, object: &Object, template: u32, id: u64) -> Option<usize> {
        let (own, newest) = (template as usize, object.history.last()?);
        let has_id = |it: &&Arc<Generation>| it.template_ids.get(own) == Some(&id);
        let old = object.history.iter().rev().find(has_id);
        let is_ambiguous = |it: &&Arc<Generation>| {
            it.number != newest.number && it.templates.len().max(newest.templates.len()) > 1
        };
        let Some(old) = old.filter(is_ambiguous) else {
            return Some(own);
        };
        // An item of a list is known by its name, and any other template by its place.
        let [old, new] = [old, newest].map(|generation| {
            let spec = generation.spec.value();
            let places = self.template_reader(&object.key).pointers(&spec);
            Vec::from_iter(places.iter().map(|place| {
                let [name, group] =
                    ["name", "group"].map(|it| spec.pointer(&format!("{place}/{it}")).cloned());
                let list = place.trim_end_matches(|it: char| name.is_some() && it.is_ascii_digit());
                (list.to_owned(), name, group)
            }))
        });
        new.iter()
            .position(|it| Some(it) == old.get(own))
            .or_else(|| newest.template_ids.iter().position(|it| *it == id))
    }

    /// The policies of the tasks that are launched from the template with this index and ID.
    pub fn policy_owners(&self, object: &Object, template: u32, id: u64) -> Vec<Owner> {
        self.owners_in_group(object, (template, id), Some(&[id]))
    }

    /// The same for a task whose group runs the templates with the IDs in `group`, so that a change
    /// of any of them replaces it. Without a group, the policies of the task that replaces it.
    pub(crate) fn owners_in_group(
        &self,
        object: &Object,
        (template, id): (u32, u64),
        group: Option<&[u64]>,
    ) -> Vec<Owner> {
        let outdated = |ids: &[u64]| {
            let last = last_with(object, ids).filter(|it| it.number != object.generation)?;
            let index = match last.template_ids.get(template as usize) == Some(&id) {
                true => template.into(),
                false => (0_u64..).zip(&last.template_ids).find(|it| *it.1 == id)?.0,
            };
            Some(Owner::RemovedTemplate(
                object.key.clone(),
                last.number * GENERATION_STRIDE + index,
            ))
        };
        let own = || {
            let Some(index) = self.successor_of(object, template, id) else {
                return outdated(&[id]);
            };
            let newest = Owner::Template(object.key.clone(), u32::try_from(index).ok()?);
            let old = group.and_then(outdated);
            Some(
                old.filter(|it| self.policy_of(it) != self.policy_of(&newest))
                    .unwrap_or(newest),
            )
        };
        let own = has_lists(object).then(own).flatten();
        let own = own.filter(|it| self.policy_of(it).is_some());
        self.namespace_owners(&object.key.namespace)
            .chain(own)
            .collect()
    }

    /// Whether one of these policies has an inbound list.
    pub(crate) fn restricts_inbound<'a>(
        &self,
        owners: impl IntoIterator<Item = &'a Owner>,
    ) -> bool {
        owners
            .into_iter()
            .filter_map(|it| self.policy_of(it))
            .any(|it| it.allow_from.is_some())
    }

    /// Explains why no agent could enforce the lists of a template.
    pub fn explain_unenforceable(
        &self,
        object: &Object,
        generation: u64,
        template: u32,
    ) -> Option<Explanation> {
        let (known, index) = (object.generation_of(generation)?, template as usize);
        let owner = self
            .policy_owners(object, template, *known.template_ids.get(index)?)
            .pop()?;
        let fix = if !known.templates.get(index)?.has_private_network() {
            "a container with a private network; use `run.image` without `run.network: host`"
        } else if !self.has_task_addresses() {
            "task addresses; set `network.taskAddresses` of the Cluster"
        } else {
            return None;
        };
        Some(Explanation {
            reason: "PolicyUnenforceable".to_owned(),
            message: format!(
                "generation {generation} cannot start tasks, and running ones may be unprotected: the network policy of {owner} needs {fix}"
            ),
        })
    }

    /// Adds the placement rules of policies. They are not stored, as that would replace tasks.
    pub(crate) fn with_policy_placement(
        &self,
        object: &Object,
        mut template: Arc<TaskTemplate>,
        owners: &[Owner],
    ) -> Arc<TaskTemplate> {
        if !owners.is_empty() {
            let rules = &mut Arc::make_mut(&mut template).placement;
            rules
                .constraints
                .push(Capability::TASK_NETWORK.constraint());
            // Only there are the clients of other nodes identified.
            let routed = Constraint {
                attribute: ROUTED.to_owned(),
                like: Some("*".to_owned()),
                ..Constraint::default()
            };
            let mut lists = owners
                .iter()
                .filter_map(|it| self.policy_of(it)?.allow_from);
            let names_clients =
                lists.any(|list| list.iter().any(|it| !matches!(it.peer, Peer::Cidr { .. })));
            // Its clients can follow a task that has no choice of node.
            let is_pinned =
                rules.constraints.iter().any(|it| {
                    it.attribute == NODE_ATTRIBUTE && (it.is.is_some() || it.with.is_some())
                }) || self.volumes_of(&object.key).next().is_some()
                    || object.shared_volumes().next().is_some();
            if names_clients && self.block_leases.len() > 1 && !is_pinned {
                rules.constraints.push(routed);
            } else if self.restricts_inbound(owners) {
                rules.preferences.push(routed);
            }
        } else if template.has_private_network() && self.preview_owner(object).is_some() {
            let rules = &mut Arc::make_mut(&mut template).placement;
            rules
                .preferences
                .push(Capability::TASK_NETWORK.constraint());
        }
        template
    }
}
