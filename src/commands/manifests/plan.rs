//! `kelson plan`: previews the changes that manifests would make, with the placements that the real
//! schedulers decide on a fork of the state.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use clap::Args;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use kelson_api_client::{Client, ClientError, WatchBatch};
use kelson_model::code::Code;
use kelson_model::feature::Feature;
use kelson_model::id::Index;
use kelson_model::object::Namespace;
use kelson_model::ownership::{ClusterReport, REPORT_PATH};
use kelson_model::preview::{PlanRequest, Preview, Step};
use kelson_model::time::WallTime;
use kelson_model::view::{List, NamespaceView};
use kelson_reconciler::client::{Batch, Row, RowKind};
use kelson_reconciler::source::ManifestSource;
use kelson_reconciler::{
    Draft, Mirror, NamespaceScope, PlanError, PlanOptions, PlanReport, Planner, Resolutions,
};
use kelson_reconciler_core::plan::Plan as CorePlan;
use kelson_reconciler_core::render::{FileContents, Mark, plan_lines, timing};
use serde_json::value::RawValue;

use super::local::{ManifestFlags, open_checker};
use super::validate::render_warning;
use crate::commands::gitops::source::other_cluster_failure;
use crate::commands::options::agent::{agent_label, agent_names};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{
    Palette, Progress, Tint, emit, eprint_line, print, render_diagnostic, render_review, sanitize,
};

/// The arguments of `plan`.
#[derive(Debug, Args)]
#[command(
    after_help = "Additional formats: -o markdown prints a comment for a merge request, -o \
sarif SARIF 2.1.0, and -o github GitHub Actions annotations."
)]
pub(crate) struct Plan {
    #[command(flatten)]
    place: ManifestFlags,
    /// Plan only this source or environment [default: all that read this repository and branch]
    #[arg(long, visible_alias = "env", value_name = "SOURCE")]
    source: Option<String>,
    /// Save the plan of one source for `kelson apply`
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Preview the loss of the nodes with this attribute, instead of a change; machine=NAME is one
    /// node, and member=NAME a kernel member (repeatable)
    #[arg(
        long,
        value_name = "ATTRIBUTE=VALUE",
        conflicts_with_all = ["reference", "path", "overlay", "source", "out", "repo"]
    )]
    lose: Vec<String>,
    /// Exit with 1 if the plan has changes or would be held, or if the cluster does not tolerate
    /// the loss
    #[arg(long)]
    exit_code: bool,
}

pub(crate) async fn run(arguments: &Plan, context: &Context) -> Result<Exit> {
    if !arguments.lose.is_empty() {
        return super::plan_loss::run(&arguments.lose, arguments.exit_code, context).await;
    }
    let checker = open_checker()?;
    // Report local errors before connecting to a kernel.
    arguments.place.open()?;
    let client = context.client().await?;
    crate::release_skew::check_member(&client).await?;
    let _progress = Progress::start("Planning");
    let (mut live, scope) = observe_allowed(&client, context).await?;
    let cluster_version = client.cluster_version().await?;
    live.set_cluster_version(cluster_version);
    let planner = Planner {
        live: &live,
        scope: scope.as_ref(),
        location: &arguments.place.location(),
        checker: &checker,
        compare_options: kelson_package_manager::immutable_options,
        now: now_wall(),
    };
    let (namespace, requested) = (context.namespace()?, arguments.source.as_deref());
    let source = requested.map(|it| planner.qualify(it, &namespace));
    let options = PlanOptions {
        source: source.as_deref(),
        is_saved: arguments.out.is_some(),
        images: None,
    };
    let draft = draft(&planner, None, options, &client).await?;
    let cluster = match scope {
        Some(_) => None,
        None => cluster_name(&client).await,
    };
    if let Some(other) = draft.other_cluster(cluster.as_deref()) {
        return Err(other_cluster_failure(&draft.record.name, &other).into());
    }
    if let Some(error) = &draft.history_error {
        let error = sanitize(&error.to_string());
        eprint_line(&format!(
            "cannot check whether history was rewritten: {error}"
        ));
    }
    if let Some(file) = &arguments.out {
        let planned = (&arguments.place, draft.desired.revision.as_ref());
        super::apply::save(file, &draft.plan, planned, &draft.record, &draft.mirror)?;
    }
    let is_alone = options.is_saved || planner.location.overlay.is_some();
    let related = (!is_alone).then(|| match options.source {
        Some(_) => planner.related_instances(&draft),
        None => planner.related_sources(&draft, cluster.as_deref()),
    });
    let upgrade_changes = draft.upgrade_changes(&live, cluster_version);
    let (mut report, mut texts) = complete(&planner, draft, &client, context).await?;
    report.warnings.extend(upgrade_changes);
    for (source, location) in related.iter().flatten() {
        let planner = Planner {
            location,
            ..planner
        };
        let other = plan_related(&planner, source, &client, context).await;
        let other = other.map(|(report, more)| {
            texts.extend(more);
            report
        });
        report.include(source, other.map_err(|error| error.to_string()));
    }
    let palette = context.palette();
    let reviews = Vec::from_iter(report.all().map(|it| it.review(&texts)));
    match render_review(context.common.output, &reviews) {
        Some(text) => emit(&text)?,
        None => print(context.format(), &report, |_| {
            render(&report, &texts, palette)
        })?,
    }
    let has_errors = report.all().any(|it| !it.errors.is_empty());
    let has_failed = has_errors || (arguments.exit_code && report.changes);
    Ok(if has_failed {
        Exit::CheckFailed
    } else {
        Exit::Success
    })
}

/// The name by which Environments select the cluster. An earlier release reports none.
async fn cluster_name(client: &Client) -> Option<String> {
    let report: ClusterReport = client.get_as(REPORT_PATH, &[]).await.ok()?;
    report.name
}

async fn plan_related(
    planner: &Planner<'_>,
    source: &str,
    client: &Client,
    context: &Context,
) -> Result<(PlanReport, FileContents)> {
    let options = PlanOptions {
        source: Some(source),
        ..PlanOptions::default()
    };
    let draft = draft(planner, None, options, client).await?;
    complete(planner, draft, client, context).await
}

/// Plans the manifests, or `files` in their place, with the tags of their images resolved.
pub(crate) async fn draft(
    planner: &Planner<'_>,
    files: Option<Arc<dyn ManifestSource>>,
    options: PlanOptions<'_>,
    client: &Client,
) -> Result<Draft> {
    let mut draft = planner.draft_of(files.clone(), options).map_err(failure)?;
    let mut resolved = Resolutions::new();
    // An object's credentials are tested once its tags are resolved, which can take a second round.
    while !draft.unresolved.is_empty() {
        resolved.extend(resolve_images(client, &draft).await?);
        let images = Some(&resolved);
        draft = planner
            .draft_of(files.clone(), PlanOptions { images, ..options })
            .map_err(failure)?;
    }
    Ok(draft)
}

/// Adds the kernel's preview to a draft. Also returns the contents of the files that change.
pub(crate) async fn complete(
    planner: &Planner<'_>,
    mut draft: Draft,
    client: &Client,
    context: &Context,
) -> Result<(PlanReport, FileContents)> {
    let namespace = planner.scope.map(NamespaceScope::namespace);
    let mut preview: Option<Preview> = None;
    if let Some(request) = planner.preview_request(&draft) {
        store_components(client, &request, &draft).await;
        let query = namespace.map(|it| format!("?namespace={it}"));
        let path = format!("/v1/plan{}", query.unwrap_or_default());
        preview = Some(client.post_as(&path, &request).await?);
    }
    let mut namespaces = Vec::new();
    if draft.changes_namespaces() {
        let query = namespace.map(|it| ("namespace", it.as_str()));
        let now: List<NamespaceView> = client.get_as("/v1/namespaces", query.as_slice()).await?;
        namespaces = now.items;
    }
    if draft.plan.has_changes() {
        // If this fails, the warnings omit backups.
        draft.backups = crate::commands::workloads::backup::statuses(client, namespace)
            .await
            .ok();
    }
    let texts = planner.texts(&draft);
    let moves = super::plan_moves::warnings(&draft, client).await;
    let mut report = planner.report(draft, preview, &namespaces)?;
    report.warnings.extend(moves);
    let steps = report.preview.iter_mut().flat_map(|it| &mut it.steps);
    let launches = Vec::from_iter(steps.flat_map(|it| &mut it.launches));
    if !launches.is_empty() {
        let agents = launches.iter().map(|it| &*it.agent).collect();
        let names = agent_names(client, context, agents).await;
        for launch in launches {
            launch.agent = agent_label(&launch.agent, names.get(&launch.agent).map(String::as_str));
        }
    }
    Ok((report, texts))
}

fn failure(error: PlanError) -> anyhow::Error {
    let message = error.to_string();
    let failure = match error {
        PlanError::Source(error) => return error.into(),
        PlanError::SourceName(error) => error.into(),
        PlanError::ScopedSave => Failure::new(Exit::Refused, message)
            .with_code(Code::Denied)
            .with_hint("`--out` requires the cluster-wide reader role"),
        PlanError::UnreadableEnvironment(..) => {
            Failure::usage(message).with_hint("name its overlay with --overlay")
        }
    };
    failure.into()
}

/// Asks the kernel, which has the registry settings and can open pull secrets.
async fn resolve_images(client: &Client, draft: &Draft) -> Result<Resolutions> {
    let lookups = draft
        .unresolved
        .clone()
        .into_iter()
        .map(|lookup| async move {
            let path = format!("/v1/images/resolve?namespace={}", lookup.0);
            let answer = client
                .post_as(&path, &draft.resolve_request(&lookup.1))
                .await?;
            Ok((lookup, answer))
        });
    stream::iter(lookups)
        .buffer_unordered(8)
        .try_collect()
        .await
}

/// Uploads new components, so that the preview runs them. If an upload is rejected, prints a
/// notice, and the preview uses the active component.
async fn store_components(client: &Client, request: &PlanRequest, draft: &Draft) {
    for object in &request.objects {
        if let Some(component) = draft.component(object)
            && let Err(failure) = client.store(component.bytes).await
        {
            let (key, why) = (&object.key, sanitize(&failure.to_string()));
            eprint_line(&format!(
                "skipped the dry run of the component of {key}, which requires the operator role: \
                 {why}"
            ));
        }
    }
}

/// Reads the kernel's state into a mirror like the sync loop's.
pub(crate) async fn observe(client: &Client) -> Result<Mirror> {
    observe_in(client, None).await
}

/// The same for one namespace, or for all.
async fn observe_in(client: &Client, namespace: Option<&Namespace>) -> Result<Mirror> {
    const KINDS: [RowKind; 3] = [RowKind::Object, RowKind::Source, RowKind::Framework];
    let mut mirror = Mirror::default();
    let kinds = KINDS.map(RowKind::name).join(",");
    let version = client.cluster_version().await?;
    // A member of the last release rejects the parameter.
    let mut rows = if version.is_some_and(|it| Feature::Clusters.is_in(it)) {
        let ownership = ("ownership", "true");
        client.watch_filtered(&kinds, namespace, ownership).await?
    } else {
        client.watch(&kinds, namespace, None).await?
    };
    while let Some(batch) = rows.line::<WatchBatch<Option<Box<RawValue>>>>().await? {
        let is_current = batch.current;
        let rows = batch.rows.into_iter().filter_map(|row| {
            Some(Row {
                kind: RowKind::from_name(&row.kind)?,
                key: row.key,
                json: row.json.map(|it| it.get().to_owned()),
            })
        });
        let batch = Batch {
            index: Index(batch.index),
            is_restart: batch.restart,
            is_current,
            rows: rows.collect(),
        };
        // No tasks are mirrored, so the time is irrelevant.
        mirror.apply_batch(batch, WallTime::default());
        if is_current {
            return Ok(mirror);
        }
    }
    Err(client.stream_closed().into())
}

/// Mirrors the whole cluster or, if that is denied, the namespace of `-n`.
///
/// # Errors
/// The kernel is unreachable, or denies that too.
pub(crate) async fn observe_allowed(
    client: &Client,
    context: &Context,
) -> Result<(Mirror, Option<NamespaceScope>)> {
    let error = match observe(client).await {
        Ok(mirror) => return Ok((mirror, None)),
        Err(error) => error,
    };
    let failure = error.downcast_ref::<ClientError>();
    let code = failure.and_then(|it| it.code.as_ref());
    let is_denied = code.is_some_and(|code| *code == Code::Denied);
    let Some(namespace) = context.explicit_namespace_filter()?.filter(|_| is_denied) else {
        return Err(error);
    };
    let mut mirror = observe_in(client, Some(&namespace)).await?;
    let scope = NamespaceScope::new(namespace, &mut mirror);
    Ok((mirror, Some(scope)))
}

pub(crate) fn now_wall() -> WallTime {
    let since = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default();
    WallTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

pub(crate) fn render(report: &PlanReport, texts: &FileContents, palette: Palette) -> String {
    let mut text = details(report, texts, palette);
    let mut summary = report.summary.clone();
    if !report.environments.is_empty() {
        text.clear();
        let mut changed = Vec::new();
        for one in report.all() {
            let (source, details) = (sanitize(&one.source), details(one, texts, palette));
            if !details.is_empty() {
                let heading = palette.paint(Tint::Strong, &format!("{source}:"));
                text.push_str(&format!("{heading}\n{details}\n"));
            }
            if one.plan.has_changes() || one.plan.is_blocked || !report.changes {
                changed.push(format!("{source} ({})", one.summary));
            }
        }
        summary = changed.join(", ");
    }
    let head = if report.changes {
        palette.paint(Tint::Strong, "would change: ")
    } else {
        palette.paint(Tint::Good, "nothing would change: ")
    };
    text.push_str(&format!("{head}{summary}\n"));
    text
}

/// The diagnostics, steps and placements of one source.
fn details(report: &PlanReport, texts: &FileContents, palette: Palette) -> String {
    let mut text = String::new();
    for error in &report.errors {
        text.push_str(&render_diagnostic(error, palette));
    }
    for warning in &report.warnings {
        text.push_str(&render_warning(warning, palette));
    }
    for line in plan_lines(&report.plan, texts) {
        let tint = match line.mark {
            Mark::Added => Tint::Good,
            Mark::Changed => Tint::Warn,
            Mark::Removed | Mark::Held => Tint::Bad,
            Mark::Kept => Tint::Dim,
        };
        text.push_str(&palette.paint(tint, &sanitize(&line.text)));
        text.push('\n');
    }
    if let Some(preview) = &report.preview {
        text.push_str(&preview_lines(preview, &report.plan, palette));
    }
    text
}

fn preview_lines(preview: &Preview, plan: &CorePlan, palette: Palette) -> String {
    let mut text = String::new();
    let is_shown = |step: &&Step| !(step.launches.is_empty() && step.stops.is_empty());
    for framework in &preview.tried {
        let what = match preview.steps.iter().any(|step| is_shown(&step)) {
            true => "these steps follow",
            false => "no task starts or stops",
        };
        text.push_str(&sanitize(&format!("dry run of {framework}: {what}")));
        text.push('\n');
    }
    for (at, step) in preview.steps.iter().filter(is_shown).enumerate() {
        // Steps without starts or stops are hidden, so the kernel's step numbers would mislead.
        let when = timing(plan, step.assumes.is_none());
        let head = format!("step {}, {when}:", at + 1);
        text.push_str(&format!("{}\n", palette.paint(Tint::Strong, &head)));
        for stop in &step.stops {
            let reason = match stop.reason.as_str() {
                "scaledDown" => "scaled down",
                "byHand" => "stopped manually",
                word => word,
            };
            let line = format!(
                "  - stop {}/{} ({reason})",
                stop.workload.namespace, stop.task
            );
            text.push_str(&format!("{}\n", sanitize(&line)));
        }
        for launch in &step.launches {
            let line = format!(
                "  + start {}/{} on {}",
                launch.workload.namespace, launch.task, launch.agent
            );
            text.push_str(&format!("{}\n", sanitize(&line)));
        }
    }
    if preview.truncated {
        text.push_str("  and more steps\n");
    }
    for line in preview.unfinished_rollouts() {
        text.push_str(&palette.paint(Tint::Warn, &sanitize(&line)));
        text.push('\n');
    }
    let cuts = preview
        .cut_connections
        .iter()
        .map(|it| ("cuts", it.to_string()));
    for (label, line) in cuts.chain(preview.network_warnings().map(|it| ("warning:", it))) {
        text.push_str(&format!(
            "{} {}\n",
            palette.paint(Tint::Warn, label),
            sanitize(&line)
        ));
    }
    for waiting in &preview.waiting {
        let line = format!(
            "{}: {}: {}",
            waiting.workload, waiting.reason, waiting.message
        );
        text.push_str(&format!(
            "{} {}\n",
            palette.paint(Tint::Warn, "waits"),
            sanitize(&line)
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use kelson_model::report::API_VERSION;
    use kelson_model::source::{Fault, SourceRecord};
    use kelson_reconciler::{DesiredState, Lineage, plan_source};
    use serde_json::json;

    #[test]
    fn warnings_precede_the_changes() {
        let plan = plan_source(
            &DesiredState::default(),
            &Mirror::default(),
            &SourceRecord::default(),
            None,
            Lineage::FastForward,
            WallTime::default(),
        );
        let report = PlanReport {
            api_version: API_VERSION.to_owned(),
            kind: "Plan".to_owned(),
            source: "dev".to_owned(),
            applied: None,
            revision: None,
            changes: false,
            summary: "as it is".to_owned(),
            errors: Vec::new(),
            warnings: vec![Fault::for_file(
                Code::SuspiciousValue,
                "web.yaml",
                "a line",
                "words",
            )],
            plan,
            preview: None,
            environments: Vec::new(),
        };
        let page = render(&report, &FileContents::new(), Palette::plain());
        let first = page.lines().next().unwrap();
        assert_eq!(
            first,
            format!("warning: web.yaml: {} a line", Code::SuspiciousValue)
        );
    }

    #[test]
    fn placements_are_shown_step_by_step_with_their_assumptions() {
        let web = json!({"kind": "Service", "namespace": "shop", "name": "web"});
        let preview = json!({"index": 1, "truncated": false,
            "steps": [
                {"step": 1, "assumes": null, "launches": [{"workload": web, "task": "web.0", "agent": "agt_1", "generation": 2}], "stops": [], "statuses": []},
                {"step": 2, "assumes": "the tasks of step 1 turn healthy", "launches": [],
                 "stops": [{"workload": web, "task": "web.0", "id": "tsk_3", "reason": "replaced"}], "statuses": []}],
            "waiting": [{"workload": web, "reason": "NoRoom", "message": "no agent has 4 cpus"}]});
        let preview: Preview = serde_json::from_value(preview).unwrap();
        assert_eq!(
            preview_lines(&preview, &CorePlan::default(), Palette::plain()),
            "\
step 1, immediately:
  + start shop/web.0 on agt_1
step 2, after new tasks are healthy and stopped tasks have exited:
  - stop shop/web.0 (replaced)
waits Service shop/web: NoRoom: no agent has 4 cpus
"
        );
    }

    #[test]
    fn a_rollout_that_stops_at_a_step_is_named() {
        let status = json!({"workload": {"kind": "Service", "namespace": "shop", "name": "web"},
            "health": "Suspended", "rollout": "paused", "message": "step 1 of 2 waits"});
        let preview = json!({"index": 1, "truncated": false, "waiting": [],
            "steps": [{"step": 1, "launches": [], "stops": [], "statuses": [status]}]});
        let preview: Preview = serde_json::from_value(preview).unwrap();
        assert_eq!(
            preview_lines(&preview, &CorePlan::default(), Palette::plain()),
            "the preview of Service shop/web stops here: step 1 of 2 waits\n"
        );
    }
}
