//! Validates manifests with a member's loaded schedulers and secret keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kelson_kernel::Kernel as Member;
use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_model::secret::{KeyView, SecretName};
use kelson_model::spec::Spec;
use kelson_reconciler::{Problem, UnusableSecret, Validator, change_baseline};
use kelson_scheduler_api::SchedulerHost;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::timeout_at;

/// The total time that validation waits for an active component to load on this member. Loading
/// usually takes seconds, but if this node cannot compile it, syncing would otherwise block
/// forever.
const COMPONENT_LOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// Validates specifications with the active frameworks.
pub(crate) struct FrameworkValidator {
    member: Member,
    runtime: Handle,
    /// The deadline for each component that was not loaded when first needed.
    deadlines: Mutex<BTreeMap<Digest, tokio::time::Instant>>,
}

impl FrameworkValidator {
    pub(crate) fn new(member: Member) -> Self {
        Self {
            member,
            runtime: Handle::current(),
            deadlines: Mutex::default(),
        }
    }

    /// Waits until a component is loaded or found invalid; returns whether that happened in time.
    fn wait_for(&self, component: &Digest) -> bool {
        let mut built_in = self.member.config().built_in.iter();
        let limit = match built_in.any(|it| it.digest == *component) {
            true => Duration::from_millis(kelson_scheduler_api::COMPILE_TIMEOUT.0),
            false => COMPONENT_LOAD_TIMEOUT,
        };
        let deadline = {
            let mut deadlines = self.deadlines.lock();
            let begin = || tokio::time::Instant::now() + limit;
            *deadlines.entry(component.clone()).or_insert_with(begin)
        };
        let components = self.member.watch_components();
        self.runtime
            .block_on(wait_until_loaded(components, component, deadline))
    }
}

async fn wait_until_loaded(
    mut components: watch::Receiver<Arc<BTreeSet<Digest>>>,
    component: &Digest,
    deadline: tokio::time::Instant,
) -> bool {
    let loaded = components.wait_for(|components| components.contains(component));
    let loaded = timeout_at(deadline, loaded).await;
    loaded.is_ok_and(|loaded| loaded.is_ok())
}

impl Validator for FrameworkValidator {
    fn cluster_version(&self) -> Option<u32> {
        Some(self.member.state().cluster_version)
    }

    fn keys(&self) -> Vec<KeyView> {
        self.member.secret_keys()
    }

    fn check_secret(&self, secret: &SecretName, file: &[u8]) -> Result<(), UnusableSecret> {
        let checked = self.member.check_secret(secret, file);
        checked.map_err(|error| UnusableSecret {
            why: error.to_string(),
            is_transient: error.is_transient(),
        })
    }

    fn validate(&self, key: &ObjectKey, spec: &Spec) -> Vec<Problem> {
        loop {
            let state = self.member.state();
            let framework = state.framework_for(&key.kind, &key.namespace);
            let Some(component) = framework.and_then(|framework| framework.component.as_ref())
            else {
                return Vec::new();
            };
            // After an upgrade the state briefly names the previous release's built-in component,
            // which this binary does not have.
            let mut built_in = self.member.config().built_in.iter();
            let own = built_in
                .find(|it| framework.is_some_and(|of| of.is_built_in && of.key.name == it.name));
            let component = own.map_or(component, |it| &it.digest);
            let known = state.objects.get(key);
            if !self.member.components().contains(component) {
                if known.is_some_and(|known| known.desired == Some(spec.digest())) {
                    // This specification was validated when it was accepted, so it need not wait
                    // for the component.
                    return Vec::new();
                }
                if !self.wait_for(component) {
                    // Results are cached, so a "cannot validate" error would persist after the
                    // component loads. Its scheduler sees the object once it is loaded.
                    tracing::warn!(object = %key, %component, "the component is not loaded; validated against the schema only");
                    return Vec::new();
                }
            }
            let kind = framework.and_then(|framework| framework.kind(&key.kind));
            let may_stay = kind.is_some_and(|(_, kind)| kind.has_ordered_removal());
            let known = known.filter(|it| !it.is_removed || may_stay);
            let old = known.and_then(|it| {
                let is_manual = it.by_hand.is_some();
                change_baseline(spec, &it.spec, is_manual, it.generation, it.good_generation)
            });
            let problems =
                validate_spec(self.member.host().as_ref(), component, &key.kind, spec, old);
            if problems.is_empty() || self.member.components().contains(component) {
                return problems;
            }
            // Another component became active and this one was unloaded, so retry.
        }
    }
}

/// Has a component validate a specification. A failure of the component is returned as a problem.
pub fn validate_spec(
    host: &dyn SchedulerHost,
    component: &Digest,
    kind: &str,
    spec: &Spec,
    before: Option<&Spec>,
) -> Vec<Problem> {
    match host.validate_change(component, kind, spec.text(), before.map(Spec::text)) {
        Ok(problems) => problems
            .into_iter()
            .map(|problem| Problem {
                pointer: problem.pointer,
                message: problem.message,
            })
            .collect(),
        Err(fault) => vec![Problem {
            pointer: String::new(),
            message: format!("the framework cannot validate it: {fault}"),
        }],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_component_that_cannot_be_loaded_is_waited_for_until_a_deadline() {
        let (known, components) = watch::channel(Arc::<BTreeSet<Digest>>::default());
        let birds = Digest::of(b"birds");
        let deadline = tokio::time::Instant::now() + COMPONENT_LOAD_TIMEOUT;
        assert!(!wait_until_loaded(components.clone(), &birds, deadline).await);
        known.send_replace(Arc::new(BTreeSet::from([birds.clone()])));
        assert!(wait_until_loaded(components, &birds, deadline).await);
    }
}
