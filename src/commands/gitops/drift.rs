//! `kelson drift`: lists differences from git that no commit caused.

use std::collections::BTreeSet;

use anyhow::Result;
use clap::{Args, Subcommand};
use kelson_model::drift::{DriftState, FieldDrift, Plane, Severity};
use kelson_model::image_pins::TAG_MOVED;
use kelson_model::object::{DriftPolicy, ObjectKey};
use kelson_model::report::{DriftReport, DriftRow, DriftSummary};
use kelson_model::text::pluralize;
use serde_json::Value;

use super::drift_resolution::DriftResolution;
use super::source::{object_scope, source_objects};
use crate::commands::options::lists::scope;
use crate::commands::options::stale::Freshness;
use crate::commands::options::target::Target;
use crate::commands::options::watch::WatchFlag;
use crate::context::Context;
use crate::exit::Exit;
use crate::output::{Cell, Palette, Table, Tint, age, eprint_line, now, sanitize};

/// The arguments of `drift`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Drift {
    #[command(subcommand)]
    verb: Option<DriftAction>,
    #[command(flatten)]
    list: List,
}

/// What to do about drift; otherwise it is listed.
#[derive(Debug, Subcommand)]
enum DriftAction {
    /// List current and past drift
    List(List),
    /// Show drift with one field per line and full values
    Show(List),
    /// List drift whenever it changes
    Watch(List),
    #[command(flatten)]
    DriftResolution(DriftResolution),
}

/// Which drift is meant.
#[derive(Debug, Args)]
struct List {
    /// Only these objects
    #[arg(value_name = "[KIND/]NAME")]
    objects: Vec<Target>,
    /// Only the objects of this source or environment, in any namespace unless -n names one
    #[arg(long, visible_alias = "env", value_name = "SOURCE")]
    source: Option<String>,
    /// Exit with 1 if there is drift, in any namespace unless -n is given
    #[arg(long)]
    exit_code: bool,
    /// Minimum severity: low, medium or high
    #[arg(long, default_value = "low", value_name = "SEVERITY", value_parser = severity)]
    severity: Severity,
    #[command(flatten)]
    watching: WatchFlag,
    #[command(flatten)]
    freshness: Freshness,
}

pub(crate) async fn run(arguments: &Drift, context: &Context) -> Result<Exit> {
    let verb = arguments.verb.as_ref();
    let arguments = match verb {
        None => &arguments.list,
        Some(DriftAction::List(list) | DriftAction::Show(list) | DriftAction::Watch(list)) => list,
        Some(DriftAction::DriftResolution(verb)) => return verb.run(context).await,
    };
    let watch = arguments.watching.watch || matches!(verb, Some(DriftAction::Watch(_)));
    let is_detailed = matches!(verb, Some(DriftAction::Show(_)));
    let client = arguments.freshness.apply(context.client().await?);
    // A scripted check covers all namespaces, unless one was named.
    let limit = if arguments.exit_code || arguments.source.is_some() {
        object_scope(arguments.source.as_deref(), &client, context).await?
    } else {
        context.namespace_filter()?
    };
    let palette = context.palette();
    let fetch = async || {
        let mut report: DriftReport = client.get_as("/v1/drift", &scope(limit.as_ref())).await?;
        report.items.retain(|item| {
            let (object, wanted) = (&item.object, &arguments.objects);
            let is_match = |target: &Target| target.matches(&object.kind, &object.name);
            wanted.is_empty() || wanted.iter().any(is_match)
        });
        for target in &arguments.objects {
            let is_match = |key: &ObjectKey| target.matches(&key.kind, &key.name);
            // A deleted object may still have drift records.
            if !report.items.iter().any(|item| is_match(&item.object)) {
                let keys = target.candidates(&client, limit.as_ref()).await?;
                if !keys.iter().any(is_match) {
                    return Err(target.not_found(limit.as_ref(), &keys).into());
                }
            }
        }
        if let Some(typed) = &arguments.source {
            let own = source_objects(typed, &client, limit.as_ref(), context).await?;
            let own = BTreeSet::from_iter(own);
            report.items.retain(|item| own.contains(&item.object));
        }
        report
            .items
            .retain(|item| item.severity >= arguments.severity);
        report.summary = summary(&report.items);
        Ok(report)
    };
    let report = WatchFlag { watch }
        .show(
            &client,
            context,
            limit.as_ref(),
            fetch,
            |report, is_wide| match is_detailed {
                true => report
                    .items
                    .iter()
                    .map(render_details)
                    .collect::<Vec<_>>()
                    .join("\n"),
                false => table(report, is_wide, palette),
            },
        )
        .await?;
    if report.items.is_empty() {
        let place = match (&arguments.source, &limit) {
            (_, Some(namespace)) => format!("in namespace {namespace}; -A shows all namespaces"),
            (Some(source), None) => format!("in {source}"),
            (None, None) => "anywhere".to_owned(),
        };
        eprint_line(&format!("no drift {place}"));
    }
    if arguments.exit_code && report.summary.open > 0 {
        Ok(Exit::CheckFailed)
    } else {
        Ok(Exit::Success)
    }
}

fn summary(items: &[DriftRow]) -> DriftSummary {
    let count = |state: DriftState| {
        let found = items.iter().filter(|item| item.state == state).count();
        u64::try_from(found).unwrap_or(u64::MAX)
    };
    DriftSummary {
        open: count(DriftState::Open),
        healed: count(DriftState::Healed),
    }
}

fn table(report: &DriftReport, is_wide: bool, palette: Palette) -> String {
    let mut headers = vec!["STATE", "OBJECT", "TASK", "WHAT", "BY", "SEEN"];
    if is_wide {
        headers.extend(["SEVERITY", "PLANE", "POLICY", "TIMES"]);
    }
    headers.push("GIT");
    let now = now();
    let mut table = Table::new(headers);
    for item in &report.items {
        let state = match (item.state, item.policy) {
            (DriftState::Healed, _) => Cell::new("healed", Tint::Good),
            (DriftState::Open, DriftPolicy::Enforce) => Cell::new("open", Tint::Bad),
            (DriftState::Open, DriftPolicy::Report) => Cell::new("open", Tint::Warn),
        };
        let mut row: Vec<Cell> = vec![
            state,
            item.object.to_string().into(),
            Cell::optional(item.task.as_deref()),
            summarize_fields(&item.fields).into(),
            authors(item).into(),
            age(&item.first_seen, now).into(),
        ];
        if is_wide {
            row.push(severity_label(item.severity).into());
            row.push(plane_label(item.plane).into());
            row.push(policy_label(item.policy).into());
            row.push(item.count.to_string().into());
        }
        row.push(Cell::optional(item.origin.as_ref().map(|origin| {
            let column = origin
                .column
                .map_or_else(String::new, |column| format!(":{column}"));
            format!("{}:{}{column}", origin.file, origin.line)
        })));
        table.push(row);
    }
    table.render(palette)
}

/// Renders all details of an item.
fn render_details(item: &DriftRow) -> String {
    let task = item.task.as_ref().map(|task| format!(", {task}"));
    let healed = item.healed_at.as_ref().map(|at| format!("healed at {at}"));
    let mut lines = vec![
        format!(
            "{}{}: {}",
            item.object,
            task.unwrap_or_default(),
            healed.as_deref().unwrap_or("open")
        ),
        format!(
            "  severity {}, plane {}, policy {}",
            severity_label(item.severity),
            plane_label(item.plane),
            policy_label(item.policy)
        ),
        format!(
            "  by {}, first seen at {}, {}",
            authors(item),
            item.first_seen,
            pluralize(item.count, "time")
        ),
    ];
    lines.extend(
        item.origin
            .iter()
            .map(|at| format!("  in git at {}:{}", at.file, at.line)),
    );
    let is = match item.state {
        DriftState::Open => "actual:",
        DriftState::Healed => "was:   ",
    };
    for field in &item.fields {
        lines.push(format!("  {} ({})", field_path(&field.path), field.op));
        let origin = if field.op == TAG_MOVED {
            "registry"
        } else {
            "expected"
        };
        lines.push(format!("    {origin}: {}", field.desired));
        lines.push(format!("    {is}   {}", field.live));
    }
    lines.iter().map(|line| sanitize(line) + "\n").collect()
}

fn severity(word: &str) -> Result<Severity, String> {
    let mut all = [Severity::Low, Severity::Medium, Severity::High].into_iter();
    let found = all.find(|severity| severity_label(*severity) == word);
    found.ok_or_else(|| "expected low, medium or high".to_owned())
}

fn severity_label(severity: Severity) -> &'static str {
    match severity {
        Severity::Low => "low",
        Severity::Medium => "medium",
        Severity::High => "high",
    }
}

/// The users who changed any of the fields.
fn authors(item: &DriftRow) -> String {
    let mut names: Vec<String> = Vec::new();
    for field in &item.fields {
        let name = field.changed_by.as_ref().unwrap_or(&item.changed_by);
        let name = name.to_string();
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names.join(", ")
}

/// Summarizes the differences in one line: `spec.instances 3 → 5`.
pub(crate) fn summarize_fields(fields: &[FieldDrift]) -> String {
    let parts: Vec<String> = fields
        .iter()
        .map(|field| {
            let path = field_path(&field.path);
            match field.op.as_str() {
                "added" => format!("{path} + {}", short_value(&field.live)),
                "removed" => format!("{path} - {}", short_value(&field.desired)),
                "changed" => format!(
                    "{path} {} → {}",
                    short_value(&field.desired),
                    short_value(&field.live)
                ),
                TAG_MOVED => format!(
                    "{path}: the tag moved from {} to {}",
                    field.live, field.desired
                ),
                other => format!("{path} {other}"),
            }
        })
        .collect();
    parts.join(", ")
}

/// Converts a JSON pointer to a dotted path: `/spec/instances` is `spec.instances`.
pub(crate) fn field_path(pointer: &str) -> String {
    match pointer.strip_prefix('/') {
        Some(path) => path
            .split('/')
            .map(|part| part.replace("~1", "/").replace("~0", "~"))
            .collect::<Vec<_>>()
            .join("."),
        None => pointer.to_owned(),
    }
}

/// A value, short enough for a table.
pub(crate) fn short_value(value: &Value) -> String {
    let text = match value {
        Value::String(text) => sanitize(text),
        Value::Null => "nothing".to_owned(),
        other => sanitize(&other.to_string()),
    };
    if text.chars().count() > 60 {
        text.chars().take(57).chain("...".chars()).collect()
    } else {
        text
    }
}

fn plane_label(plane: Plane) -> &'static str {
    match plane {
        Plane::Specification => "specification",
        Plane::Placement => "placement",
        Plane::Agent => "agent",
    }
}

fn policy_label(policy: DriftPolicy) -> &'static str {
    match policy {
        DriftPolicy::Enforce => "enforce",
        DriftPolicy::Report => "report",
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use serde_json::json;

    fn report() -> DriftReport {
        serde_json::from_value(json!({"apiVersion": "kelson/v1", "kind": "DriftReport", "revision": null, "summary": {"open": 9, "healed": 9},
            "items": [{"object": {"kind": "Service", "namespace": "shop", "name": "web"}, "task": null, "plane": "specification", "state": "healed",
                "policy": "enforce", "origin": {"file": "web.yaml", "line": 8, "column": 14},
                "fields": [{"path": "/spec/instances", "op": "changed", "desired": 3, "live": 5}],
                "changedBy": {"actor": "alice", "via": "cli"}, "firstSeen": "", "healedAt": "", "count": 1}]}))
        .unwrap()
    }

    #[test]
    fn an_item_is_shown_with_both_values_its_author_and_its_line() {
        assert_eq!(
            table(&report(), false, Palette::plain()),
            "\
STATE   OBJECT            TASK  WHAT                  BY           SEEN  GIT
healed  Service shop/web  -     spec.instances 3 → 5  alice (cli)  -     web.yaml:8:14
"
        );
    }

    #[test]
    fn healed_drift_shows_its_former_value() {
        let shown = render_details(report().items.first().unwrap());
        assert!(shown.ends_with("expected: 3\n    was:      5\n"), "{shown}");
    }

    #[test]
    fn each_fields_author_is_listed() {
        let mut report = report();
        let item = report.items.first_mut().unwrap();
        let mut other = item.fields.first().unwrap().clone();
        other.changed_by = Some(kelson_model::principal::Principal::new("bob", "api"));
        item.fields.push(other);
        assert_eq!(authors(item), "alice (cli), bob (api)");
    }

    #[test]
    fn the_summary_counts_only_the_shown_items() {
        let summary = summary(&report().items);
        assert_eq!((summary.open, summary.healed), (0, 1));
    }

    #[test]
    fn a_pointer_is_shown_as_a_dotted_path() {
        assert_eq!(field_path("/metadata/labels/a~1b"), "metadata.labels.a/b");
        assert_eq!(field_path("cgroup/memory.max"), "cgroup/memory.max");
    }
}
