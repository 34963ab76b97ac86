//! `kelson apply`: applies a saved plan exactly as planned, and only once.
//!
//! With `approve: manual`, this approves the plan. Any other source is pinned to the plan's
//! revision.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;
use kelson_model::code::Code;
use kelson_model::declared::{self, ApprovalMode};
use kelson_model::id::{Digest, Revision};
use kelson_model::object::ObjectKey;
use kelson_model::overrides::{Order, SetOverride};
use kelson_model::quantity::Millis;
use kelson_model::reason::HoldReason;
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;
use kelson_reconciler::Mirror;
use kelson_reconciler_core::manifest::decode_lossy;
use kelson_reconciler_core::plan::{Plan, StepKind};
use kelson_reconciler_core::window::closed;
use serde::{Deserialize, Serialize};

use super::local::ManifestFlags;
use super::plan::{now_wall, observe};
use crate::commands::gitops::overrides::submit;
use crate::commands::gitops::source::print_result;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::files;
use crate::output::{eprint_line, sanitize};

/// Maximum size of a saved plan.
const MAX_BYTES: u64 = 64 << 20;
/// The default lifetime of an approval.
const DEFAULT_APPROVAL_TTL: Millis = Millis(24 * 60 * 60_000);

/// The arguments of `apply`.
#[derive(Debug, Args)]
pub(crate) struct Apply {
    /// Plan file from `kelson plan --out`
    file: PathBuf,
    /// Lifetime of the approval while it awaits a matching commit [default: 24h], or of the pin
    /// [default: no expiry]
    #[arg(long = "for", value_name = "DURATION")]
    lasts: Option<Millis>,
    /// Pin the revision even if it has a release that was rolled back
    #[arg(long)]
    anyway: bool,
}

/// A saved plan, with the state that it was computed against.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct SavedPlan {
    source: String,
    /// One line per object: its name, a tab, and its old and new version. An approval refers to the
    /// digest of these lines.
    changes: Vec<String>,
    /// For a source without manual approval, the revision to pin it to instead.
    pins: Option<Revision>,
    applied: Option<Revision>,
    /// The affected objects, each with its generation if it exists. A pin depends on the
    /// declarations of its source and repository, so those are included.
    touched: Vec<(ObjectKey, Option<u64>)>,
    /// The active component of each framework.
    components: BTreeMap<String, Option<Digest>>,
}

fn components(mirror: &Mirror) -> BTreeMap<String, Option<Digest>> {
    let all = mirror.frameworks();
    all.map(|it| {
        (
            format!("{}/{}", it.namespace, it.name),
            it.component.clone(),
        )
    })
    .collect()
}

fn is_manual(mirror: &Mirror, source: &str) -> bool {
    mirror.declaration(source).approve == ApprovalMode::Manual
}

/// Explains why a pin would not apply the planned manifests, with a hint.
fn pin_conflict(
    selection: &ManifestFlags,
    name: &str,
    mirror: &Mirror,
) -> Option<(String, &'static str)> {
    let declaration = mirror.declaration(name);
    if let Some(before) = declaration.preceding_environment(name) {
        let why = format!("{name} only receives commits that are promoted from {before}");
        return Some((why, "see `kelson promote`; `kelson pin` does not wait"));
    }
    // The directory of the repository that members were started with is unknown here.
    let is_declared = declared::source_key(&mirror.repository(name)).is_some();
    let is_other_directory = is_declared
        && selection.path.is_some()
        && selection.path != mirror.manifest_directory(name);
    let is_other_overlay = selection.overlay.is_some() && selection.overlay != declaration.overlay;
    (is_other_directory || is_other_overlay).then(|| {
        let why = format!("{name} declares a different directory or overlay");
        (why, "leave out --path and --overlay")
    })
}

/// Saves the plan of a revision, or of a working tree.
///
/// # Errors
/// The plan could not be applied, or the file cannot be written.
pub(crate) fn save(
    file: &Path,
    plan: &Plan,
    (selection, revision): (&ManifestFlags, Option<&Revision>),
    record: &SourceRecord,
    mirror: &Mirror,
) -> Result<()> {
    let name = &record.name;
    let refused = |why: String, hint: &str| -> Result<()> {
        let failure = Failure::new(Exit::Refused, format!("the plan was not saved: {why}"));
        Err(failure.with_hint(hint).into())
    };
    let held = plan
        .holds
        .iter()
        .find(|it| it.reason == HoldReason::Approval);
    let (objects, pins): (Vec<ObjectKey>, _) = match (held, revision) {
        (Some(held), _) => (held.objects.clone(), None),
        (None, _) if is_manual(mirror, name) => {
            let why = format!("this plan of {name} does not need approval");
            return refused(why, "it changes nothing, or is already approved");
        }
        (None, None) => {
            let why = format!("{name} applies only commits, but this plan is of a working tree");
            return refused(why, "commit it, and name the commit with --ref");
        }
        (None, Some(revision)) => {
            if let Some((why, hint)) = pin_conflict(selection, name, mirror) {
                return refused(why, hint);
            }
            let changes = plan.all_steps().filter(|it| it.kind != StepKind::Move);
            let mut objects: Vec<ObjectKey> = changes.map(|it| it.object.clone()).collect();
            objects.extend(declared::source_key(name));
            objects.extend(declared::source_key(&mirror.repository(name)));
            (objects, Some(revision.clone()))
        }
    };
    let generation = |key: &ObjectKey| {
        (
            key.clone(),
            mirror.objects().get(key).map(|it| it.generation),
        )
    };
    let saved = SavedPlan {
        source: record.name.clone(),
        changes: plan.approving.lines().map(str::to_owned).collect(),
        pins,
        applied: record.applied.clone(),
        touched: objects.iter().map(generation).collect(),
        components: components(mirror),
    };
    files::replace(file, &serde_json::to_vec_pretty(&saved)?)
}

impl SavedPlan {
    /// Describes what has changed since the plan was saved, if anything.
    fn staleness(&self, mirror: &Mirror) -> Option<String> {
        let applied = mirror
            .source(&self.source)
            .and_then(|it| it.applied.as_ref());
        if applied != self.applied.as_ref() {
            let applied = applied.map_or("nothing", Revision::short);
            return Some(format!(
                "{} has applied {applied} since the plan was saved",
                self.source
            ));
        }
        let has_changed = |(key, generation): &&(ObjectKey, Option<u64>)| {
            mirror.objects().get(key).map(|it| it.generation) != *generation
        };
        if let Some((key, _)) = self.touched.iter().find(has_changed) {
            return Some(format!("{key} has changed since the plan was saved"));
        }
        let is_other = components(mirror) != self.components;
        is_other.then(|| "the active frameworks have changed".to_owned())
    }

    /// The suspension or closed window that blocks the source now. A pin would outlast the
    /// suspension, by which time the plan may be stale, and would bypass the window.
    fn blocker(&self, mirror: &Mirror, now: WallTime) -> Option<Failure> {
        let source = &self.source;
        let record = mirror.source(source);
        let (why, hint) = match record.and_then(|it| mirror.suspension(it, now)) {
            Some((_, by)) => (
                by.to_string(),
                "run `kelson resume`; to block newer commits, pin the source first",
            ),
            None => {
                let closed = closed(&mirror.declaration(source).windows, now)?;
                (
                    closed.message,
                    "apply it when a sync window opens; `kelson pin` ignores windows",
                )
            }
        };
        let message = format!("{source} cannot apply changes now: {why}");
        Some(Failure::new(Exit::Refused, message).with_hint(hint))
    }
}

pub(crate) async fn run(arguments: &Apply, context: &Context) -> Result<Exit> {
    let bytes = files::read_bounded(&arguments.file, MAX_BYTES)?;
    let saved: SavedPlan = serde_json::from_str(&decode_lossy(&bytes)).map_err(|error| {
        Failure::usage(format!(
            "{} is not a saved plan: {error}",
            arguments.file.display()
        ))
        .with_hint(
            "manifests are applied by committing them; `kelson plan --out FILE` saves a plan",
        )
    })?;
    let client = context.client().await?;
    let mirror = observe(&client).await?;
    let (source, now) = (&saved.source, now_wall());
    let record = mirror.source(source);
    let applied = record.and_then(|it| it.applied.as_ref());
    if let Some(revision) = saved.pins.as_ref().filter(|it| Some(*it) == applied) {
        let message = format!("{source} has applied {} already", revision.short());
        return print_result(context, source, &message);
    }
    let has_mode_changed = saved.pins.is_some() == is_manual(&mirror, source);
    let mode_change =
        has_mode_changed.then(|| format!("the `approve` setting of {source} has changed"));
    if let Some(why) = mode_change.or_else(|| saved.staleness(&mirror)) {
        let stale = Failure::new(Exit::Refused, format!("the plan is stale: {why}"));
        return Err(stale
            .with_code(Code::StalePlan)
            .with_hint("create a new plan with `kelson plan --out FILE`")
            .into());
    }
    if let Some(revision) = &saved.pins {
        if let Some(blocker) = saved.blocker(&mirror, now) {
            return Err(blocker.into());
        }
        let set = SetOverride {
            reason: "a saved plan".to_owned(),
            lasts: arguments.lasts,
            anyway: arguments.anyway,
            ..SetOverride::new(source, Order::Pin(revision.clone()))
        };
        let consequence = "the source is pinned to it; newer commits wait until `kelson unpin`";
        return submit(&client, context, set, consequence).await;
    }
    // Derive the digest from the displayed lines, so that they are what is approved, whoever wrote
    // the file.
    let text: String = saved
        .changes
        .iter()
        .map(|line| format!("{line}\n"))
        .collect();
    let digest = Digest::of(text.as_bytes());
    let names: Vec<&str> = text
        .lines()
        .filter_map(|line| line.split('\t').next())
        .collect();
    names
        .iter()
        .for_each(|name| eprint_line(&sanitize(&format!("approves the change of {name}"))));
    let mut holds = record.into_iter().flat_map(|it| &it.holds);
    let mut overrides = record.into_iter().flat_map(|it| it.active_overrides(now));
    let is_stopped = overrides.any(|it| matches!(it.order, Order::Pin(_) | Order::Suspend(None)));
    let consequence = match holds.find(|it| it.reason == HoldReason::Approval) {
        _ if is_stopped => "it waits while the source is pinned or suspended",
        Some(held) if held.digest.as_ref() == Some(&digest) => {
            "the pending revision matches this plan"
        }
        Some(_) => "the pending revision has a different plan, and still needs approval",
        None => "it is applied when a commit produces the same plan",
    };
    let set = SetOverride {
        reason: names.join(", "),
        lasts: Some(arguments.lasts.unwrap_or(DEFAULT_APPROVAL_TTL)),
        ..SetOverride::new(source, Order::Approve(digest))
    };
    submit(&client, context, set, consequence).await
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::id::Index;
    use kelson_model::source::Held;
    use kelson_reconciler::client::{Batch, Row, RowKind};
    use serde_json::{Value, json};

    use super::*;

    fn here() -> ManifestFlags {
        ManifestFlags {
            repo: ".".into(),
            reference: None,
            path: None,
            overlay: None,
        }
    }

    fn key(name: &str) -> ObjectKey {
        ObjectKey::new("Service", "shop".parse().unwrap(), name)
    }

    /// Services with their generations, and the component of their framework.
    fn rows(services: &[(&str, u64)], component: &str) -> Mirror {
        let row = |kind: RowKind, name: &str, json: Value| Row {
            kind,
            key: name.to_owned(),
            json: Some(json.to_string()),
        };
        let component = Digest::of(component.as_bytes());
        let framework = json!({"name": "service", "namespace": "default", "component": component});
        let mut rows = vec![row(RowKind::Framework, "service", framework)];
        for &(name, generation) in services {
            let object = json!({"key": key(name), "spec": {}, "generation": generation});
            rows.push(row(RowKind::Object, name, object));
        }
        let batch = Batch {
            index: Index(1),
            is_restart: true,
            is_current: true,
            rows,
        };
        let mut mirror = Mirror::default();
        mirror.apply_batch(batch, WallTime::default());
        mirror
    }

    #[test]
    fn only_affected_objects_and_components_make_a_saved_plan_stale() {
        let plan = Plan {
            holds: vec![Held {
                reason: HoldReason::Approval,
                objects: vec![key("new"), key("web")],
                ..Held::default()
            }],
            ..Plan::default()
        };
        let folder = tempfile::tempdir().unwrap();
        let (file, then) = (folder.path().join("plan.json"), rows(&[("web", 1)], "one"));
        save(
            &file,
            &plan,
            (&here(), None),
            &SourceRecord::default(),
            &then,
        )
        .unwrap();
        let saved: SavedPlan = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        let why = |services: &[(&str, u64)], component: &str| {
            let stale = saved.staleness(&rows(services, component));
            stale.unwrap_or_default()
        };
        assert_eq!(why(&[("web", 1), ("api", 7)], "one"), "");
        assert!(why(&[("web", 2)], "one").contains("shop/web has changed"));
        assert!(why(&[], "one").contains("shop/web has changed"));
        assert!(why(&[("web", 1), ("new", 1)], "one").contains("shop/new has changed"));
        assert!(why(&[("web", 1)], "two").contains("active frameworks"));
    }

    #[test]
    fn a_saved_pin_must_match_the_declaration_and_cannot_bypass_promotion() {
        let record = SourceRecord {
            name: "Environment/prod".to_owned(),
            ..SourceRecord::default()
        };
        let declaring = |spec: Value, generation: u64| {
            let key = declared::source_key(&record.name).unwrap();
            let object = json!({"key": key, "spec": spec, "generation": generation});
            let mut mirror = rows(&[], "one");
            mirror.assume(vec![serde_json::from_value(object).unwrap()]);
            mirror
        };
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("plan.json");
        let revision: Revision = "a".repeat(40).parse().unwrap();
        let is_saved = |path: Option<&str>, overlay: &str, mirror: &Mirror| {
            let mut selection = here();
            selection.path = path.map(str::to_owned);
            selection.overlay = Some(overlay.to_owned());
            let planned = (&selection, Some(&revision));
            save(&file, &Plan::default(), planned, &record, mirror).is_ok()
        };
        let then = declaring(json!({"overlay": "prod"}), 1);
        let later = declaring(json!({"overlay": "prod", "after": "staging"}), 2);
        assert!(!is_saved(None, "qa", &then));
        assert!(!is_saved(Some("other"), "prod", &then));
        assert!(!is_saved(None, "prod", &later));
        assert!(is_saved(None, "prod", &then));
        let saved: SavedPlan = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        assert_eq!(saved.staleness(&then), None);
        assert!(saved.staleness(&later).is_some());
    }

    #[test]
    fn without_approval_a_plan_pins_its_commit_unless_the_source_is_suspended() {
        let step = json!({"wave": 1, "kind": "update", "object": key("web")});
        let plan = Plan {
            steps: vec![serde_json::from_value(step).unwrap()],
            ..Plan::default()
        };
        let mut record = SourceRecord {
            name: "dev".to_owned(),
            ..SourceRecord::default()
        };
        let folder = tempfile::tempdir().unwrap();
        let (file, mut then) = (folder.path().join("plan.json"), rows(&[("web", 1)], "one"));
        assert!(save(&file, &plan, (&here(), None), &record, &then).is_err());
        let revision: Revision = "a".repeat(40).parse().unwrap();
        save(&file, &plan, (&here(), Some(&revision)), &record, &then).unwrap();
        let saved: SavedPlan = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        assert_eq!(saved.pins, Some(revision));
        assert_eq!(saved.staleness(&then), None);
        assert!(saved.staleness(&rows(&[("web", 2)], "one")).is_some());
        assert_eq!(saved.blocker(&then, WallTime(1)), None);
        record.overrides.push(kelson_model::overrides::Override {
            order: Order::Suspend(None),
            by: kelson_model::principal::Principal::new("alice", "cli"),
            reason: String::new(),
            at: WallTime(1),
            lasts: None,
            by_team: false,
        });
        let row = Row {
            kind: RowKind::Source,
            key: record.name.clone(),
            json: Some(json!(record).to_string()),
        };
        let batch = Batch {
            index: Index(2),
            is_restart: false,
            is_current: true,
            rows: vec![row],
        };
        then.apply_batch(batch, WallTime(1));
        let blocker = saved.blocker(&then, WallTime(1)).unwrap();
        assert!(blocker.message.contains("suspended by alice"), "{blocker}");
    }
}
