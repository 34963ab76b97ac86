//! Groups a review into the sections of a comment, with those that may block a merge first.

use kelson_model::code::Code;
use kelson_model::preview::{self, Preview, StopOf};
use kelson_model::source::{Fault, Held};

use super::verdict::Review;
use crate::manifest::FRAMEWORK;
use crate::plan::{ReportLine, Step, StepKind};
use crate::render::{
    FileContents, Line, Mark, location_prefix, source_snippet, step_lines, timing,
};

/// One entry, as diff lines. The first character of each line determines its color.
pub(super) type Entry = Vec<String>;

/// A heading and its entries, which are rendered lazily, only while they fit.
pub(super) struct Section<'a> {
    pub(super) title: &'static str,
    pub(super) count: usize,
    pub(super) entries: Box<dyn Iterator<Item = Entry> + 'a>,
}

fn section<'a, T: 'a>(
    title: &'static str,
    items: impl IntoIterator<Item = T>,
    entry: impl Fn(T) -> Entry + 'a,
) -> Section<'a> {
    let items: Vec<T> = items.into_iter().collect();
    Section {
        title,
        count: items.len(),
        entries: Box::new(items.into_iter().map(entry)),
    }
}

/// The heading for a kind of step, or `None` if it is irrelevant to a reviewer.
pub(super) fn title_of(kind: StepKind) -> Option<&'static str> {
    match kind {
        StepKind::Create => Some("Created"),
        StepKind::Update => Some("Changed"),
        StepKind::Delete => Some("Removed"),
        StepKind::Transfer => Some("Transferred"),
        StepKind::Move => None,
    }
}

/// The non-empty sections, in order.
pub(super) fn sections(review: Review<'_>) -> Vec<Section<'_>> {
    let Review { plan, texts, .. } = review;
    let steps = |kind| {
        let steps = review.steps().filter(|step| step.kind == kind);
        let title = title_of(kind).unwrap_or_default();
        section(title, steps, move |it| step(it, texts))
    };
    let (denied, errors) = partition_by_code(review.errors, Code::PolicyDenies);
    let (policy_warnings, warnings) = partition_by_code(review.warnings, Code::PolicyWarns);
    let is_later = |line: &&ReportLine| line.why.is_deferred();
    let (later, skipped): (Vec<_>, Vec<_>) = plan.report.iter().partition(is_later);
    let mut sections = vec![
        section("Errors", errors, |it| diagnostic_entry('-', it)),
        section("Denied by a policy", denied, |it| diagnostic_entry('-', it)),
        section("Held", &plan.holds, hold),
        section("Would not start", review.waiting(), |it| {
            vec![format!("! {}: {}: {}", it.workload, it.reason, it.message)]
        }),
        section("Evicted", review.evictions(), |it| vec![stop(it)]),
        section("Connections that would be cut", review.cuts(), |it| {
            vec![format!("- {it}")]
        }),
        section("Network warnings", review.network_warnings(), |it| {
            vec![format!("! {it}")]
        }),
        steps(StepKind::Delete),
        section("Policy warnings", policy_warnings, |it| {
            diagnostic_entry('!', it)
        }),
        section("Warnings", warnings, |it| diagnostic_entry('!', it)),
        steps(StepKind::Update),
        steps(StepKind::Create),
        steps(StepKind::Transfer),
        section("Released later", later, kept),
        section("Skipped", skipped, kept),
    ];
    if let Some(preview) = review.preview {
        sections.push(section(
            "Frameworks",
            framework_lines(review, preview),
            |it| vec![it],
        ));
        sections.push(section(
            "Starts and stops",
            task_entries(review, preview),
            |it| it,
        ));
        sections.push(section(
            "Unfinished rollouts",
            preview.unfinished_rollouts(),
            |it| vec![format!("# {it}")],
        ));
    }
    sections.retain(|section| section.count > 0);
    sections
}

/// Splits diagnostics into those with `code` and the others.
fn partition_by_code(faults: &[Fault], code: Code) -> (Vec<&Fault>, Vec<&Fault>) {
    faults.iter().partition(|fault| fault.code == code)
}

fn step(step: &Step, texts: &FileContents) -> Entry {
    let mut lines = Vec::new();
    step_lines(step, texts, &mut lines);
    let coloured = |Line { mark, text }| {
        // A file diff line has an indented sign, which forges do not highlight. Move it to the
        // front.
        let of_file = text.strip_prefix("    ");
        match (mark, of_file.and_then(|it| it.strip_prefix(mark.sign()))) {
            (Mark::Added | Mark::Removed, Some(rest)) => format!("{}    {rest}", mark.sign()),
            (Mark::Added | Mark::Removed, None) | (Mark::Changed | Mark::Kept | Mark::Held, _) => {
                text
            }
        }
    };
    lines.into_iter().map(coloured).collect()
}

fn diagnostic_entry(sign: char, fault: &Fault) -> Entry {
    let place = location_prefix(&fault.file, fault.line, fault.column);
    let mut lines = vec![format!("{sign} {place}{} {}", fault.code, fault.message)];
    if !fault.source_line.is_empty() {
        let shown = source_snippet(fault);
        lines.push(format!("    | {}", shown.line));
        lines.push(format!("    | {}{}", shown.before, shown.mark));
    }
    if !fault.hint.is_empty() {
        lines.push(format!("    {}", fault.hint));
    }
    for related in &fault.related {
        let place = location_prefix(&related.file, related.line, related.column);
        lines.push(format!("    {place}{}", related.message));
    }
    lines
}

fn hold(held: &Held) -> Entry {
    let mut lines = vec![format!("! {}: {}", held.reason, held.message)];
    lines.extend(held.confirm.iter().map(|command| format!("    {command}")));
    lines
}

fn kept(line: &ReportLine) -> Entry {
    vec![format!("= {}  {}", line.object, line.message)]
}

fn stop(stop: &StopOf) -> String {
    let namespace = &stop.workload.namespace;
    let why = match stop.reason.as_str() {
        "scaledDown" => "scaled down",
        "byHand" => "stopped manually",
        word => word,
    };
    format!("- stop {namespace}/{} ({why})", stop.task)
}

/// Lists which new components were used for the preview and which were not.
fn framework_lines(review: Review<'_>, preview: &Preview) -> Vec<String> {
    let is_new = |step: &&Step| {
        let has_other = step.fields.iter().any(|field| field.path == "/spec/digest");
        step.object.kind == FRAMEWORK && (step.kind == StepKind::Create || has_other)
    };
    let new = review.steps().filter(is_new).map(|step| &step.object);
    let untried = new.filter(|key| !preview.tried.contains(key));
    let untried = untried.map(|key| format!("! {key}: its new component was not tried"));
    let tried = preview.tried.iter();
    let tried = tried.map(|key| format!("+ {key} was tried with its new component"));
    untried.chain(tried).collect()
}

/// One entry per task start or stop. The first of each step includes the step's heading.
fn task_entries(review: Review<'_>, preview: &Preview) -> Vec<Entry> {
    let is_shown = |step: &&preview::Step| !(step.launches.is_empty() && step.stops.is_empty());
    let mut entries: Vec<Entry> = Vec::new();
    for (number, step) in (1_usize..).zip(preview.steps.iter().filter(is_shown)) {
        let when = timing(review.plan, step.assumes.is_none());
        let mut head = Some(format!("# step {number}, {when}"));
        let starts = step.launches.iter().map(|it| {
            let namespace = &it.workload.namespace;
            format!("+ start {namespace}/{} on {}", it.task, it.agent)
        });
        let lines = step.stops.iter().map(stop).chain(starts);
        entries.extend(lines.map(|line| head.take().into_iter().chain([line]).collect()));
    }
    if let Some(last) = entries.last_mut().filter(|_| preview.truncated) {
        last.push("# and more steps".to_owned());
    }
    entries
}
