//! Activates a framework's component, or records why it cannot be activated.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::backup_spec::BACKUP_STORE;
use kelson_model::code::Code;
use kelson_model::feature::Feature;
use kelson_model::framework::{
    Ceiling, Description, FrameworkClaim, FrameworkFailureCause, KindDescription, Limits,
    kind_conflict, name_conflict, serves,
};
use kelson_model::id::Digest;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::request::Refusal;
use kelson_model::route::ROUTE;
use kelson_model::text;
use kelson_model::volume::VOLUME;
use serde::Deserialize;

use super::commit_turn::pair_size;
use crate::compat;
use crate::context::Context;
use crate::lifecycle::{
    bind_objects, finish_unordered_removals, is_terminating, kinds_of, objects_of,
};
use crate::object::Object;
use crate::record::Framework;
use crate::reply::{Reply, refusal};
use crate::state::State;
use crate::version::template_lists_unsupported;

/// Activates a component.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InstallFramework {
    /// The framework's object.
    pub key: ObjectKey,
    /// The component; its blob is stored.
    pub component: Digest,
    /// Its self-description.
    pub description: Description,
    /// The namespaces it serves.
    pub namespaces: Vec<Namespace>,
    /// Its resource limits.
    pub limits: Limits,
    /// JSON text.
    pub config: String,
    /// Whether it is built in.
    pub is_built_in: bool,
    /// The limits that the proposer's operator sets for frameworks from git; `None` means
    /// unlimited.
    #[serde(default)]
    pub ceiling: Option<Ceiling>,
    /// The generation of the object that was evaluated; `None` if there is no object.
    #[serde(default)]
    pub generation: Option<u64>,
}

/// Records that a component could not be loaded. The previous one stays active.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FailFramework {
    /// The framework's object.
    pub key: ObjectKey,
    /// The component.
    pub component: Digest,
    /// The error message. With [`FrameworkFailureCause::Failing`], an empty one clears the failure.
    pub reason: String,
    /// The category of the failure.
    #[serde(default)]
    pub cause: FrameworkFailureCause,
    /// Whether it is built in.
    #[serde(default)]
    pub is_built_in: bool,
    /// The generation of the object that was evaluated; `None` if there is no object.
    #[serde(default)]
    pub generation: Option<u64>,
}

impl FailFramework {
    /// Creates the command, truncating `reason` to the stored length.
    pub fn new(
        key: ObjectKey,
        component: Digest,
        cause: FrameworkFailureCause,
        reason: &str,
    ) -> Self {
        Self {
            key,
            component,
            reason: text::message(reason),
            cause,
            is_built_in: false,
            generation: None,
        }
    }
}

form!(InstallFramework {
    key,
    component,
    description,
    namespaces,
    limits,
    config,
    is_built_in,
    ceiling,
    generation,
});
form!(FailFramework {
    key,
    component,
    reason,
    cause,
    is_built_in,
    generation
});

/// Checks that the framework is still declared. It may have been removed from git while its
/// component was loading.
fn ensure_declared(state: &State, key: &ObjectKey, is_built_in: bool) -> Result<(), Refusal> {
    let object = state.objects.get(key);
    if is_built_in || object.is_some_and(|object| !object.is_removed) {
        return Ok(());
    }
    Err(refusal(
        Code::NoSuchObject,
        format!("there is no {key}"),
        "see `kelson status -A`",
    ))
}

/// Why a framework cannot be activated now; `None` if it can.
///
/// Its name and kinds must be unique among active frameworks. One from git must not replace a
/// built-in one, may serve only its own namespace and descendants, must stay within the operator's
/// limits, and must keep the kinds that have live tasks. A terminating framework yields a kind to
/// one that serves all objects of that kind.
pub fn activation_error(
    state: &State,
    command: &InstallFramework,
) -> Option<(FrameworkFailureCause, String)> {
    let not_allowed = |reason| (FrameworkFailureCause::NotAllowed, reason);
    let others = || {
        let all = state.frameworks.values();
        all.filter(|other| other.key != command.key)
    };
    if let Some(reason) = built_in_conflict(state, &command.key).filter(|_| !command.is_built_in) {
        return Some(not_allowed(reason));
    }
    let keeps_its_name = |other: &&Arc<Framework>| {
        let mut kinds = other.description.iter().flat_map(|it| &it.kinds);
        !is_terminating(state, &other.key)
            || kinds.any(|kind| retains_kind(state, other, command, &kind.kind))
    };
    let kind_taken = |kind: &KindDescription| {
        let keeping = others().filter(|other| retains_kind(state, other, command, &kind.kind));
        kind_conflict(std::slice::from_ref(kind), keeping.map(claim))
    };
    let named = others().filter(keeps_its_name).map(claim);
    let taken = name_conflict(&command.key, named)
        .or_else(|| command.description.kinds.iter().find_map(kind_taken))
        .or_else(|| {
            displaces_built_in(
                state,
                command,
                ROUTE,
                Feature::Routes,
                state.routes().next().is_some(),
            )
        })
        .or_else(|| {
            let is_used = state
                .objects_of_kind(VOLUME)
                .any(|(key, _)| state.shared_volume_request(key).is_some());
            displaces_built_in(state, command, VOLUME, Feature::SharedVolumes, is_used)
        })
        .or_else(|| {
            let mut stores = state.objects_of_kind(BACKUP_STORE);
            let is_used =
                stores.any(|(key, _)| state.backup_store(&key.namespace, &key.name).is_ok());
            displaces_built_in(state, command, BACKUP_STORE, Feature::Backups, is_used)
        });
    if let Some(reason) = taken {
        return Some(not_allowed(reason));
    }
    if !command.is_built_in {
        let own = &command.key.namespace;
        let foreign = command.namespaces.iter().find(|root| !root.is_within(own));
        if let Some(foreign) = foreign {
            return Some(not_allowed(format!(
                "it requests namespace {foreign}, but a framework in namespace {own} can serve only that namespace and its children"
            )));
        }
        let active = others().filter(|other| !other.is_built_in && other.component.is_some());
        let limits = active.map(|other| &other.limits);
        let ceiling = command.ceiling.as_ref();
        if let Some(reason) = ceiling.and_then(|most| most.violation(&command.limits, limits)) {
            return Some(not_allowed(reason));
        }
    }
    let held = dropped_kind_in_use(state, command)
        .or_else(|| template_lists_unsupported(state, &command.description));
    held.map(|reason| (FrameworkFailureCause::Held, reason))
}

/// A framework's kind Route, Volume or BackupStore replaces the built-in one in all namespaces. So
/// that must be unused, and a tenant cannot make this choice for the others.
fn displaces_built_in(
    state: &State,
    command: &InstallFramework,
    kind: &str,
    feature: Feature,
    is_used: bool,
) -> Option<String> {
    let has_kind = command.description.kinds.iter().any(|it| it.kind == kind);
    if !has_kind
        || !state.has(feature)
        || state.frameworks.values().any(|it| it.kind(kind).is_some())
    {
        return None;
    }
    let source = state
        .objects
        .get(&command.key)
        .and_then(|it| it.source.as_deref());
    let why = if is_used {
        "is in use"
    } else if source.is_some_and(|it| state.tenancy(it).is_none_or(|it| !it.has_every_namespace()))
    {
        "only a source with access to all namespaces can replace"
    } else {
        return None;
    };
    Some(format!(
        "its kind {kind} has the name of a built-in kind that {why}"
    ))
}

/// The name and kinds that a framework holds exclusively.
fn claim(framework: &Arc<Framework>) -> FrameworkClaim<'_> {
    FrameworkClaim {
        namespace: &framework.key.namespace,
        name: &framework.key.name,
        is_active: framework.component.is_some(),
        description: framework.description.as_deref(),
    }
}

/// Whether another framework has a kind and does not yield it to this one.
fn retains_kind(state: &State, other: &Framework, command: &InstallFramework, kind: &str) -> bool {
    let mut provided = command.description.kinds.iter();
    let is_provided = provided.any(|it| it.kind == kind);
    let takes_over = |object: &Object| {
        let (key, namespaces) = (&command.key.namespace, &command.namespaces);
        is_provided && serves(key, namespaces, command.is_built_in, &object.key.namespace)
    };
    other.kind(kind).is_some()
        && (!is_terminating(state, &other.key)
            || !objects_of(state, &other.key, kind).all(takes_over))
}

/// Removes these kinds from terminating frameworks.
fn take_over_kinds(state: &mut State, by: &ObjectKey, kinds: &BTreeSet<String>) {
    let has_one = |it: &&Arc<Framework>| {
        it.key != *by
            && kinds.iter().any(|kind| it.kind(kind).is_some())
            && is_terminating(state, &it.key)
    };
    let leaving: Vec<Arc<Framework>> = state.frameworks.values().filter(has_one).cloned().collect();
    for framework in leaving {
        let mut framework = Arc::unwrap_or_clone(framework);
        if let Some(description) = &mut framework.description {
            let described = Arc::make_mut(description);
            described.kinds.retain(|it| !kinds.contains(&it.kind));
        }
        state.put_framework(framework);
    }
}

/// The error for a framework from git that has the key of a built-in one.
pub(crate) fn built_in_conflict(state: &State, key: &ObjectKey) -> Option<String> {
    let known = state.frameworks.get(key);
    known.is_some_and(|known| known.is_built_in).then(|| {
        format!(
            "framework {}/{} is built in, and cannot be replaced from git",
            key.namespace, key.name
        )
    })
}

/// The error for a kind that has live tasks and that the framework would no longer handle.
fn dropped_kind_in_use(state: &State, command: &InstallFramework) -> Option<String> {
    let kept: BTreeSet<&str> = command
        .description
        .kinds
        .iter()
        .map(|kind| kind.kind.as_str())
        .collect();
    let before = kinds_of(state, &command.key);
    before
        .iter()
        .filter(|kind| !kept.contains(kind.as_str()))
        .find_map(|kind| {
            let live = live_task_count(state, kind, &command.key);
            (live > 0).then(|| {
                format!(
                    "it no longer handles kind {kind}, which has {live} active tasks; remove those objects first"
                )
            })
        })
}

/// The number of live tasks of a kind that this framework handles.
fn live_task_count(state: &State, kind: &str, framework: &ObjectKey) -> u64 {
    objects_of(state, framework, kind)
        .filter_map(|object| object.workload)
        .map(|workload| state.counts_of(workload).live)
        .sum()
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &InstallFramework,
) -> Result<Reply, Refusal> {
    ensure_declared(state, &command.key, command.is_built_in)?;
    if !command.is_built_in {
        state.check_blob(&command.key, &command.component)?;
    }
    if !command.is_built_in && was_rolled_back(state, &command.key, command.generation) {
        let message = format!("{} was rolled back from this component", command.key);
        return Err(refusal(
            Code::NoSuchObject,
            message,
            "commit a different component",
        ));
    }
    if let Some((cause, reason)) = activation_error(state, command) {
        let (key, component) = (command.key.clone(), command.component.clone());
        let fault = FailFramework {
            is_built_in: command.is_built_in,
            generation: command.generation,
            ..FailFramework::new(key, component, cause, &reason)
        };
        return apply_failure(state, context, &fault);
    }
    activate(state, context, command);
    Ok(context.done(None))
}

/// Whether this generation of a Framework failed its probation, and so is not retried.
pub fn was_rolled_back(state: &State, key: &ObjectKey, generation: Option<u64>) -> bool {
    let known = state.frameworks.get(key);
    known.is_some_and(|it| {
        it.cause == FrameworkFailureCause::WentBack && it.fault_generation == generation
    })
}

/// Activates a validated component. Reactivating the one from before a probation ends the probation
/// and restores its key-value state.
pub(crate) fn activate(state: &mut State, context: &Context, command: &InstallFramework) {
    let framework = Framework {
        key: command.key.clone(),
        component: Some(command.component.clone()),
        description: Some(Arc::new(command.description.clone())),
        namespaces: command.namespaces.clone(),
        limits: command.limits.clone(),
        config: command.config.as_str().into(),
        is_built_in: command.is_built_in,
        fault: None,
        cause: FrameworkFailureCause::default(),
        fault_generation: None,
    };
    if state
        .frameworks
        .get(&command.key)
        .is_some_and(|known| **known == framework)
    {
        return;
    }
    let message = format!(
        "framework {} runs {} {}",
        command.key.name, command.description.name, command.description.version
    );
    state.push_event(context.event("FrameworkInstalled", Some(&command.key), message));
    if state.is_rollback_target(&command.key, &command.component) {
        state.change_seats(&command.key, |seat| {
            seat.pairs = seat.pairs_before.clone();
            let sizes = seat.pairs.iter().map(|(key, it)| pair_size(key, it.len()));
            seat.pairs_size = sizes.sum();
        });
        state.close_probation(&command.key);
    }
    // Kinds that it handled until now may pass to another framework.
    let mut kinds = kinds_of(state, &command.key);
    state.put_framework(framework);
    let provided = kinds_of(state, &command.key);
    take_over_kinds(state, &command.key, &provided);
    kinds.extend(provided);
    bind_objects(state, &kinds);
    finish_unordered_removals(state, context, &kinds);
}

pub(crate) fn apply_failure(
    state: &mut State,
    context: &Context,
    command: &FailFramework,
) -> Result<Reply, Refusal> {
    if command.cause == FrameworkFailureCause::Failing {
        // This concerns the active component, whatever git declares by now.
        record_failing(state, context, command);
        return Ok(context.done(None));
    }
    ensure_declared(state, &command.key, command.is_built_in)?;
    if !command.is_built_in && built_in_conflict(state, &command.key).is_some() {
        // The record belongs to the built-in framework, which has not failed.
        let message = format!(
            "framework {} from git cannot be activated: {}",
            command.key.name, command.reason
        );
        state.push_event(context.event("FrameworkFailed", Some(&command.key), message));
        return Ok(context.done(None));
    }
    record_failure(state, context, command);
    Ok(context.done(None))
}

/// Records that the active component is failing, or clears that. It hides no other failure.
fn record_failing(state: &mut State, context: &Context, command: &FailFramework) {
    let Some(known) = state.frameworks.get(&command.key).map(Arc::clone) else {
        return;
    };
    let is_on_probation = state.probations.contains_key(&command.key);
    let applies = !compat::ignores_component_failure(state.cluster_version, is_on_probation)
        && known.component.as_ref() == Some(&command.component)
        && (known.fault.is_none() || known.cause == FrameworkFailureCause::Failing);
    if applies && command.reason.is_empty() {
        clear_failure(state, &known);
    } else if applies {
        record_failure(state, context, command);
    }
}

/// Clears a framework's failure.
pub(crate) fn clear_failure(state: &mut State, framework: &Framework) {
    state.put_framework(Framework {
        fault: None,
        cause: FrameworkFailureCause::default(),
        fault_generation: None,
        ..framework.clone()
    });
}

/// Records a failure, and emits an event if it is new.
pub(crate) fn record_failure(state: &mut State, context: &Context, command: &FailFramework) {
    let mut framework = match state.frameworks.get(&command.key) {
        Some(framework) => Framework::clone(framework),
        None => Framework {
            key: command.key.clone(),
            component: None,
            description: None,
            namespaces: Vec::new(),
            limits: Limits::default(),
            config: "null".into(),
            is_built_in: command.is_built_in,
            fault: None,
            cause: FrameworkFailureCause::default(),
            fault_generation: None,
        },
    };
    let reason = text::message(&command.reason);
    let fault = Some((command.component.clone(), reason.clone()));
    // Ignore the message, which another release may word differently.
    let failed = framework.fault.as_ref().map(|(component, _)| component);
    let is_known = failed == Some(&command.component) && framework.cause == command.cause;
    if is_known && framework.fault == fault && framework.fault_generation == command.generation {
        return;
    }
    framework.fault_generation = command.generation;
    framework.fault = fault;
    if is_known {
        // Only the generation or the wording differs, so there is no event.
        state.put_framework(framework);
        return;
    }
    framework.cause = command.cause;
    let message = match command.cause {
        FrameworkFailureCause::BadComponent => format!(
            "the component of framework {} cannot be used: {reason}",
            command.key.name
        ),
        FrameworkFailureCause::TooLarge
        | FrameworkFailureCause::NotAllowed
        | FrameworkFailureCause::NotCertified => format!(
            "framework {} cannot be activated: {reason}",
            command.key.name
        ),
        FrameworkFailureCause::Held | FrameworkFailureCause::Unconfirmed => {
            format!("framework {} waits: {reason}", command.key.name)
        }
        FrameworkFailureCause::Failing => format!("framework {} fails: {reason}", command.key.name),
        FrameworkFailureCause::WentBack => format!(
            "framework {} was rolled back to the previous component: {reason}",
            command.key.name
        ),
    };
    state.push_event(context.event("FrameworkFailed", Some(&command.key), message));
    state.put_framework(framework);
}
