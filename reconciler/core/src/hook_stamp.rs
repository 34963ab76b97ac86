//! Stamps a hook's Job with a label and variables that record and trigger its runs.
//!
//! No manifest contains the stamp. The label records the source content for which the hook ran. Two
//! environment variables trigger the run, because a Job reruns when its template changes but not
//! when a label does.

use kelson_model::id::{Digest, Revision};
use kelson_model::image_pins::HOOK_VARIABLES;
use kelson_model::object::DesiredObject;
use serde_json::{Map, Value};

use crate::observed::ObservedObject;

/// The label with the digest of the source's content at the hook's last run. Without it, the hook
/// is due.
const RAN_FOR: &str = "kelson/ran-for";
/// The variable with the revision that triggered the run.
const REVISION: &str = HOOK_VARIABLES[0];
/// The variable with a number that increases with each run, so that one revision can trigger
/// several.
const RELEASE: &str = HOOK_VARIABLES[1];

/// Whether a hook has run, or runs, for this content of its source.
pub(crate) fn is_for(live: &ObservedObject, content: &Digest) -> bool {
    live.labels.get(RAN_FOR).map(String::as_str) == Some(content.hex())
}

/// Whether a hook is marked as due but has not started.
pub(crate) fn is_due(live: &ObservedObject) -> bool {
    !live.labels.contains_key(RAN_FOR)
}

/// Copies the live stamp to a hook, so that applying it does not rerun it.
pub(crate) fn preserve(hook: &mut DesiredObject, live: &ObservedObject) {
    match live.labels.get(RAN_FOR) {
        Some(content) => hook.labels.insert(RAN_FOR.to_owned(), content.clone()),
        None => hook.labels.remove(RAN_FOR),
    };
    let accepted = live.accepted_spec();
    let kept = |name| Some((name, accepted.pointer(&format!("/run/env/{name}"))?));
    set_variables(hook, [REVISION, RELEASE].into_iter().filter_map(kept));
}

/// Gives a hook a new stamp, so that applying it runs it.
pub(crate) fn renew(
    hook: &mut DesiredObject,
    live: Option<&ObservedObject>,
    content: &Digest,
    revision: Option<&Revision>,
) {
    let content = content.hex().to_owned();
    hook.labels.insert(RAN_FOR.to_owned(), content);
    let revision = revision.map(ToString::to_string).unwrap_or_default();
    let release = live.map_or(0, |live| live.generation).saturating_add(1);
    let variables = [(REVISION, revision), (RELEASE, release.to_string())];
    set_variables(hook, variables.map(|(name, text)| (name, text.into())));
}

/// The accepted hook, marked as due without triggering a run. Returns `None` if it is already due.
pub(crate) fn marked_due(live: &ObservedObject) -> Option<DesiredObject> {
    let mut hook = live.as_accepted();
    hook.labels.remove(RAN_FOR).map(|_| hook)
}

fn set_variables<'a>(hook: &mut DesiredObject, all: impl IntoIterator<Item = (&'a str, Value)>) {
    let mut spec = hook.spec.value();
    let Some(run) = spec.get_mut("run").and_then(Value::as_object_mut) else {
        return;
    };
    for (name, value) in all {
        if let Value::Object(env) = run.entry("env").or_insert_with(|| Map::new().into()) {
            env.insert(name.to_owned(), value);
        }
    }
    hook.spec = spec.into();
}
