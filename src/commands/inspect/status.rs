//! `kelson status`: shows the sync status and health of sources and objects.

use anyhow::Result;
use clap::Args;
use kelson_api_client::Client;
use kelson_model::code::Code;
use kelson_model::declared::{self, RESERVED_KINDS};
use kelson_model::object::{Health, Namespace, RolloutState, Sync};
use kelson_model::reason::KeptReason;
use kelson_model::report::{InstanceStatus, ObjectStatus, SourceStatus, StatusReport};
use kelson_model::summary::ChildProblems;
use kelson_model::view::WhyReport;

use super::namespace_hints;
use super::rollup::{self, GroupBy};
use crate::commands::cluster::members;
use crate::commands::options::lists::{keys, scope, status, status_named};
use crate::commands::options::selector::SelectorFlags;
use crate::commands::options::stale::{Freshness, STALE_NOTICE};
use crate::commands::options::target::Target;
use crate::commands::options::watch::WatchFlag;
use crate::commands::workloads::backup;
use crate::context::Context;
use crate::exit::Exit;
use crate::output::{Cell, Format, Palette, Table, Tint, eprint_line, render_diagnostic, sanitize};
use kelson_model::text::pluralize;

/// The arguments of `status`.
#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Only these objects
    #[arg(value_name = "[KIND/]NAME")]
    objects: Vec<Target>,
    /// Show the worst health of each group: source, namespace, folder (including subdirectories) or
    /// label:KEY
    #[arg(long, value_name = "WHAT")]
    by: Option<GroupBy>,
    #[command(flatten)]
    selecting: SelectorFlags,
    #[command(flatten)]
    watching: WatchFlag,
    #[command(flatten)]
    freshness: Freshness,
}

impl Status {
    /// Whether a flag works with only one cluster.
    pub(super) fn needs_one_cluster(&self) -> bool {
        self.by.is_some() || self.watching.watch
    }

    pub(super) async fn client(&self, context: &Context) -> Result<Client> {
        Ok(context.client().await?.with_stale(self.freshness.stale()))
    }

    /// Whether the names and the selector include an object.
    pub(super) fn selects(&self, object: &ObjectStatus) -> bool {
        let mut targets = self.objects.iter();
        self.selecting.matches(&object.labels)
            && (self.objects.is_empty() || targets.any(|it| it.matches(&object.kind, &object.name)))
    }
}

/// A report that says whether it comes from a stale read.
#[derive(serde::Serialize)]
struct Marked<T> {
    #[serde(flatten)]
    report: T,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    stale: bool,
}

/// Maximum number of errors shown in a table; `-o json` has all of them.
const MAX_ERRORS_SHOWN: usize = 20;
/// Pending workloads that are explained below the table; each costs one request.
const PENDING_EXPLAINED: usize = 3;

pub(crate) async fn run(arguments: &Status, context: &Context) -> Result<Exit> {
    if context.common.has_several_contexts() {
        return super::status_clusters::run(arguments, context).await;
    }
    let client = arguments.client(context).await?;
    let stale = arguments.freshness.stale().is_some();
    let limit = context.namespace_filter()?;
    let palette = context.palette();
    let fetch = async || {
        let mut report = match arguments.objects.as_slice() {
            [target] => status_named(&client, limit.as_ref(), &target.name).await?,
            _ => status(&client, limit.as_ref()).await?,
        };
        if !arguments.objects.is_empty() {
            report.objects.retain(|object| {
                arguments
                    .objects
                    .iter()
                    .any(|target| target.matches(&object.kind, &object.name))
            });
            for target in &arguments.objects {
                let is_match = |object: &ObjectStatus| target.matches(&object.kind, &object.name);
                if !report.objects.iter().any(is_match) {
                    let keys = keys(&status(&client, limit.as_ref()).await?)?;
                    return Err(target.not_found(limit.as_ref(), &keys).into());
                }
            }
        }
        report
            .objects
            .retain(|it| arguments.selecting.matches(&it.labels));
        if matches!(context.format(), Format::Table | Format::Wide) {
            backup::add_last_restores(&client, limit.as_ref(), &mut report.objects).await;
        }
        anyhow::Ok(report)
    };
    let notice = if stale {
        format!("{}\n", palette.paint(Tint::Warn, STALE_NOTICE))
    } else {
        String::new()
    };
    if let Some(by) = &arguments.by {
        let groups = async || {
            Ok(Marked {
                report: by.groups(&fetch().await?.objects),
                stale,
            })
        };
        let table = |it: &Marked<_>, _| notice.clone() + &rollup::table(&it.report, palette);
        let watching = arguments.watching;
        watching
            .show(&client, context, limit.as_ref(), groups, table)
            .await?;
        return Ok(Exit::Success);
    }
    let Marked { report, .. } = arguments
        .watching
        .show(
            &client,
            context,
            limit.as_ref(),
            async || {
                Ok(Marked {
                    report: fetch().await?,
                    stale,
                })
            },
            |it, is_wide| notice.clone() + &table(&it.report, is_wide, palette),
        )
        .await?;
    if report.objects.is_empty() && arguments.selecting.is_set() {
        eprint_line("no objects match the selector; -A searches all namespaces");
    } else if report.objects.is_empty() {
        match &limit {
            Some(namespace) => {
                let hint = namespace_hints::below(&client, namespace).await;
                let hint = hint.as_deref().unwrap_or("-A shows all namespaces");
                eprint_line(&format!("no objects in namespace {namespace}; {hint}"));
            }
            None => eprint_line("no objects yet: commit a manifest to the tracked branch"),
        }
    }
    if matches!(context.format(), Format::Table | Format::Wide) {
        explain_pending(&report, &client).await;
        if let Some(namespace) = limit.filter(|_| arguments.objects.is_empty()) {
            point_to_children(&client, &namespace).await;
        }
    }
    Ok(Exit::Success)
}

/// Names the child namespaces that have problems.
async fn point_to_children(client: &Client, namespace: &Namespace) {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Overview {
        child_problems: Vec<ChildProblems>,
    }
    let overview = client
        .get_as::<Overview>("/v1/overview", &scope(Some(namespace)))
        .await;
    for child in overview.into_iter().flat_map(|it| it.child_problems) {
        let (name, count) = (
            sanitize(&child.namespace),
            pluralize(child.problem_count as u64, "problem"),
        );
        eprint_line(&format!(
            "warning: namespace {name} has {count}; see `kelson status -n {name}`"
        ));
    }
}

/// Names the quota that blocks a pending workload, or else points to `kelson why`.
///
/// A scheduler only sees that it gets no offers, so its status cannot name the cause.
async fn explain_pending(report: &StatusReport, client: &Client) {
    let pending = Vec::from_iter(report.objects.iter().filter(|it| is_pending(it)));
    for object in pending.into_iter().take(PENDING_EXPLAINED) {
        let query = [
            ("kind", object.kind.as_str()),
            ("namespace", object.namespace.as_str()),
            ("name", object.name.as_str()),
        ];
        let why = client.get_as::<WhyReport>("/v1/why", &query).await.ok();
        let mut lines = why.iter().flat_map(|it| &it.lines);
        let quota = lines.find(|it| it.reason == "Limit");
        eprint_line(&pending_hint(object, quota.map(|it| it.message.as_str())));
    }
}

fn is_pending(object: &ObjectStatus) -> bool {
    object.health != Health::Healthy
        && matches!(object.reason.as_deref(), Some("NoOffers" | "Waiting"))
}

fn pending_hint(object: &ObjectStatus, quota: Option<&str>) -> String {
    let (kind, namespace, name) = (&object.kind, &object.namespace, &object.name);
    sanitize(&match quota {
        Some(quota) => format!("{kind} {namespace}/{name} is blocked by a quota: {quota}"),
        None => {
            format!("hint: `kelson why {kind}/{name} -n {namespace}` explains what it waits for")
        }
    })
}

/// Renders the report as text.
pub(crate) fn table(report: &StatusReport, is_wide: bool, palette: Palette) -> String {
    let only = report.source.iter().filter(|_| report.sources.is_empty());
    let mut text = String::new();
    // A fleet's line counts its instances, so only those that need attention get their own.
    let is_quiet = |it: &SourceStatus| {
        let is_stopped = it.held.is_some() || !it.errors.is_empty() || !it.overrides.is_empty();
        it.instance.is_some() && !is_stopped && it.health != Health::Degraded
    };
    for own in report.sources.iter().chain(only).filter(|it| !is_quiet(it)) {
        if report.sources.len() > 1 || declared::source_key(&own.name).is_some() {
            let lines = render_source(own, palette) + &render_instances(own, &report.sources);
            let lines = lines.trim_end().replace('\n', "\n  ");
            text.push_str(&format!("{}: {lines}\n", sanitize(&own.name)));
        } else {
            text.push_str(&render_source(own, palette));
        }
    }
    for late in &report.late {
        text.push_str(&palette.paint(Tint::Bad, &format!("{late}; see the kernel's log")));
        text.push('\n');
    }
    if let Some(losses) = &report.losses {
        text.push_str(&palette.paint(Tint::Bad, &sanitize(&losses.message)));
        text.push('\n');
    }
    for row in &report.node_conditions {
        text.push_str(&palette.paint(Tint::Bad, &sanitize(&row.to_string())));
        text.push('\n');
    }
    for problem in &report.network_problems {
        text.push_str(&palette.paint(Tint::Bad, &format!("network: {}", sanitize(problem))));
        text.push('\n');
    }
    if !report.members.is_empty() {
        if !text.is_empty() {
            text.push('\n');
        }
        text.push_str(&members::table(&report.members, is_wide, palette));
    }
    let mut headers = vec![
        "KIND",
        "NAMESPACE",
        "NAME",
        "SYNC",
        "HEALTH",
        "TASKS",
        "ROLLOUT",
    ];
    if is_wide {
        headers.extend(["GENERATION", "REVISION", "ORIGIN"]);
    }
    headers.push("MESSAGE");
    let mut objects = Table::new(headers);
    for object in &report.objects {
        let mut row: Vec<Cell> = vec![
            object.kind.as_str().into(),
            object.namespace.as_str().into(),
            object.name.as_str().into(),
            Cell::new(object.sync.to_string(), sync_tint(object.sync)),
            Cell::new(object.health.to_string(), health_tint(object.health)),
            tasks_cell(object),
            Cell::optional(object.rollout.map(|rollout| rollout_label(rollout.state))),
        ];
        if is_wide {
            row.push(object.generation.to_string().into());
            row.push(Cell::optional(running_commit(object).map(short_revision)));
            row.push(Cell::optional(
                object
                    .origin
                    .as_ref()
                    .map(|origin| format!("{}:{}", origin.file, origin.line)),
            ));
        }
        row.push(message_cell(object));
        objects.push(row);
    }
    if !text.is_empty() && !objects.is_empty() {
        text.push('\n');
    }
    text.push_str(&objects.render(palette));
    text
}

/// Counts the instances of a fleet.
fn render_instances(source: &SourceStatus, all: &[SourceStatus]) -> String {
    let own = all
        .iter()
        .filter_map(|it| Some((it, it.instance.as_ref()?)));
    let own = Vec::from_iter(own.filter(|it| it.1.fleet == source.name));
    let is_healthy = |it: &&(&SourceStatus, &InstanceStatus)| {
        it.0.health == Health::Healthy && it.0.applied == it.1.revision
    };
    let (count, healthy) = (own.len() as u64, own.iter().filter(is_healthy).count());
    match source.is_fleet {
        true => format!("{}, {healthy} healthy\n", pluralize(count, "instance")),
        false => String::new(),
    }
}

pub(super) fn tasks_cell(object: &ObjectStatus) -> Cell {
    // A framework's kind of that name has a rollout.
    let is_built_in = [
        kelson_model::route::ROUTE,
        kelson_model::volume::VOLUME,
        kelson_model::backup_spec::BACKUP_STORE,
    ]
    .contains(&&*object.kind)
        && object.rollout.is_none();
    if is_built_in || RESERVED_KINDS.contains(&object.kind.as_str()) {
        return Cell::plain("");
    }
    if object.is_done() {
        return Cell::plain("done");
    }
    let tasks = object.tasks;
    let tint = if tasks.healthy >= tasks.desired {
        Tint::Plain
    } else {
        Tint::Warn
    };
    match (tasks.healthy, tasks.desired) {
        // Not every kind reports a desired count.
        (healthy, 0) => Cell::new(healthy.to_string(), tint),
        (healthy, desired) => Cell::new(format!("{healthy}/{desired}"), tint),
    }
}

pub(super) fn message_cell(object: &ObjectStatus) -> Cell {
    let orphan = object.is_orphan.then_some("orphan");
    let parts: Vec<&str> = [orphan, object.reason.as_deref(), object.message.as_deref()]
        .into_iter()
        .flatten()
        .collect();
    // Not a column: scripts select the existing ones by position.
    match object.total_restarts {
        0 => Cell::plain(parts.join(": ")),
        count => Cell::plain(format!(
            "{} ({})",
            parts.join(": "),
            pluralize(count, "restart")
        )),
    }
}

/// Renders a source: its branch, its applied revision, and why that is not the newest.
pub(crate) fn render_source(source: &SourceStatus, palette: Palette) -> String {
    let cluster = source.cluster.as_ref().filter(|_| source.held.is_none());
    let cluster = cluster.filter(|it| !it.message.is_empty());
    let cluster = cluster.map_or_else(String::new, |it| format!("{}\n", sanitize(&it.message)));
    if source.is_remote() && source.held.is_none() {
        return cluster;
    }
    let applied = source.applied.as_deref();
    let by = |author: &Option<String>| {
        let author = author.as_deref().filter(|author| !author.is_empty());
        author.map_or_else(String::new, |author| format!(" by {}", sanitize(author)))
    };
    let mut text = format!(
        "branch {} at {}{}  {}\n",
        palette.paint(Tint::Strong, &sanitize(&source.branch)),
        applied.map_or("no revision yet", short_revision),
        by(&source.applied_by),
        palette.paint(sync_tint(source.sync), &source.sync.to_string()),
    );
    if let Some(observed) = source.observed.as_deref() {
        let newest = format!(
            "newest revision {}{}",
            short_revision(observed),
            by(&source.observed_by)
        );
        // Valid files are still applied, so a revision with errors may be the applied one.
        let blocking = source.errors.iter().filter(|error| error.is_blocking());
        let has_bad_file = blocking.clone().any(|it| it.code != Code::DownloadFailed);
        match u64::try_from(blocking.count()).unwrap_or(u64::MAX) {
            0 if applied == Some(observed) => {}
            0 => text.push_str(&format!("{newest} is not applied\n")),
            errors if !has_bad_file => {
                text.push_str(&format!("{newest} has {}\n", pluralize(errors, "error")));
            }
            errors => text.push_str(&format!(
                "{newest} has {}; files with errors are not applied\n",
                pluralize(errors, "error")
            )),
        }
    }
    for entry in &source.overrides {
        text.push_str(&format!(
            "{}\n",
            palette.paint(Tint::Warn, &sanitize(&entry.to_string()))
        ));
    }
    if let Some(waiting) = &source.waiting
        && source.applied.as_deref() != Some(waiting.revision.as_str())
    {
        let note = match waiting.restores.is_empty() {
            true => "",
            false => ", and still has a rolled-back release",
        };
        let short = waiting.revision.short();
        text.push_str(&format!("{short} waits for `kelson unpin`{note}\n"));
    }
    let only = source.held.iter().filter(|_| source.holds.is_empty());
    for held in source.holds.iter().chain(only) {
        text.push_str(&format!(
            "{} {}: {}\n",
            palette.paint(Tint::Warn, "held"),
            sanitize(held.reason.word()),
            sanitize(&held.message)
        ));
        if let Some(confirm) = &held.confirm {
            text.push_str(&format!("  release it with: {}\n", sanitize(confirm)));
        }
    }
    text.push_str(&cluster);
    text.push_str(&render_waiting(source, palette));
    let is_warned_of = |next: &str| source.errors.iter().any(|it| it.message == next);
    if let Some(next) = source.next_promotion.as_deref()
        && !is_warned_of(next)
    {
        text.push_str(&format!("{}\n", sanitize(next)));
    }
    for error in source.errors.iter().take(MAX_ERRORS_SHOWN) {
        text.push_str(&render_diagnostic(error, palette));
    }
    let more = source.errors.len().saturating_sub(MAX_ERRORS_SHOWN);
    if more > 0 {
        text.push_str(&format!("and {more} more; -o json lists all\n"));
    }
    text
}

/// The changes that wait for a download or for other objects, unless an error says so already.
fn render_waiting(source: &SourceStatus, palette: Palette) -> String {
    let is_error = |why: &str| source.errors.iter().any(|it| why.ends_with(&it.message));
    let mut all = source
        .kept
        .iter()
        .filter(|it| {
            matches!(
                it.reason,
                KeptReason::WaitsForOthers | KeptReason::StepStopped
            )
        })
        .filter(|it| !is_error(&it.message));
    let mut text = String::new();
    for kept in all.by_ref().take(MAX_ERRORS_SHOWN) {
        let object = palette.paint(Tint::Warn, &sanitize(&kept.object.to_string()));
        text.push_str(&format!("{object}: {}\n", sanitize(&kept.message)));
    }
    if all.next().is_some() {
        text.push_str("more objects are waiting; see -o json\n");
    }
    text
}

/// The commit that made the release which runs or, if that is unknown, the accepted revision.
pub(crate) fn running_commit(object: &ObjectStatus) -> Option<&str> {
    let commit = object.release.as_ref().and_then(|it| it.commit.as_ref());
    commit.map(|it| it.as_str()).or(object.revision.as_deref())
}

/// The first seven digits of a revision.
pub(crate) fn short_revision(revision: &str) -> &str {
    revision.get(..7).unwrap_or(revision)
}

/// The colour for a sync status.
pub(crate) fn sync_tint(sync: Sync) -> Tint {
    match sync {
        Sync::Synced => Tint::Good,
        Sync::OutOfSync => Tint::Warn,
        Sync::Unknown => Tint::Dim,
    }
}

/// The colour for a health status.
pub(crate) fn health_tint(health: Health) -> Tint {
    match health {
        Health::Healthy => Tint::Good,
        Health::Progressing | Health::Suspended => Tint::Warn,
        Health::Degraded | Health::Missing => Tint::Bad,
        Health::Unknown => Tint::Dim,
    }
}

/// A rollout's state as scripts see it.
pub(crate) fn rollout_label(state: RolloutState) -> &'static str {
    match state {
        RolloutState::Progressing => "progressing",
        RolloutState::Complete => "complete",
        RolloutState::RolledBack => "rolledBack",
        RolloutState::Paused => "paused",
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use kelson_model::code::Code;
    use serde_json::json;

    #[test]
    fn a_stalled_kernel_loop_is_reported_first() {
        let report: StatusReport = serde_json::from_value(json!({
            "apiVersion": "kelson/v1", "kind": "Status", "index": 88, "source": null, "objects": [],
            "late": [
                {"name": "log", "state": "late", "doing": "writes to the disk", "silentMs": 31_500, "limitMs": 30_000},
                {"name": "rounds", "state": "ended", "doing": "has ended", "silentMs": 9, "limitMs": null},
            ]
        }))
        .unwrap();
        let shown = table(&report, false, Palette::plain());
        let entry = "\
the loop log has been silent for 31 s; it writes to the disk; see the kernel's log
the loop rounds has ended; see the kernel's log
";
        assert!(shown.starts_with(entry), "{shown}");
    }

    #[test]
    fn errors_are_reported_even_if_the_revision_was_partly_applied() {
        let (old, new) = ("1".repeat(40), "2".repeat(40));
        let of = |code: Code, applied: &str, errors: usize| {
            let fault = json!({"code": code, "file": "", "line": 0, "column": 0, "message": "", "hint": ""});
            let report = serde_json::from_value(
                json!({"name": "dev", "branch": "main", "observed": new, "applied": applied,
                "sync": "OutOfSync", "held": null, "errors": vec![fault; errors]}),
            );
            let text = render_source(&report.unwrap(), Palette::plain());
            text.lines().nth(1).unwrap_or_default().to_owned()
        };
        let shown = |applied: &str, errors| of(Code::UnknownField, applied, errors);
        assert!(!of(Code::TooMuchDrift, &new, 1).starts_with("newest"));
        let bad = "newest revision 2222222 has 1 error; files with errors are not applied";
        assert_eq!((&*shown(&old, 1), &*shown(&new, 1)), (bad, bad));
        assert_eq!(shown(&old, 0), "newest revision 2222222 is not applied");
        assert_eq!(shown(&new, 0), "");
    }

    #[test]
    fn a_completed_workload_is_shown_as_done() {
        let shown = |rollout: &str, finished: u64| {
            let object = json!({"kind": "Batch", "namespace": "data", "name": "sums", "generation": 1, "revision": null,
                "sync": "Synced", "health": "Healthy", "reason": null, "message": null, "origin": null,
                "tasks": {"desired": 3, "running": 0, "healthy": 0, "finished": finished}, "rollout": {"state": rollout}});
            tasks_cell(&serde_json::from_value(object).unwrap())
        };
        assert_eq!(shown("complete", 3), Cell::plain("done"));
        for others in [shown("complete", 0), shown("progressing", 3)] {
            assert_eq!(others, Cell::new("0/3", Tint::Warn));
        }
    }

    #[test]
    fn a_kind_without_a_count_shows_its_healthy_tasks_and_is_not_done_between_runs() {
        for (healthy, finished) in [(0, 0), (0, 1), (2, 1)] {
            let object = json!({"kind": "CronJob", "namespace": "data", "name": "sums", "generation": 1, "revision": null,
                "sync": "Synced", "health": "Healthy", "reason": null, "message": null, "origin": null,
                "tasks": {"desired": 0, "running": healthy, "healthy": healthy, "finished": finished}, "rollout": {"state": "complete"}});
            let shown = tasks_cell(&serde_json::from_value(object).unwrap());
            assert_eq!(shown, Cell::plain(healthy.to_string()));
        }
    }

    #[test]
    fn a_kind_without_a_count_is_done_if_its_scheduler_reports_it() {
        for finished in [0, 1] {
            let object = json!({"kind": "Job", "namespace": "data", "name": "sums", "generation": 1, "revision": null,
                "sync": "Synced", "health": "Healthy", "reason": "Complete", "message": null, "origin": null,
                "tasks": {"desired": 0, "running": 0, "healthy": 0, "finished": finished}, "rollout": {"state": "complete"}});
            let shown = tasks_cell(&serde_json::from_value(object).unwrap());
            assert_eq!(shown, Cell::plain("done"));
        }
    }

    #[test]
    fn a_pending_workload_names_its_quota_or_points_to_why() {
        let object = json!({"kind": "Service", "namespace": "shop", "name": "web", "generation": 1, "revision": null,
            "sync": "Synced", "health": "Progressing", "reason": "NoOffers", "message": null, "origin": null,
            "tasks": {"desired": 3, "running": 0, "healthy": 0}, "rollout": {"state": "progressing"}});
        let object: ObjectStatus = serde_json::from_value(object).unwrap();
        assert!(is_pending(&object));
        assert!(pending_hint(&object, None).contains("`kelson why Service/web -n shop`"));
        assert_eq!(
            pending_hint(&object, Some("it is full")),
            "Service shop/web is blocked by a quota: it is full"
        );
    }

    #[test]
    fn a_report_is_shown_with_its_source_its_hold_and_its_objects() {
        let revision = "0123456789abcdef0123456789abcdef01234567";
        let report: StatusReport = serde_json::from_value(json!({
            "apiVersion": "kelson/v1", "kind": "Status", "index": 88,
            "source": {"name": "dev", "branch": "main", "observed": revision.replace('0', "f"), "observedBy": "Bob",
                "applied": revision, "appliedBy": "Al\u{202e}ice", "sync": "OutOfSync",
                "held": {"reason": "PruneGuard", "confirm": "kelson confirm f12", "message": "nothing would be left"}, "errors": []},
            "objects": [{"kind": "Service", "namespace": "shop", "name": "web", "generation": 4, "revision": revision, "sync": "Synced",
                "health": "Progressing", "reason": "NoOffers", "message": "waits for room", "origin": {"file": "web.yaml", "line": 1},
                "tasks": {"desired": 3, "running": 3, "healthy": 2}, "rollout": {"state": "progressing"}}]
        }))
        .unwrap();
        assert_eq!(
            table(&report, true, Palette::plain()),
            "\
branch main at 0123456 by Al\\u{202e}ice  OutOfSync
newest revision f123456 by Bob is not applied
held PruneGuard: nothing would be left
  release it with: kelson confirm f12

KIND     NAMESPACE  NAME  SYNC    HEALTH       TASKS  ROLLOUT      GENERATION  REVISION  ORIGIN      MESSAGE
Service  shop       web   Synced  Progressing  2/3    progressing  4           0123456   web.yaml:1  NoOffers: waits for room
"
        );
    }
}
