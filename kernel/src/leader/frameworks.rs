//! Activates the frameworks that the state declares, or records why it cannot.
//!
//! *Flow:* after each state change or component load, it reconciles the built-in frameworks, then
//! Framework objects that have a new generation or were waiting for a kind, for tasks to exit or
//! for a cluster version. *Guarantees:* a loading component blocks no other framework. An unusable
//! component leaves its predecessor active and its error in the state. Every member has the imports
//! of an active component. No framework failure stops this loop. *Assumes:* a quorum holds the
//! referenced blobs, and `component_loader.rs` loads them. *Caveats:* a failed proposal is retried
//! after a second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kelson_model::feature::Feature;
use kelson_model::framework::{Description, FrameworkFailureCause, FrameworkSpec, Limits};
use kelson_model::id::Digest;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::template::list_pointer;
use kelson_scheduler_api::ComponentLoadError;
use kelson_scheduling::preview::Fork;
use kelson_scheduling::preview::framework_upgrade_check::{dry_run, replaced};
use kelson_scheduling::round::TurnEligibility;
use kelson_state::command::{
    Command, EndProbation, FailFramework, InstallFramework, UpgradeFramework, activation_error,
    was_rolled_back,
};
use kelson_state::version::template_lists_unsupported;
use kelson_state::{Reply, State};
use kelson_trust::check_certified;
use serde::Deserialize;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::handle::config::BuiltIn;
use crate::handle::leader_term::LeaderTerm;
use crate::handle::proposals::SubmitError;
use crate::handle::throttled_watch::ThrottledWatch;
use crate::storage::blob_store::BlobError;
use kelson_kernel_raft::ProposeError;
use kelson_kernel_runtime::blocking::blocking;

/// Delay before retrying a failed proposal.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Watchdog deadline for reading or activating one component.
const STEP_DEADLINE: Duration = Duration::from_secs(60);

/// The time within which a new leader has processed its seats' pending changes.
const FIRST_ROUND: Duration = Duration::from_secs(5);

/// The result of reconciling one framework.
enum InstallOutcome {
    /// It is active or has failed permanently.
    Settled,
    /// Its component is still being loaded.
    Loading,
    /// It waits for the state to change.
    Waiting(Box<InstallFramework>),
    /// It waits for the cluster version of this feature.
    Unsupported(Feature),
    /// A transient error on this node prevented it.
    Retry,
}

/// The leader loop that activates frameworks. Returns when the log stops.
pub async fn run_frameworks(kernel: LeaderTerm) {
    let mut view = ThrottledWatch::new(kernel.watch());
    let mut components = kernel.watch_components();
    let watchdog = kernel.watchdog().register("frameworks");
    let mut built_in: Vec<(BuiltIn, Option<Box<InstallFramework>>)> = (kernel.config().built_in)
        .iter()
        .map(|boxed| (boxed.clone(), None))
        .collect();
    let mut outcomes: BTreeMap<ObjectKey, (u64, InstallOutcome)> = BTreeMap::new();
    let (began, mut active) = (Instant::now(), view.latest().frameworks.clone());
    loop {
        let state = view.latest();
        // A hold comes from a dry run against the then active component, so recheck it when that
        // changes.
        for (key, before) in &std::mem::replace(&mut active, state.frameworks.clone()) {
            let held = state
                .frameworks
                .get(key)
                .filter(|it| it.cause == FrameworkFailureCause::Unconfirmed);
            if held.is_some_and(|it| it.component != before.component) {
                outcomes.remove(key);
            }
        }
        let mut needs_retry = false;
        let mut left = Vec::new();
        for (boxed, waiting) in built_in {
            watchdog.working(&format!("looks at {}", boxed.name), STEP_DEADLINE);
            let outcome = match waiting {
                Some(install) if activation_error(&state, &install).is_some() => {
                    Ok(InstallOutcome::Waiting(install))
                }
                Some(install) => activate(&kernel, *install).await,
                None => install_built_in(&kernel, boxed.clone()).await,
            };
            match outcome {
                Ok(InstallOutcome::Settled) => {}
                Ok(InstallOutcome::Loading | InstallOutcome::Unsupported(_)) => {
                    left.push((boxed, None));
                }
                Ok(InstallOutcome::Waiting(install)) => left.push((boxed, Some(install))),
                Ok(InstallOutcome::Retry) => {
                    needs_retry = true;
                    left.push((boxed, None));
                }
                Err(error) if error.has_stopped() => return,
                Err(error) => {
                    warn!(framework = %boxed.name, %error, "retrying the built-in framework");
                    needs_retry = true;
                    left.push((boxed, None));
                }
            }
        }
        built_in = left;
        outcomes.retain(|key, _| state.objects.contains_key(key));
        for (key, generation) in pending_frameworks(&state, &outcomes) {
            watchdog.working(&format!("looks at {key}"), STEP_DEADLINE);
            let waiting = match outcomes.remove(&key) {
                Some((known, InstallOutcome::Waiting(install))) if known == generation => {
                    Some(install)
                }
                Some(_) | None => None,
            };
            let outcome = match waiting {
                Some(install) => activate(&kernel, *install).await,
                None => install_object(&kernel, &state, &key).await,
            };
            match outcome {
                Ok(InstallOutcome::Retry) => needs_retry = true,
                Ok(InstallOutcome::Loading) => {}
                Ok(outcome) => {
                    outcomes.insert(key, (generation, outcome));
                }
                Err(error) if error.has_stopped() => return,
                Err(error) => {
                    warn!(framework = %key, %error, "retrying the framework");
                    needs_retry = true;
                }
            }
        }
        end_probations(&kernel, &state, began.elapsed()).await;
        let needs_retry = needs_retry || !state.probations.is_empty();
        watchdog.waiting(
            "for a change",
            needs_retry.then_some(RETRY_DELAY.saturating_mul(10)),
        );
        tokio::select! {
            changed = view.changed() => if changed.is_err() { return },
            _ = components.changed() => {}
            () = tokio::time::sleep(RETRY_DELAY), if needs_retry => {}
        }
    }
}

/// Ends completed probations of components that are not failing. A failed proposal is retried in
/// the next pass. A new leader knows of no failures until the seats have had a turn.
async fn end_probations(kernel: &LeaderTerm, state: &State, led_for: Duration) {
    for (key, probation) in &state.probations {
        let fails = || {
            let memory = kernel.memory();
            let mut seats = state.seats_of(key).map(|seat| &seat.id);
            let is_unknown = |seat| match memory.eligibility(state, seat, kernel.now()) {
                TurnEligibility::Idle { .. } => led_for < FIRST_ROUND,
                TurnEligibility::Loading => true,
                _ => led_for < STEP_DEADLINE,
            };
            seats.any(|it| {
                probation.counts_failures_in(&it.namespace)
                    && (memory.failing(state, it).is_some() || is_unknown(it))
            })
        };
        if state.is_probation_complete(key, kernel.now()) && !fails() {
            let end = EndProbation {
                key: key.clone(),
                since: probation.since,
                failure: None,
            };
            if let Err(error) = kernel.propose(Command::EndProbation(end)).await {
                warn!(framework = %key, %error, "cannot end its probation; retrying");
            }
        }
    }
}

/// Framework objects that have an unreconciled generation or have stopped waiting.
fn pending_frameworks(
    state: &State,
    outcomes: &BTreeMap<ObjectKey, (u64, InstallOutcome)>,
) -> Vec<(ObjectKey, u64)> {
    let of_kind = state
        .objects_of_kind("Framework")
        .filter(|(_, object)| !object.is_removed);
    of_kind
        .filter(|(key, object)| match outcomes.get(key) {
            Some((generation, _)) if *generation != object.generation => true,
            Some((_, InstallOutcome::Waiting(install))) => {
                activation_error(state, install).is_none()
            }
            Some((_, InstallOutcome::Unsupported(feature))) => {
                state.has(*feature) || !state.frameworks.contains_key(*key)
            }
            // It may have been deleted and re-created between passes.
            Some((_, InstallOutcome::Settled)) => !state.frameworks.contains_key(*key),
            Some((_, InstallOutcome::Loading | InstallOutcome::Retry)) | None => true,
        })
        .map(|(key, object)| (key.clone(), object.generation))
        .collect()
}

async fn install_built_in(
    kernel: &LeaderTerm,
    built_in: BuiltIn,
) -> Result<InstallOutcome, SubmitError> {
    let key = ObjectKey::new("Framework", Namespace::default_namespace(), &built_in.name);
    let options = InstallOptions {
        namespaces: Vec::new(),
        limits: built_in.limits,
        config: "null".to_owned(),
        generation: None,
        is_built_in: true,
    };
    if !kernel.components().contains(&built_in.digest) {
        // A new cluster learns the kinds now, so that it need not wait for the compiler. Turns
        // begin once the component is loaded, and a failure to load it is recorded then.
        let is_new = !kernel.state().frameworks.contains_key(&key);
        if let Some(description) = built_in.description.filter(|_| is_new) {
            let install = options.command(kernel, key, built_in.digest, description);
            activate(kernel, install).await?;
        }
        return Ok(InstallOutcome::Loading);
    }
    install(kernel, key, built_in.digest, built_in.component, options).await
}

/// A framework's settings, apart from its component.
struct InstallOptions {
    namespaces: Vec<Namespace>,
    limits: Limits,
    config: String,
    /// The generation of its object.
    generation: Option<u64>,
    is_built_in: bool,
}

impl InstallOptions {
    fn command(
        self,
        kernel: &LeaderTerm,
        key: ObjectKey,
        component: Digest,
        description: Description,
    ) -> InstallFramework {
        InstallFramework {
            key,
            component,
            description,
            namespaces: self.namespaces,
            limits: self.limits,
            config: self.config,
            is_built_in: self.is_built_in,
            ceiling: Some(kernel.config().ceiling.clone()),
            generation: self.generation,
        }
    }
}

async fn install_object(
    kernel: &LeaderTerm,
    state: &State,
    key: &ObjectKey,
) -> Result<InstallOutcome, SubmitError> {
    let Some(object) = state.objects.get(key) else {
        return Ok(InstallOutcome::Settled);
    };
    let generation = Some(object.generation);
    if was_rolled_back(state, key, generation) {
        return Ok(InstallOutcome::Settled);
    }
    let refuse_for = |cause: FrameworkFailureCause, component: Digest, reason: String| {
        let fault = FailFramework {
            generation,
            ..FailFramework::new(key.clone(), component, cause, &reason)
        };
        record_failure(kernel, fault)
    };
    let refuse =
        |component, reason| refuse_for(FrameworkFailureCause::BadComponent, component, reason);
    let spec = match FrameworkSpec::deserialize(object.spec.value()) {
        Ok(spec) => spec,
        Err(error) => {
            let reason = format!("the specification cannot be read: {error}");
            return refuse(Digest::of(b""), reason).await;
        }
    };
    let Some(digest) = spec.digest else {
        let reason = format!("{} is not pinned by a digest", spec.component.path);
        return refuse(Digest::of(b""), reason).await;
    };
    if let Some(wanted) = &spec.certified {
        let file = wanted.digest.clone().unwrap_or(Digest::of(b""));
        let checked = match kernel.read_blob(&file).await {
            Ok(file) => check_certified(&file, &digest, wanted),
            Err(BlobError::Io { .. } | BlobError::Unavailable { .. }) => {
                return Ok(InstallOutcome::Retry);
            }
            Err(error) => Err(format!("{} cannot be read: {error}", wanted.path)),
        };
        if let Err(reason) = checked {
            let cause = match state.has(Feature::Probation) {
                true => FrameworkFailureCause::NotCertified,
                false => FrameworkFailureCause::NotAllowed,
            };
            return refuse_for(cause, digest, reason).await;
        }
    }
    if !kernel.components().contains(&digest) {
        return Ok(InstallOutcome::Loading);
    }
    let reason = match kernel.read_blob(&digest).await {
        Ok(component) => {
            let options = InstallOptions {
                namespaces: spec.namespaces,
                limits: spec.limits,
                config: spec.config.to_string(),
                generation,
                is_built_in: false,
            };
            return install(kernel, key.clone(), digest, component.into(), options).await;
        }
        Err(error @ (BlobError::Io { .. } | BlobError::Unavailable { .. })) => {
            warn!(framework = %key, %error, "cannot read the component; retrying");
            return Ok(InstallOutcome::Retry);
        }
        Err(error) => error.to_string(),
    };
    refuse(digest, reason).await
}

/// Obtains a loaded component's description and activates the framework.
async fn install(
    kernel: &LeaderTerm,
    key: ObjectKey,
    digest: Digest,
    component: Bytes,
    options: InstallOptions,
) -> Result<InstallOutcome, SubmitError> {
    let host = kernel.host().clone();
    let wanted = (digest.clone(), options.limits.clone());
    let loaded =
        blocking(move || host.load_on_demand(&wanted.0, Arc::new(component), &wanted.1)).await;
    let reason = match loaded {
        Ok(Ok(description)) => {
            info!(framework = %key.name, component = %digest, "component loaded");
            if let Some(outcome) = check_imports(kernel, &key, &digest, &options).await? {
                return Ok(outcome);
            }
            let install = options.command(kernel, key, digest, description);
            return activate(kernel, install).await;
        }
        Ok(Err(fault @ ComponentLoadError::NotCompiled(_))) => {
            warn!(framework = %key.name, component = %digest, %fault, "retrying the component");
            return Ok(InstallOutcome::Retry);
        }
        Ok(Err(fault)) => fault.to_string(),
        Err(error) => error.to_string(),
    };
    let fault = FailFramework {
        is_built_in: options.is_built_in,
        generation: options.generation,
        ..FailFramework::new(key, digest, FrameworkFailureCause::BadComponent, &reason)
    };
    record_failure(kernel, fault).await
}

/// Refuses a loaded component that an older member could not load. Returns `None` if all can.
async fn check_imports(
    kernel: &LeaderTerm,
    key: &ObjectKey,
    digest: &Digest,
    options: &InstallOptions,
) -> Result<Option<InstallOutcome>, SubmitError> {
    // Built-in schedulers import only released functions, and checking would load their code.
    if options.is_built_in {
        return Ok(None);
    }
    let (host, component) = (kernel.host().clone(), digest.clone());
    let version = kernel.state().cluster_version;
    let import = match blocking(move || host.fork().unsupported_import(&component, version)).await {
        Ok(Ok(Some(import))) => import,
        Ok(Ok(None)) => return Ok(None),
        Ok(Err(_)) | Err(_) => {
            warn!(framework = %key.name, component = %digest, "cannot check its imports; retrying");
            return Ok(Some(InstallOutcome::Retry));
        }
    };
    let (cause, reason) = (FrameworkFailureCause::NotAllowed, import.to_string());
    let fault = FailFramework {
        generation: options.generation,
        ..FailFramework::new(key.clone(), digest.clone(), cause, &reason)
    };
    record_failure(kernel, fault).await?;
    Ok(Some(InstallOutcome::Unsupported(import.feature)))
}

/// Proposes a framework's installation or upgrade. If `apply` objects, it is retried once the
/// objection clears.
async fn activate(
    kernel: &LeaderTerm,
    install: InstallFramework,
) -> Result<InstallOutcome, SubmitError> {
    let state = kernel.state();
    let command = match replaced(&state, &install).cloned() {
        None => Command::InstallFramework(Box::new(for_cluster_version(&state, &install))),
        Some(before) => match upgrade(kernel, state, before, &install).await {
            Some(command) => command,
            None => return Ok(InstallOutcome::Retry),
        },
    };
    let is_upgrade = matches!(command, Command::UpgradeFramework(_));
    let has_to_wait = matches!(&command, Command::FailFramework(it) if it.cause != FrameworkFailureCause::Unconfirmed)
        || matches!(&command, Command::InstallFramework(it) if **it != install);
    match kernel.propose(command).await {
        Ok(Reply::Refused(_)) if is_upgrade => Ok(InstallOutcome::Retry),
        Ok(_) => {
            let is_waiting = has_to_wait || activation_error(&kernel.state(), &install).is_some();
            Ok(if is_waiting {
                InstallOutcome::Waiting(Box::new(install))
            } else {
                InstallOutcome::Settled
            })
        }
        Err(SubmitError::Propose(ProposeError::TooLarge { bytes })) => {
            let reason = format!(
                "its description and configuration total {bytes} bytes; the limit is {}",
                kelson_kernel_raft::MAX_PAYLOAD_BYTES
            );
            let fault = FailFramework {
                is_built_in: install.is_built_in,
                generation: install.generation,
                ..FailFramework::new(
                    install.key,
                    install.component,
                    FrameworkFailureCause::TooLarge,
                    &reason,
                )
            };
            record_failure(kernel, fault).await
        }
        Err(error) => Err(error),
    }
}

/// Omits a built-in framework's template lists until the cluster version supports them, since it
/// has no previous component to fall back on.
fn for_cluster_version(state: &State, install: &InstallFramework) -> InstallFramework {
    let mut known = install.clone();
    if install.is_built_in && template_lists_unsupported(state, &install.description).is_some() {
        for kind in &mut known.description.kinds {
            kind.templates
                .retain(|pointer| list_pointer(pointer).is_none());
        }
    }
    known
}

/// Dry-runs a replacement component and returns the command to propose, or `None` to retry later.
async fn upgrade(
    kernel: &LeaderTerm,
    state: State,
    replaces: Digest,
    install: &InstallFramework,
) -> Option<Command> {
    let hold = |cause, why: String| {
        let (key, component) = (install.key.clone(), install.component.clone());
        Command::FailFramework(FailFramework {
            generation: install.generation,
            ..FailFramework::new(key, component, cause, &why)
        })
    };
    if let Some((cause, why)) = activation_error(&state, install) {
        return Some(hold(cause, why));
    }
    let object = state.objects.get(&install.key);
    let object = object.filter(|it| Some(it.generation) == install.generation);
    let object = object.filter(|_| kernel.components().contains(&replaces))?;
    let spec = FrameworkSpec::deserialize(object.spec.value()).ok()?;
    let (fork, host) = (
        Fork::new(&state, kernel.now(), kernel.wall()),
        kernel.host().clone(),
    );
    let (before, tried) = (replaces.clone(), install.clone());
    let verdict = blocking(move || dry_run(&fork, &|| host.fork(), &before, &tried));
    let verdict = verdict.await.ok()?;
    let is_confirmed = spec.confirmed.as_ref() == Some(&install.component);
    match verdict.held.filter(|_| !is_confirmed) {
        Some(why) => Some(hold(FrameworkFailureCause::Unconfirmed, why)),
        None => Some(Command::UpgradeFramework(Box::new(UpgradeFramework {
            install: install.clone(),
            replaces,
            dry_run: verdict.dry_run,
            probation: spec.probation.unwrap_or(FrameworkSpec::PROBATION),
        }))),
    }
}

async fn record_failure(
    kernel: &LeaderTerm,
    fault: FailFramework,
) -> Result<InstallOutcome, SubmitError> {
    warn!(framework = %fault.key.name, component = %fault.component, reason = %fault.reason, "component refused");
    kernel.propose(Command::FailFramework(fault)).await?;
    Ok(InstallOutcome::Settled)
}
