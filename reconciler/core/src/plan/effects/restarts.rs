//! Finds the running workloads that a new security rule or a revoked grant would forbid. Their
//! tasks keep running, but the kernel starts no replacement.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::backup_store::StoreSpec;
use kelson_model::grants::missing_grants;
use kelson_model::namespace::{NAMESPACE, declared_namespace};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::task_security::TaskSecurity;
use kelson_model::template::TaskTemplate;

use super::effect::{Effect, EffectKind};
use crate::manifest::{Kinds, LoadedCommit, security_rules};
use crate::observed::{Observed, ObservedObject};
use crate::plan::model::{Step, StepKind};

type Rules = BTreeMap<Namespace, TaskSecurity>;

pub(super) fn effects(
    steps: &[&Step],
    loaded: &LoadedCommit,
    observed: &Observed,
    kinds: &Kinds,
) -> Vec<Effect> {
    let declarations = steps.iter().filter(|it| it.object.kind == NAMESPACE);
    let changed = declarations.filter_map(|step| {
        let key = &step.object;
        let old = observed
            .get(key)
            .and_then(|it| security_rules(key, &it.spec));
        let new = loaded.object(key);
        let new = new.and_then(|it| security_rules(key, &it.desired.spec));
        (step.kind != StepKind::Transfer && old != new).then_some(())?;
        Some((declared_namespace(key)?, (key, new.map(|it| it.1))))
    });
    let changed: BTreeMap<Namespace, _> = changed.collect();
    if changed.is_empty() {
        return Vec::new();
    }
    let all = observed.values();
    let before: Rules = all
        .filter_map(|it| security_rules(&it.key, &it.spec))
        .collect();
    let mut after = before.clone();
    for (namespace, (_, rules)) in &changed {
        after.insert(namespace.clone(), rules.clone().unwrap_or_default());
    }
    let steps: BTreeMap<&ObjectKey, StepKind> =
        steps.iter().map(|it| (&it.object, it.kind)).collect();
    let effects = observed.values().filter_map(|live| {
        let key = &live.key;
        let (cause, _) = key.namespace.ancestors().find_map(|it| changed.get(it))?;
        let spec = match steps.get(key) {
            Some(StepKind::Delete) => return None,
            Some(StepKind::Update) => &loaded.object(key)?.desired.spec,
            Some(StepKind::Create | StepKind::Move | StepKind::Transfer) | None => &live.spec,
        };
        if kinds.is_backup_store(&key.kind) {
            let is_directory = StoreSpec::from_spec(spec)?.is_directory();
            let is_lost = forbids_paths(live, &after) && !forbids_paths(live, &before);
            let message = format!("backups to {key} stop, because host paths are forbidden");
            let effect = Effect::new(EffectKind::RemovesProtection, cause, message);
            return (is_directory && is_lost).then_some(effect);
        }
        let templates = kinds.get(&key.kind)?.reader().read(&spec.value());
        let broken = templates.iter().flatten().find_map(|template| {
            let [old, new] = [&before, &after].map(|it| broken_rules(&key.namespace, template, it));
            new.difference(&old).next().cloned()
        })?;
        let message = format!("tasks of {key} could not restart: {broken}");
        Some(Effect::new(EffectKind::StopsRestarts, cause, message))
    });
    effects.collect()
}

fn forbids_paths(live: &ObservedObject, rules: &Rules) -> bool {
    let mut all = live
        .key
        .namespace
        .ancestors()
        .filter_map(|it| rules.get(it));
    all.any(TaskSecurity::forbids_host_paths)
}

/// Describes each rule that a template breaks, or may break.
fn broken_rules(namespace: &Namespace, template: &TaskTemplate, rules: &Rules) -> BTreeSet<String> {
    let missing = missing_grants(namespace, |it| rules.get(it), template);
    let mut broken: BTreeSet<String> = missing.iter().map(ToString::to_string).collect();
    // Only an agent knows the user of an image.
    let mut runs = template.runs();
    let has_unknown_user = runs.any(|it| it.image.is_some() && it.user.is_none());
    for path in namespace.ancestors() {
        let Some(own) = rules.get(path) else { continue };
        broken.extend(
            own.violations(path, template)
                .iter()
                .map(ToString::to_string),
        );
        if has_unknown_user && own.forbids_root() {
            broken.insert(format!(
                "namespace \"{path}\" forbids running as root (security.allowRoot), which its \
                 image may do without `run.user`"
            ));
        }
    }
    broken
}
