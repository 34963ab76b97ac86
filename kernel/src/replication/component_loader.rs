//! Preloads scheduler components on every member, so that a new leader can run them immediately.
//!
//! *Flow:* built-in, active and desired components are loaded in parallel. Followers therefore
//! compile a component at the same time as the leader, before it is activated. Unreferenced
//! components are unloaded, and a built-in one without seats is compiled but left on disk.
//! *Guarantees:* loading delays only the turns of that framework. A load error is logged and
//! surfaces as failures of the framework's seats. Missing blobs are fetched.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kelson_model::framework::{FrameworkSpec, Limits};
use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_scheduler_api::{COMPILE_TIMEOUT, ComponentLoadError};
use kelson_state::State;
use kelson_state::record::Framework;
use serde::Deserialize;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::warn;

use crate::handle::kernel::Kernel;
use crate::handle::throttled_watch::ThrottledWatch;
use crate::storage::blob_store::BlobError;
use kelson_kernel_runtime::blocking::blocking;

/// Watchdog deadline for loading one component.
const LOAD_DEADLINE: Duration =
    Duration::from_millis(COMPILE_TIMEOUT.0).saturating_add(Duration::from_secs(60));
/// Delay before retrying after a transient error.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Minimum number of parallel loads, so that one slow load does not block the others.
const MIN_CONCURRENCY: usize = 2;

/// A component that the state references, with its limits.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ComponentRef {
    framework: String,
    component: Digest,
    limits: Limits,
    /// Whether its code may stay on disk until it is called.
    is_unused: bool,
}

/// The built-in components.
fn built_ins(kernel: &Kernel) -> Vec<ComponentRef> {
    let all_built_in = kernel.config().built_in.iter();
    let named = all_built_in.map(|built_in| ComponentRef {
        framework: built_in.name.clone(),
        component: built_in.digest.clone(),
        limits: built_in.limits.clone(),
        is_unused: true,
    });
    named.collect()
}

fn is_unused(state: &State, framework: &Framework) -> bool {
    framework.is_built_in && state.seats_of(&framework.key).next().is_none()
}

/// The active components and their rollback targets.
fn active(state: &State) -> impl Iterator<Item = ComponentRef> + '_ {
    let before = state.probations.values().map(|it| &it.before);
    let frameworks = state.frameworks.values().chain(before);
    frameworks.filter_map(|framework| {
        Some(ComponentRef {
            framework: framework.key.name.clone(),
            component: framework.component.clone()?,
            limits: framework.limits.clone(),
            is_unused: is_unused(state, framework),
        })
    })
}

/// The components declared in git, whether active or not.
fn desired(state: &State) -> impl Iterator<Item = ComponentRef> + '_ {
    let objects = state.objects_of_kind("Framework");
    objects.filter_map(|(key, object)| {
        let spec = FrameworkSpec::deserialize(object.spec.value()).ok()?;
        Some(ComponentRef {
            framework: key.name.clone(),
            component: spec.digest?,
            limits: spec.limits,
            is_unused: false,
        })
    })
}

/// The generations of the Framework objects, to detect changes without parsing them.
fn generations(state: &State) -> Vec<(ObjectKey, u64)> {
    let objects = state.objects_of_kind("Framework");
    objects
        .map(|(key, object)| (key.clone(), object.generation))
        .collect()
}

/// Keeps the referenced components loaded until the log stops.
pub async fn run_component_loader(kernel: Kernel) {
    let watchdog = kernel.watchdog().register("components");
    let mut view = ThrottledWatch::new(kernel.watch());
    let permits = std::thread::available_parallelism().map_or(MIN_CONCURRENCY, usize::from);
    let permits = Arc::new(Semaphore::new(permits.max(MIN_CONCURRENCY)));
    let embedded = built_ins(&kernel);
    let (mut known, mut wanted) = (None, BTreeSet::new());
    // Whether each is still being loaded.
    let mut started: BTreeMap<ComponentRef, bool> = BTreeMap::new();
    let mut loading: JoinSet<(ComponentRef, bool)> = JoinSet::new();
    // The first built-in scheduler serves most workloads, so the other built-in ones leave it the
    // processors until its first attempt has ended.
    let mut deferred = embedded.get(1..).unwrap_or_default();
    loop {
        let state = view.latest();
        // Most states differ in tasks only, and there may be a thousand in a second.
        let newest = Some((
            state.frameworks.clone(),
            state.probations.clone(),
            generations(&state),
            Vec::from_iter(state.frameworks.values().map(|it| is_unused(&state, it))),
        ));
        if newest != known {
            known = newest;
            wanted = embedded.iter().cloned().collect();
            wanted.extend(active(&state));
            wanted.extend(desired(&state));
            let components = wanted.iter().map(|named| named.component.clone());
            kernel.retain_components(&components.collect());
        }
        drop(state);
        started.retain(|named, _| wanted.contains(named));
        for named in &wanted {
            if !started.contains_key(named) && !deferred.contains(named) {
                started.insert(named.clone(), true);
                loading.spawn(load(kernel.clone(), Arc::clone(&permits), named.clone()));
            }
        }
        let late = started.iter().filter(|(_, is_loading)| **is_loading);
        let late: Vec<&str> = late.map(|(named, _)| named.framework.as_str()).collect();
        if late.is_empty() {
            watchdog.waiting("for a change", None);
        } else {
            watchdog.working(&format!("loads {}", late.join(", ")), LOAD_DEADLINE);
        }
        tokio::select! {
            changed = view.changed() => if changed.is_err() { return },
            Some(ended) = loading.join_next(), if !loading.is_empty() => match ended {
                Ok((named, true)) => match started.get_mut(&named) {
                    Some(is_loading) => *is_loading = false,
                    // It is no longer referenced.
                    None => known = None,
                },
                Ok((named, false)) => {
                    started.remove(&named);
                }
                Err(error) => warn!(%error, "finished loading a component"),
            },
        }
        if embedded.first().and_then(|first| started.get(first)) != Some(&true) {
            deferred = &[];
        }
    }
}

/// Loads a component once a permit is free. Returns whether the outcome is final; if not, the
/// caller may retry immediately.
async fn load(
    kernel: Kernel,
    permits: Arc<Semaphore>,
    named: ComponentRef,
) -> (ComponentRef, bool) {
    let permit = permits.acquire_owned().await;
    let is_final = try_load(&kernel, &named).await;
    drop(permit);
    if is_final {
        kernel.mark_component_settled(named.component.clone());
    } else {
        sleep(RETRY_DELAY).await;
    }
    (named, is_final)
}

/// Loads a component. Returns true on success or permanent failure.
async fn try_load(kernel: &Kernel, named: &ComponentRef) -> bool {
    let ComponentRef {
        framework,
        component,
        limits,
        is_unused,
    } = named;
    let mut all_built_in = kernel.config().built_in.iter();
    let built_in = all_built_in.find(|built_in| built_in.digest == *component);
    let content = match built_in {
        Some(built_in) => built_in.component.clone(),
        None => match kernel.read_blob(component).await {
            Ok(content) => content.into(),
            Err(error) => {
                warn!(%framework, %component, %error, "the component cannot be read yet");
                return !matches!(error, BlobError::Io { .. } | BlobError::Unavailable { .. });
            }
        },
    };
    let host = kernel.host().clone();
    let (digest, limits, is_unused) = (component.clone(), limits.clone(), *is_unused);
    let load = move || match is_unused {
        true => host.load_on_demand(&digest, Arc::new(content), &limits),
        false => host.load(&digest, &content, &limits),
    };
    match blocking(load).await {
        Ok(Ok(_)) => true,
        Ok(Err(fault)) => {
            warn!(%framework, %component, %fault, "the component cannot be loaded");
            !matches!(fault, ComponentLoadError::NotCompiled(_))
        }
        Err(error) => {
            warn!(%framework, %component, %error, "cannot load a component");
            true
        }
    }
}
