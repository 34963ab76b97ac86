//! `kelson plan`: what manifests would change, with the placements that the real schedulers decide
//! on a fork of the state.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use clap::Args;
use kelson_client::{Client, WatchBatch};
use kelson_model::code::Code;
use kelson_model::declared::{self, VerifyMode};
use kelson_model::id::{Digest, Index, Revision};
use kelson_model::namespace::NAMESPACE;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::overrides::{Order, Override};
use kelson_model::preview::{PlanRequest, Preview, Step};
use kelson_model::report::API_VERSION;
use kelson_model::secret::Kept;
use kelson_model::source::{Fault, SourceRecord};
use kelson_model::time::WallTime;
use kelson_model::view::{List, NamespaceView};
use kelson_reconciler::client::{Batch, Row, RowKind};
use kelson_reconciler::source::{GitSource, ManifestSource, Tip};
use kelson_reconciler::{Desired, Foretold, Lineage, Mirror, plan_source, validation};
use kelson_reconciler_core::manifest::FRAMEWORK;
use kelson_reconciler_core::plan::{Plan as CorePlan, StepKind, left_volumes, lowered_limits};
use kelson_reconciler_core::render::{Mark, Texts, plan_lines, summary};
use kelson_reconciler_core::review::Review;
use serde::Serialize;
use serde_json::Value;

use super::declaring::Ahead;
use super::manifests::{Schedulers, Where, open_repository};
use super::narrowed::observe_allowed;
use super::source::meant;
use super::validate::warned;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{Palette, Tint, emit, fault, plain, print, reviewed, say};

/// What may be typed behind `plan`.
#[derive(Debug, Args)]
#[command(
    after_help = "Besides the common forms, -o markdown prints a comment for a merge request, -o \
sarif a log of SARIF 2.1.0, and -o github commands of a GitHub workflow."
)]
pub(crate) struct Plan {
    #[command(flatten)]
    place: Where,
    /// The source or environment that the manifests are for [default: the first that has applied a
    /// commit of this repository, or the only one]
    #[arg(long, visible_alias = "env", value_name = "SOURCE")]
    source: Option<String>,
    /// Saves the plan for `kelson apply`
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Exit with 1 when something would change
    #[arg(long)]
    exit_code: bool,
}

/// What would change.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    api_version: String,
    kind: String,
    revision: Option<Revision>,
    changes: bool,
    summary: String,
    errors: Vec<Fault>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Fault>,
    plan: CorePlan,
    preview: Option<Preview>,
}

pub(crate) async fn run(arguments: &Plan, context: &Context) -> Result<Exit> {
    let schedulers = Schedulers::open()?;
    // What is wrong here is told before a kernel is looked for.
    arguments.place.open()?;
    let client = context.client().await?;
    let (in_force, narrowed) = observe_allowed(&client, context).await?;
    let ahead = Ahead {
        in_force: &in_force,
        narrowed: narrowed.as_ref(),
        place: &arguments.place,
        schedulers: &schedulers,
    };
    let (record, declared) = match (record_of(arguments, &in_force), &arguments.source) {
        // A saved plan is carried out under the declaration in force.
        (found, _) if arguments.out.is_some() => (found?, None),
        (Ok(record), _) => (record.clone(), ahead.known(&record)),
        (Err(error), typed) => {
            let added = typed.as_deref().and_then(|typed| ahead.added(typed));
            added.map(|(record, it)| (record, Some(it))).ok_or(error)?
        }
    };
    let mirror = declared.as_ref().map_or(&in_force, |it| &it.rows).clone();
    let mut reading = mirror.reading(&record.name).unwrap_or_default();
    reading.overlay = arguments.place.overlay.clone().or(reading.overlay);
    let reading_is_plain = reading.overlay.is_none();
    if let Some(narrowed) = &narrowed {
        if arguments.out.is_some() {
            let failure = Failure::new(Exit::Refused, "the plan of one namespace is not saved");
            let hint = "`--out` wants a reader everywhere";
            return Err(failure.with_code(Code::Denied).with_hint(hint).into());
        }
        if reading_is_plain && let Some(failure) = narrowed.wants_overlay(&record.name) {
            return Err(failure.into());
        }
    }
    let namespace = narrowed.as_ref().map(|it| &it.0);
    let place = &Where {
        path: arguments
            .place
            .path
            .clone()
            .or_else(|| mirror.folder(&record.name)),
        ..arguments.place.clone()
    };
    let source = place.open_with(mirror.limits(&record.name))?;
    let Foretold { desired, kinds } = schedulers.check(source.as_ref(), &mirror, reading)?;
    let lineage = match is_rewritten(place, &desired, &record) {
        true => Lineage::Rewritten,
        false => Lineage::GoesOn,
    };
    let plan_by =
        |rows: &Mirror| plan_source(&desired, rows, &record, Some(&kinds), lineage, now_wall());
    let plan = if let Some(narrowed) = &narrowed {
        narrowed.plan((&desired.loaded, record.name.as_str()), &mirror, plan_by)
    } else {
        let plan = plan_by(&mirror);
        let rows = with_claims(&plan, &record, &mirror, place, &schedulers);
        rows.map_or(plan, |rows| plan_by(&rows))
    };
    if let Some(file) = &arguments.out {
        let planned = (&arguments.place, desired.revision.as_ref());
        super::apply::save(file, &plan, planned, &record, &mirror)?;
    }
    // Who is to approve a plan wants to see what comes of it.
    let is_coming = !plan.is_blocked || plan.holds.iter().all(|held| held.reason.is_planned());
    let asker = ahead.asker(&record.name, declared.as_ref());
    let asker = asker.filter(|_| plan.has_changes() && is_coming);
    let preview: Option<Preview> = if let Some(asker) = asker {
        let coming = plan.later.iter();
        let coming = coming.filter_map(|step| desired.loaded.object(&step.object));
        // What goes over to another source runs on.
        let going = plan.all_steps();
        let going = going.filter(|it| it.kind == StepKind::Delete && it.held.is_none());
        let objects = plan
            .to_stage(&desired.loaded)
            .chain(coming.map(|it| &it.desired))
            .filter(|it| namespace.is_none_or(|own| it.key.namespace == *own));
        let request = PlanRequest {
            source: asker,
            objects: objects.cloned().collect(),
            prune: going.map(|it| it.object.clone()).collect(),
        };
        store_components(&client, &request, &desired, source.as_ref()).await;
        let query = namespace.map(|it| format!("?namespace={it}"));
        let path = format!("/v1/plan{}", query.unwrap_or_default());
        Some(client.post_as(&path, &request).await?)
    } else {
        None
    };
    let texts = texts(&plan, &desired, source.as_ref(), place, &record);
    let mut checked = validation(&desired);
    let left = left_volumes(&plan, &desired.loaded, mirror.objects(), &kinds);
    checked.warnings.extend(left);
    let beside = ahead.warnings(&record, declared.as_ref(), &desired, &plan);
    checked.warnings.extend(beside);
    if let Some(narrowed) = &narrowed {
        let unseen = narrowed.warnings(&record.name, preview.as_ref());
        checked.warnings.extend(unseen);
    }
    if plan.all_steps().any(|step| step.object.kind == NAMESPACE) {
        let query = namespace.map(|it| ("namespace", it.as_str()));
        let now: List<NamespaceView> = client.get_as("/v1/namespaces", query.as_slice()).await?;
        let lowered = lowered_limits(&plan, &desired.loaded, &now.items);
        checked.warnings.extend(lowered);
    }
    if arguments.source.is_none() && reading_is_plain && !desired.loaded.overlays.is_empty() {
        // A change of a base or an overlay is no change of this source.
        let (all, _) = schedulers.check_all(source.as_ref())?;
        let is_of_overlay =
            |it: &Fault| it.code != Code::UnknownKind && !checked.errors.contains(it);
        let more: Vec<Fault> = all.errors.into_iter().filter(is_of_overlay).collect();
        checked.errors.extend(more);
        let message = format!(
            "this is the plan of {} alone, and not of what its overlays make",
            record.name
        );
        let hint = "`kelson plan --env NAME` shows what would change in an environment";
        checked
            .warnings
            .push(Fault::of_file(Code::Unlikely, "", message, hint));
    }
    let is_in_the_way = |it: &&Override| matches!(it.order, Order::Pin(_) | Order::Suspend(None));
    for by in record.in_force(now_wall()).filter(is_in_the_way) {
        let (message, hint) = (
            by.to_string(),
            "no newer revision is applied before that ends",
        );
        let warning = Fault::of_file(Code::Unlikely, "", message, hint);
        checked.warnings.push(warning);
    }
    let verify = mirror.declaration(&mirror.repository(&record.name)).verify;
    if plan.has_changes() && matches!(verify.mode, VerifyMode::Head | VerifyMode::Strict) {
        let message = format!("{} takes only signed commits", record.name);
        let hint = "a plan does not look at signatures: one that fails is held as `Unverified`";
        let warning = Fault::of_file(Code::Unlikely, "", message, hint);
        checked.warnings.push(warning);
    }
    let report = Report {
        api_version: API_VERSION.to_owned(),
        kind: "Plan".to_owned(),
        revision: desired.revision.clone(),
        changes: plan.has_changes() || plan.is_blocked,
        summary: summary(&plan),
        errors: checked.errors,
        warnings: checked.warnings,
        plan,
        preview,
    };
    let palette = context.palette();
    let review = report.review(&record.name, &texts);
    match reviewed(context.common.output, review) {
        Some(text) => emit(&text)?,
        None => print(context.format(), &report, |_| {
            page(&report, &texts, palette)
        })?,
    }
    let is_no = !report.errors.is_empty() || (arguments.exit_code && report.changes);
    Ok(if is_no { Exit::No } else { Exit::Done })
}

/// The source that the manifests are for: the one that is named, or has that overlay, else the
/// first that has applied a commit of this repository, or the only one.
fn record_of(arguments: &Plan, mirror: &Mirror) -> Result<SourceRecord> {
    let names = mirror.sources().map(|record| record.name.as_str());
    let overlay = &arguments.place.overlay;
    let name = match (&arguments.source, overlay) {
        (Some(typed), _) => meant(Some(typed), names)?,
        (None, Some(_)) => meant(
            None,
            names.filter(|it| mirror.declaration(it).overlay == *overlay),
        )?,
        (None, None) => {
            let here = open_repository(&arguments.place.repo, None).ok();
            let is_here = |name: &str| {
                let applied = mirror.source(name).and_then(|it| it.applied.as_ref());
                here.as_ref()
                    .zip(applied)
                    .is_some_and(|(git, it)| git.commit(it).is_ok())
            };
            let is_overlay = |name: &str| mirror.declaration(name).overlay.is_some();
            let (known, others): (Vec<&str>, Vec<&str>) = names.partition(|it| is_here(it));
            let order = |it: &&str| (is_overlay(it), declared::key_of(it));
            match known.into_iter().min_by_key(order) {
                Some(name) => name,
                None if others.is_empty() => "dev",
                // No source has applied a commit of this repository: none is guessed.
                None => meant(None, others.into_iter().filter(|it| !is_overlay(it)))?,
            }
        }
    };
    Ok(mirror.source(name).cloned().unwrap_or(SourceRecord {
        name: name.to_owned(),
        ..SourceRecord::default()
    }))
}

/// The rows once the other sources of the same branch have read these files too, and said which of
/// the objects they want that the plan lets go of; `None` where there are none of either.
fn with_claims(
    plan: &CorePlan,
    record: &SourceRecord,
    mirror: &Mirror,
    place: &Where,
    schedulers: &Schedulers,
) -> Option<Mirror> {
    let going = plan.all_steps().filter(|step| step.kind.lets_go());
    let going: Vec<ObjectKey> = going.map(|step| step.object.clone()).collect();
    if going.is_empty() {
        return None;
    }
    let git = open_repository(&place.repo, None).ok()?;
    let is_beside = |it: &&SourceRecord| {
        let is_here = it
            .observed
            .as_ref()
            .is_some_and(|at| git.commit(at).is_ok());
        let follows = it.branch == record.branch && it.pin(now_wall()).is_none();
        it.name != record.name && is_here && follows
    };
    let claims_of = |name: &str| {
        let mut theirs = place.clone();
        if mirror.repository(name) != mirror.repository(&record.name) {
            theirs.path = mirror.folder(name);
        }
        let (files, reading) = (theirs.open().ok()?, mirror.reading(name)?);
        let read = schedulers.check(files.as_ref(), mirror, reading).ok()?;
        let mut wanted = going.clone();
        wanted.retain(|key| read.desired.loaded.object(key).is_some());
        Some(wanted)
    };
    let mut rows: Option<Mirror> = None;
    for other in mirror.sources().filter(is_beside) {
        if let Some(wanted) = claims_of(&other.name) {
            let rows = rows.get_or_insert_with(|| mirror.clone());
            rows.foresee_claims(&other.name, wanted);
        }
    }
    rows
}

/// Gives the kernel the components that would be new, so that they decide in the preview. Where it
/// does not take them, those in force do, which is said.
async fn store_components(
    client: &Client,
    request: &PlanRequest,
    desired: &Desired,
    source: &dyn ManifestSource,
) {
    for object in request.objects.iter().filter(|it| it.key.kind == FRAMEWORK) {
        let digest = object.spec.pointer("/digest");
        let digest = digest.and_then(|it| it.as_str()?.parse::<Digest>().ok());
        let path = digest.and_then(|digest| desired.loaded.named.path(&digest));
        if let Some(component) = path.and_then(|path| source.read_at(path).ok())
            && let Err(failure) = client.store(component.bytes).await
        {
            let (key, why) = (&object.key, plain(&failure.to_string()));
            say(&format!(
                "the component of {key} is not tried, which takes an operator: {why}"
            ));
        }
    }
}

/// What the kernel has, in the form in which the sync loop mirrors it.
pub(crate) async fn observe(client: &Client) -> Result<Mirror> {
    observe_in(client, None).await
}

/// The same of one namespace, or of all.
pub(super) async fn observe_in(client: &Client, namespace: Option<&Namespace>) -> Result<Mirror> {
    const KINDS: [RowKind; 3] = [RowKind::Object, RowKind::Source, RowKind::Framework];
    let mut mirror = Mirror::default();
    let mut rows = client
        .watch(&KINDS.map(RowKind::name).join(","), namespace, None)
        .await?;
    while let Some(batch) = rows.line::<WatchBatch>().await? {
        let is_current = batch.current;
        let rows = batch.rows.into_iter().filter_map(|row| {
            Some(Row {
                kind: RowKind::of_name(&row.kind)?,
                key: row.key,
                json: (!row.json.is_null()).then(|| row.json.to_string()),
            })
        });
        let batch = Batch {
            index: Index(batch.index),
            is_restart: batch.restart,
            is_current,
            rows: rows.collect(),
        };
        // No task is looked at, so that the time does not matter.
        mirror.take_in(batch, WallTime::default());
        if is_current {
            return Ok(mirror);
        }
    }
    Err(client.ended().into())
}

/// Whether what is planned is of the branch that is followed, and does not go on from what is
/// applied.
fn is_rewritten(place: &Where, desired: &Desired, record: &SourceRecord) -> bool {
    let newest = || {
        let git = GitSource::open(&place.repo, Some(&record.branch), None).ok()?;
        let Tip::Commit(tip) = git.tip().ok()? else {
            return None;
        };
        let is_followed = match &desired.revision {
            Some(revision) => *revision == tip,
            None => GitSource::open(&place.repo, None, None)
                .is_ok_and(|checked_out| checked_out.branch() == git.branch()),
        };
        is_followed.then_some((git, tip))
    };
    let Some(((git, tip), applied)) = newest().zip(record.applied.as_ref()) else {
        return false;
    };
    match git.is_ancestor(applied, &tip) {
        Ok(goes_on) => !goes_on,
        Err(error) => {
            let error = plain(&error.to_string());
            say(&format!(
                "whether history was rewritten cannot be told: {error}"
            ));
            false
        }
    }
}

pub(super) fn now_wall() -> WallTime {
    let since = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default();
    WallTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// The texts of files that change, before and after, as far as they can be read here.
fn texts(
    plan: &CorePlan,
    desired: &Desired,
    source: &dyn ManifestSource,
    place: &Where,
    record: &SourceRecord,
) -> Texts {
    let digest = |value: &Option<Value>| value.as_ref()?.as_str()?.parse::<Digest>().ok();
    let changes = plan
        .all_steps()
        .flat_map(|step| &step.fields)
        .filter_map(|field| Some((digest(&field.before)?, digest(&field.after)?)));
    let mut texts = Texts::new();
    let mut applied = None;
    for (before, after) in changes {
        let ciphertext = format!(".{}", Kept::Encrypted.extension());
        let path = desired.loaded.named.path(&after);
        let Some(path) = path.filter(|path| !path.ends_with(&ciphertext)) else {
            continue;
        };
        let applied = applied.get_or_insert_with(|| {
            let git = open_repository(&place.repo, None).ok()?;
            Some(Arc::new(git).at(record.applied.clone()?))
        });
        let old = applied
            .as_ref()
            .and_then(|files| files.read_at(path).ok())
            .filter(|artifact| Digest::of(&artifact.bytes) == before);
        let (Some(old), Ok(new)) = (old, source.read_at(path)) else {
            continue;
        };
        let text = |bytes: &[u8]| std::str::from_utf8(bytes).map(str::to_owned);
        if let (Ok(old), Ok(new)) = (text(&old.bytes), text(&new.bytes)) {
            texts.insert(before.to_string(), old);
            texts.insert(after.to_string(), new);
        }
    }
    texts
}

impl Report {
    fn review<'a>(&'a self, source: &'a str, texts: &'a Texts) -> Review<'a> {
        Review {
            source,
            revision: self.revision.as_ref(),
            errors: &self.errors,
            warnings: &self.warnings,
            plan: &self.plan,
            preview: self.preview.as_ref(),
            texts,
        }
    }
}

fn page(report: &Report, texts: &Texts, palette: Palette) -> String {
    let mut text = String::new();
    for error in &report.errors {
        text.push_str(&fault(error, palette));
    }
    for warning in &report.warnings {
        text.push_str(&warned(warning, palette));
    }
    for line in plan_lines(&report.plan, texts) {
        let tint = match line.mark {
            Mark::Added => Tint::Good,
            Mark::Changed => Tint::Warn,
            Mark::Removed | Mark::Held => Tint::Bad,
            Mark::Kept => Tint::Dim,
        };
        text.push_str(&palette.paint(tint, &plain(&line.text)));
        text.push('\n');
    }
    if let Some(preview) = &report.preview {
        text.push_str(&preview_lines(preview, &report.plan, palette));
    }
    let head = if report.changes {
        palette.paint(Tint::Strong, "would change: ")
    } else {
        palette.paint(Tint::Good, "nothing would change: ")
    };
    text.push_str(&format!("{head}{}\n", report.summary));
    text
}

fn preview_lines(preview: &Preview, plan: &CorePlan, palette: Palette) -> String {
    let mut text = String::new();
    let is_shown = |step: &&Step| !(step.launches.is_empty() && step.stops.is_empty());
    for framework in &preview.tried {
        let what = match preview.steps.iter().any(|step| is_shown(&step)) {
            true => "these steps follow",
            false => "no task starts or ends",
        };
        text.push_str(&plain(&format!(
            "{framework} was tried as it would be: {what}"
        )));
        text.push('\n');
    }
    for (at, step) in preview.steps.iter().filter(is_shown).enumerate() {
        // Steps in which nothing starts or ends are not shown, so the kernel's numbers would
        // mislead.
        let assumes = match &step.assumes {
            None if plan.later.is_empty() => "at once:",
            None => "as if all waves went at once:",
            Some(_) => "assuming that what has started is healthy, and what was stopped has ended:",
        };
        let head = format!("step {}, {assumes}", at + 1);
        text.push_str(&format!("{}\n", palette.paint(Tint::Strong, &head)));
        for stop in &step.stops {
            let line = format!(
                "  - stop {}/{} ({})",
                stop.workload.namespace,
                stop.task,
                stop.reason.word()
            );
            text.push_str(&format!("{}\n", plain(&line)));
        }
        for launch in &step.launches {
            let line = format!(
                "  + start {}/{} on {}",
                launch.workload.namespace, launch.task, launch.agent
            );
            text.push_str(&format!("{}\n", plain(&line)));
        }
    }
    if preview.truncated {
        text.push_str("  and more steps\n");
    }
    for waiting in &preview.waiting {
        let line = format!(
            "{}: {}: {}",
            waiting.workload, waiting.reason, waiting.message
        );
        text.push_str(&format!(
            "{} {}\n",
            palette.paint(Tint::Warn, "waits"),
            plain(&line)
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use kelson_model::code::Code;
    use serde_json::json;

    #[test]
    fn warnings_stand_before_what_would_change() {
        let plan = plan_source(
            &Desired::default(),
            &Mirror::default(),
            &SourceRecord::default(),
            None,
            Lineage::GoesOn,
            WallTime::default(),
        );
        let report = Report {
            api_version: API_VERSION.to_owned(),
            kind: "Plan".to_owned(),
            revision: None,
            changes: false,
            summary: "as it is".to_owned(),
            errors: Vec::new(),
            warnings: vec![Fault::of_file(
                Code::Unlikely,
                "web.yaml",
                "a line",
                "words",
            )],
            plan,
            preview: None,
        };
        let page = page(&report, &Texts::new(), Palette::plain());
        let first = page.lines().next().unwrap();
        assert_eq!(
            first,
            format!("warning: web.yaml: {} a line", Code::Unlikely)
        );
    }

    #[test]
    fn placements_are_shown_step_by_step_with_what_is_assumed() {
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
step 1, at once:
  + start shop/web.0 on agt_1
step 2, assuming that what has started is healthy, and what was stopped has ended:
  - stop shop/web.0 (replaced)
waits Service shop/web: NoRoom: no agent has 4 cpus
"
        );
    }
}
