//! Derives the restart policy of each task, and finds the tasks for which it has changed.
//!
//! Policies are not stored, so tasks that predate them need no migration.

use std::collections::{BTreeMap, BTreeSet};

use imbl::ordmap::DiffItem;
use kelson_model::feature::Feature;
use kelson_model::id::WorkloadId;
use kelson_model::namespace::NAMESPACE;
use kelson_model::restart::{RestartBackoff, RestartPolicy, RestartRule, RestartStage};
use kelson_model::template::LeaseExpiryPolicy;

use super::workloads::max_count;
use super::{State, find_template};
use crate::tasks::{Draft, TaskRef};

/// The policy of a template's tasks, and the launch variables that exclude one.
type TemplatePolicy = (RestartPolicy, BTreeMap<String, String>);

/// Derives policies from one state, and parses each specification only once.
#[derive(Debug, Default)]
pub struct RestartPolicies(BTreeMap<(WorkloadId, u64, u32), Option<TemplatePolicy>>);

impl RestartPolicies {
    /// The policy of a task; `None` if it must not restart in place.
    pub fn of(&mut self, state: &State, task: TaskRef<'_>) -> Option<RestartPolicy> {
        let entry = self
            .0
            .entry((task.workload(), task.generation(), task.template()));
        let (policy, unless) = entry
            .or_insert_with(|| template_policy(state, task))
            .as_ref()?;
        let is_excluded = unless
            .iter()
            .any(|(name, it)| task.variable(name) == Some(it));
        let restarts = task.restarts();
        (!is_excluded && task.stop().is_none()).then(|| RestartPolicy {
            answered: restarts.map_or(0, |it| it.count),
            is_declined: restarts.is_some_and(|it| it.stage == RestartStage::Declined),
            upstream: Some(policy.upstream.clone())
                .filter(|it| !it.is_empty() && task.variable(&format!("{it}_HOST")).is_some())
                .unwrap_or_default(),
            ..policy.clone()
        })
    }
}

fn template_policy(state: &State, task: TaskRef<'_>) -> Option<TemplatePolicy> {
    let object = state.object_of(task.workload())?;
    let kind = state.template_reader(&object.key).kind?;
    let rule = RestartRule::of(kind).ok()??;
    let (template, namespace) = (find_template(object, task)?, &object.key.namespace);
    let index = usize::try_from(task.template()).ok()?;
    let generation = object.generation_of(task.generation()).or_else(|| {
        let mut retained = object.history.iter();
        retained.find(|it| it.template_ids.get(index) == Some(&task.template_id()))
    })?;
    let spec = generation.spec.value();
    if !state.has(Feature::Restarts)
        || object.is_removed
        || template.unreachable.tasks == LeaseExpiryPolicy::Fence
        || !state.violations(namespace, template).is_empty()
        || !rule.selects(kind, &spec, index)
    {
        return None;
    }
    let is_replicated = kind.is_per_agent() || max_count(state, object).is_some_and(|it| it > 1);
    // The tasks of a group wait for the kernel together.
    let mut templates = generation.templates.iter().enumerate();
    let must_wait = templates.any(|(index, it)| {
        let has_state = it.has_local_data() || it.secrets().next().is_some();
        (has_state || it.unreachable.tasks == LeaseExpiryPolicy::Fence)
            && rule.selects(kind, &spec, index)
    });
    let declared = match index.checked_sub(1) {
        None => object.spec.pointer("/restart/policy"),
        Some(sidecar) => spec
            .pointer(&format!("/sidecars/{sidecar}/restartPolicy"))
            .cloned(),
    };
    let policy = RestartPolicy {
        backoff: RestartBackoff::read(&object.spec.pointer("/restart/backoff").unwrap_or_default()),
        is_replica: is_replicated && !must_wait,
        forbids_root: state.forbids_root(namespace),
        is_success_final: declared.is_some_and(|it| it == "onFailure"),
        upstream: match template.volumes.is_empty() {
            true => String::new(),
            false => rule.upstream,
        },
        ..RestartPolicy::default()
    };
    Some((policy, rule.unless_variables))
}

/// The tasks whose restart policy, priority or namespace rules differ from `before`.
pub(super) fn tasks_with_changed_policies(after: &State, before: &State) -> Vec<Draft> {
    let mut tasks = Vec::new();
    if !after.has(Feature::Restarts) {
        return tasks;
    }
    for workload in workloads_with_changed_inputs(after, before) {
        let (mut old, mut new) = (RestartPolicies::default(), RestartPolicies::default());
        let changed = after.live_tasks_of(workload).filter(|task| {
            let priority = |state: &State| state.priority_of(workload, task.template());
            let rules = |state: &State| {
                let namespace = &task.object().namespace;
                let limits = state
                    .object_of(workload)
                    .and_then(|it| find_template(it, *task))
                    .map(|it| it.limits);
                (
                    state.forbids_root(namespace),
                    limits
                        .unwrap_or_default()
                        .capped_at(state.max_limits(namespace)),
                )
            };
            task.stop().is_none()
                && (old.of(before, *task) != new.of(after, *task)
                    || priority(before) != priority(after)
                    || rules(before) != rules(after))
        });
        tasks.extend(changed.map(TaskRef::draft));
    }
    tasks
}

fn workloads_with_changed_inputs(after: &State, before: &State) -> BTreeSet<WorkloadId> {
    let are_kinds_changed = before.frameworks.diff(&after.frameworks).any(
        |it| !matches!(it, DiffItem::Update { old, new } if old.1.description == new.1.description),
    );
    if !before.has(Feature::Restarts) {
        return after.workloads.keys().copied().collect();
    }
    let (mut changed, mut has_namespace) = (BTreeSet::new(), false);
    if are_kinds_changed {
        let affected = after.workloads.iter().filter(|(_, key)| {
            let [old, new] = [before, after].map(|state| {
                let kind = state.template_reader(key).kind?;
                Some((
                    RestartRule::of(kind).ok()??,
                    kind.is_per_agent(),
                    &kind.count,
                ))
            });
            old != new
        });
        changed.extend(affected.map(|(workload, _)| *workload));
    }
    for item in before.objects.diff(&after.objects) {
        let object = match item {
            DiffItem::Update {
                old: (_, old),
                new: (_, new),
            } if (old.generation, old.is_removed) == (new.generation, new.is_removed) => {
                continue;
            }
            DiffItem::Update { new: (_, it), .. }
            | DiffItem::Add(_, it)
            | DiffItem::Remove(_, it) => it,
        };
        has_namespace |= object.key.kind == NAMESPACE;
        changed.extend(object.workload);
    }
    if has_namespace {
        let is_changed = |path: &str| before.declared(path) != after.declared(path);
        let all = after.workloads.iter();
        let affected = all.filter(|(_, key)| key.namespace.ancestors().any(is_changed));
        changed.extend(affected.map(|(workload, _)| *workload));
    }
    changed
}
