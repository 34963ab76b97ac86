//! `kelson apply`: lets a plan that was saved be carried out, exactly and once.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;
use kelson_model::code::Code;
use kelson_model::id::{Digest, Revision};
use kelson_model::object::ObjectKey;
use kelson_model::overrides::{Order, SetOverride};
use kelson_model::quantity::Millis;
use kelson_model::reason::HoldReason;
use kelson_model::source::SourceRecord;
use kelson_reconciler::Mirror;
use kelson_reconciler_core::plan::Plan;
use serde::{Deserialize, Serialize};

use super::overrides::submit;
use super::plan::observe;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::files;
use crate::output::{plain, say};

/// Most bytes of a saved plan.
const MAX_BYTES: u64 = 64 << 20;

/// What may be typed behind `apply`.
#[derive(Debug, Args)]
pub(crate) struct Apply {
    /// What `kelson plan --out` has saved
    file: PathBuf,
    /// For how long it waits for a commit that comes to this plan
    #[arg(long = "for", default_value = "24h", value_name = "DURATION")]
    lasts: Millis,
}

/// A plan, and what it was made against.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Saved {
    source: String,
    /// A line for each object: its name, a tab, and from what to what. An approval names this.
    changes: Vec<String>,
    applied: Option<Revision>,
    /// The objects that it touches, each with its generation where it is there.
    touched: Vec<(ObjectKey, Option<u64>)>,
    /// The component in force of each framework.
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

/// Saves a plan that waits for approval.
///
/// # Errors
/// When it waits for none, or the file cannot be written.
pub(crate) fn save(file: &Path, plan: &Plan, record: &SourceRecord, mirror: &Mirror) -> Result<()> {
    let held = plan
        .holds
        .iter()
        .find(|it| it.reason == HoldReason::Approval);
    let Some(held) = held else {
        let message = format!(
            "nothing is saved: this plan of {} waits for no approval",
            record.name
        );
        let hint =
            "it changes nothing, is approved already, or its source has no `approve: manual`";
        return Err(Failure::new(Exit::Refused, message).with_hint(hint).into());
    };
    let generation = |key: &ObjectKey| {
        (
            key.clone(),
            mirror.objects().get(key).map(|it| it.generation),
        )
    };
    let saved = Saved {
        source: record.name.clone(),
        changes: plan.approving.lines().map(str::to_owned).collect(),
        applied: record.applied.clone(),
        touched: held.objects.iter().map(generation).collect(),
        components: components(mirror),
    };
    files::replace(file, &serde_json::to_vec_pretty(&saved)?)
}

impl Saved {
    /// What is not as it was when the plan was made.
    fn staleness(&self, mirror: &Mirror) -> Option<String> {
        let applied = mirror
            .source(&self.source)
            .and_then(|it| it.applied.as_ref());
        if applied != self.applied.as_ref() {
            let applied = applied.map_or("nothing", Revision::short);
            return Some(format!("{} has applied {applied} since", self.source));
        }
        let has_moved = |(key, generation): &&(ObjectKey, Option<u64>)| {
            mirror.objects().get(key).map(|it| it.generation) != *generation
        };
        if let Some((key, _)) = self.touched.iter().find(has_moved) {
            return Some(format!("{key} was changed since"));
        }
        let is_other = components(mirror) != self.components;
        is_other.then(|| "other frameworks are in force now".to_owned())
    }
}

pub(crate) async fn run(arguments: &Apply, context: &Context) -> Result<Exit> {
    let bytes = files::read_bounded(&arguments.file, MAX_BYTES)?;
    let saved: Saved = serde_json::from_slice(&bytes).map_err(|error| {
        Failure::usage(format!(
            "{} is no saved plan: {error}",
            arguments.file.display()
        ))
        .with_hint(
            "manifests are applied by committing them; `kelson plan --out FILE` saves a plan",
        )
    })?;
    let client = context.client().await?;
    let mirror = observe(&client).await?;
    if let Some(why) = saved.staleness(&mirror) {
        let stale = Failure::new(Exit::Refused, format!("the plan is stale: {why}"));
        return Err(stale
            .with_code(Code::StalePlan)
            .with_hint("plan again")
            .into());
    }
    // What is shown is what is approved, whoever has made the file.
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
        .for_each(|name| say(&plain(&format!("approves the change of {name}"))));
    let mut holds = mirror
        .source(&saved.source)
        .into_iter()
        .flat_map(|it| &it.holds);
    let follows = match holds.find(|it| it.reason == HoldReason::Approval) {
        Some(held) if held.digest.as_ref() == Some(&digest) => {
            "the revision that waits comes to just that"
        }
        Some(_) => "the revision that waits now comes to another plan, and goes on waiting",
        None => "it is carried out once a commit comes to just that",
    };
    let set = SetOverride {
        source: saved.source,
        order: Order::Approve(digest),
        lifts: false,
        reason: names.join(", "),
        lasts: Some(arguments.lasts),
        soak: None,
    };
    submit(&client, context, set, follows).await
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::id::Index;
    use kelson_model::source::Held;
    use kelson_model::time::WallTime;
    use kelson_reconciler::client::{Batch, Row, RowKind};
    use serde_json::{Value, json};

    use super::*;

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
        mirror.take_in(batch, WallTime::default());
        mirror
    }

    #[test]
    fn a_saved_plan_is_stale_by_what_it_touches_and_by_components_and_by_no_other_object() {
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
        save(&file, &plan, &SourceRecord::default(), &then).unwrap();
        let saved: Saved = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        let why = |services: &[(&str, u64)], component: &str| {
            let stale = saved.staleness(&rows(services, component));
            stale.unwrap_or_default()
        };
        assert_eq!(why(&[("web", 1), ("api", 7)], "one"), "");
        assert!(why(&[("web", 2)], "one").contains("shop/web was changed"));
        assert!(why(&[], "one").contains("shop/web was changed"));
        assert!(why(&[("web", 1), ("new", 1)], "one").contains("shop/new was changed"));
        assert!(why(&[("web", 1)], "two").contains("other frameworks"));
    }
}
