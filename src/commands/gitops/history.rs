//! `kelson history` lists the outcome of each revision, and `kelson trace` finds the commit behind
//! a task or object.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;
use jiff::Timestamp;
use kelson_api_client::Client;
use kelson_api_client::object_query;
use kelson_model::code::Code;
use kelson_model::declared::MANUAL_OWNER;
use kelson_model::history::{Change, Happening, Operation, Outcome};
use kelson_model::id::Revision;
use kelson_model::object::{Namespace, ObjectKey, Origin};
use kelson_model::quantity::Millis;
use kelson_model::view::{List, ObjectView};
use kelson_model::workload_record::WorkloadRecordView;
use kelson_reconciler::source::{FileHistory, open_repository};
use serde::Serialize;

use super::source::{SourceFlag, object_scope};
use crate::commands::inspect::status::short_revision;
use crate::commands::options::lists::{scope, status};
use crate::commands::options::target::{Target, task};
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{
    Cell, Format, Palette, Table, Tint, age, emit, eprint_line, json_line, now, print, sanitize,
};

/// The longest that `trace` searches a clone.
const MAX_SEARCH_TIME: Duration = Duration::from_secs(10);

/// The arguments of `history`.
#[derive(Debug, Args)]
pub(crate) struct History {
    /// Filter by affected object
    #[arg(value_name = "[KIND/]NAME")]
    object: Option<Target>,
    /// Filter by source or environment
    #[arg(long, visible_alias = "env", value_name = "SOURCE")]
    source: Option<String>,
    /// Filter by revision prefix
    #[arg(long, value_name = "DIGITS")]
    revision: Option<String>,
    /// Start at a relative (2h) or absolute time (2030-01-31T09:00:00Z)
    #[arg(long, value_name = "WHEN", value_parser = parse_time)]
    since: Option<u64>,
    /// Filter by part of a user's name
    #[arg(long, value_name = "NAME")]
    by: Option<String>,
    /// Filter by outcome (refused,held)
    #[arg(long, value_name = "WHAT", value_delimiter = ',', value_parser = parse_outcome)]
    outcome: Vec<Outcome>,
    /// Number of recent rows to show; 0 shows all
    #[arg(long, default_value_t = 50, value_name = "ROWS")]
    last: usize,
}

/// Parses a relative or absolute time into Unix milliseconds.
fn parse_time(text: &str) -> Result<u64, String> {
    let millis = |time: Timestamp| u64::try_from(time.as_millisecond()).unwrap_or(0);
    let ago = |span: Millis| millis(now()).saturating_sub(span.0);
    let time = text.parse::<Timestamp>().ok().map(millis);
    time.or_else(|| text.parse::<Millis>().ok().map(ago))
        .ok_or_else(|| {
            "expected a duration (2h) or an RFC 3339 time (2030-01-31T09:00:00Z)".to_owned()
        })
}

fn parse_outcome(word: &str) -> Result<Outcome, String> {
    serde_json::from_value(word.into()).map_err(|error| error.to_string())
}

impl History {
    /// Whether a row passes the revision, time, author and outcome filters.
    fn matches(&self, row: &Happening) -> bool {
        let begins = |digits: &String| {
            let revision = row.revision.as_ref();
            revision.is_some_and(|it| it.as_str().starts_with(digits))
        };
        let is_by = |name: &String| row.by.actor.to_lowercase().contains(&name.to_lowercase());
        self.revision.as_ref().is_none_or(begins)
            && self.since.is_none_or(|since| since <= row.at.0)
            && self.by.as_ref().is_none_or(is_by)
            && (self.outcome.is_empty() || self.outcome.contains(&row.outcome))
    }
}

/// The arguments of `trace`.
#[derive(Debug, Args)]
pub(crate) struct Trace {
    /// A task (tsk_7, web.0) or an object ([KIND/]NAME)
    what: String,
}

/// Reads the latest matching rows, newest first.
///
/// # Errors
/// The kernel is unreachable or rejects the request.
pub(crate) async fn read(
    client: &Client,
    limit: Option<&Namespace>,
    source: Option<&str>,
    max_rows: usize,
    mut is_wanted: impl FnMut(&Happening) -> bool,
) -> Result<Vec<Happening>, Failure> {
    let (mut rows, mut before) = (Vec::new(), u64::MAX);
    while rows.len() < max_rows {
        let number = before.to_string();
        let query = [("before", number.as_str())]
            .into_iter()
            .chain(scope(limit));
        let query: Vec<(&str, &str)> = query.chain(source.map(|it| ("source", it))).collect();
        let render: List<Happening> = client.get_as("/v1/history", &query).await?;
        let Some(oldest) = render.items.last().filter(|oldest| oldest.number < before) else {
            break;
        };
        before = oldest.number;
        rows.extend(render.items.into_iter().filter(&mut is_wanted));
    }
    rows.truncate(max_rows);
    Ok(rows)
}

/// Reads the cluster's history or, for a user without a cluster-wide role, that of `namespace`.
async fn read_permitted(
    client: &Client,
    namespace: Option<&Namespace>,
    source: Option<&str>,
    max_rows: usize,
    mut is_wanted: impl FnMut(&Happening) -> bool,
) -> Result<Vec<Happening>, Failure> {
    match read(client, None, source, max_rows, &mut is_wanted).await {
        Err(failure) if failure.code == Some(Code::Denied.into()) && namespace.is_some() => {
            read(client, namespace, source, max_rows, is_wanted).await
        }
        rows => rows,
    }
}

/// The renames of a row: the new name, and the old one.
fn renames(changes: &[Change]) -> impl Iterator<Item = (&ObjectKey, &ObjectKey)> {
    let pairs = changes.iter().zip(changes.iter().skip(1));
    let pairs = pairs.filter(|(_, old)| old.operation == Operation::Formerly);
    pairs.map(|(new, old)| (&new.object, &old.object))
}

/// An object's former names, each with the last row in which it refers to that object.
struct FormerNames(BTreeMap<ObjectKey, u64>);

impl FormerNames {
    /// Starts with the object's former key in another namespace, which no row records.
    fn new(former: Option<ObjectKey>) -> Self {
        Self(former.into_iter().map(|key| (key, u64::MAX)).collect())
    }

    fn has(&self, key: &ObjectKey, row: u64) -> bool {
        self.0.get(key).is_some_and(|last| row <= *last)
    }

    /// Records a row's renames. Rows must be passed newest first.
    fn record_renames(&mut self, row: &Happening, is_named: impl Fn(&ObjectKey) -> bool) {
        for (new, old) in renames(&row.changes) {
            if is_named(new) || self.has(new, row.number) {
                self.0.entry(old.clone()).or_insert(row.number);
            }
        }
    }
}

pub(crate) async fn run(arguments: &History, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let source = match &arguments.source {
        // A source that is no longer declared still has a history.
        Some(whole) if kelson_model::declared::source_key(whole).is_some() => Some(whole.clone()),
        Some(_) => Some(
            SourceFlag {
                source: arguments.source.clone(),
            }
            .find(&client, context)
            .await?
            .0
            .name,
        ),
        None => None,
    };
    let limit = match &arguments.object {
        Some(_) => context.namespace_filter()?,
        None => object_scope(source.as_deref(), &client, context).await?,
    };
    // A row without objects belongs to the namespaces in which its source has objects.
    let mut sources: Option<BTreeSet<String>> = None;
    if limit.is_some() && arguments.object.is_none() && source.is_none() {
        let objects = status(&client, limit.as_ref()).await?.objects;
        sources = Some(objects.into_iter().filter_map(|it| it.source).collect());
    }
    let mut former_names = FormerNames::new(match &arguments.object {
        Some(target) => former_key(target, &client, context).await,
        None => None,
    });
    let is_named = |key: &ObjectKey| {
        let is_here = limit.as_ref().is_none_or(|limit| key.namespace == *limit);
        let is_match = |it: &Target| it.matches(&key.kind, &key.name);
        is_here && arguments.object.as_ref().is_none_or(is_match)
    };
    let is_wanted = |row: &Happening| {
        former_names.record_renames(row, is_named);
        let is_selected =
            |it: &Change| is_named(&it.object) || former_names.has(&it.object, row.number);
        let is_of_all = arguments.object.is_none()
            && row.changes.is_empty()
            && sources.as_ref().is_none_or(|it| it.contains(&row.source));
        arguments.matches(row) && (is_of_all || row.changes.iter().any(is_selected))
    };
    let max_rows = Some(arguments.last)
        .filter(|last| *last > 0)
        .unwrap_or(usize::MAX);
    let mut rows = read_permitted(
        &client,
        context.namespace_filter()?.as_ref(),
        source.as_deref(),
        max_rows,
        is_wanted,
    )
    .await?;
    rows.reverse();
    for row in &mut rows {
        let number = row.number;
        let is_selected =
            |it: &Change| is_named(&it.object) || former_names.has(&it.object, number);
        row.changes.retain(is_selected);
    }
    if context.format() == Format::Json {
        rows.iter().try_for_each(|row| emit(&json_line(row)?))?;
    } else {
        print(context.format(), &rows, |_| table(&rows, context.palette()))?;
    }
    if rows.is_empty() {
        eprint_line("no history found for this object; -A searches all namespaces");
    }
    Ok(Exit::Success)
}

/// The former key in another namespace, if the object exists and declares one.
async fn former_key(target: &Target, client: &Client, context: &Context) -> Option<ObjectKey> {
    let key = target.find(client, context).await.ok()?;
    let view: ObjectView = client
        .get_as("/v1/object", &object_query(&key))
        .await
        .ok()?;
    let former = view.metadata.lifecycle.previous_key(&key);
    former.filter(|it| it.namespace != key.namespace)
}

fn table(rows: &[Happening], palette: Palette) -> String {
    const MAX_LISTED_CHANGES: usize = 3;
    let mut table = Table::new(["AGE", "SOURCE", "REVISION", "WHAT", "BY", "MESSAGE"]);
    for row in rows {
        let tint = match row.outcome {
            Outcome::Healthy | Outcome::Resolved => Tint::Good,
            Outcome::Refused | Outcome::Degraded | Outcome::Firing => Tint::Bad,
            Outcome::Held | Outcome::Overridden | Outcome::Restored | Outcome::Edited => Tint::Warn,
            Outcome::Applied | Outcome::Confirmed | Outcome::Lifted | Outcome::Removed => {
                Tint::Plain
            }
        };
        let describe = |it: &Change| {
            let done = format!("{:?}", it.operation).to_lowercase();
            let text = match it.operation == Operation::Formerly {
                true => format!("{done} {}", it.object),
                false if it.fields.is_empty() => format!("{} {done}", it.object),
                false => format!("{} {done} ({})", it.object, it.fields.join(" ")),
            };
            let commit = it.commit.as_ref().map(|it| &it.revision);
            match commit.filter(|it| Some(*it) != row.revision.as_ref()) {
                Some(commit) => format!("{text} in {}", commit.short()),
                None => text,
            }
        };
        let mut changes: Vec<String> = row
            .changes
            .iter()
            .take(MAX_LISTED_CHANGES)
            .map(describe)
            .collect();
        let more = u64::try_from(row.changes.len() - changes.len()).unwrap_or(0) + row.more;
        changes.extend((more > 0).then(|| format!("{more} more")));
        table.push([
            Cell::plain(age(&row.at.to_string(), now())),
            Cell::plain(match row.source.as_str() {
                MANUAL_OWNER => "(manual)",
                source => source,
            }),
            Cell::optional(row.revision.as_ref().map(|it| it.short())),
            Cell::new(row.outcome.as_str(), tint),
            Cell::plain(&row.by.actor),
            Cell::plain(if changes.is_empty() {
                row.message.clone()
            } else {
                changes.join(", ")
            }),
        ]);
    }
    table.render(palette)
}

/// The origin of a task or object.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Provenance {
    task: Option<String>,
    object: ObjectKey,
    generation: u64,
    source: Option<String>,
    /// Where the object is defined now.
    origin: Option<Origin>,
    /// Absent if the generation was set manually, or is no longer in the history.
    revision: Option<String>,
    /// The newest commit that made its release, if known; otherwise the revision.
    commit: Option<String>,
    by: Option<String>,
    at: Option<String>,
    /// The commit's subject, if the local repository has it.
    summary: Option<String>,
}

/// A filter for rows, newest first: it selects the one in which git set a generation, and earlier
/// ones that set the object. Reverts are skipped, since they restore an earlier revision.
fn generation_filter(
    mut current_key: ObjectKey,
    generation: u64,
) -> impl FnMut(&Happening) -> bool {
    let mut is_reached = false;
    move |row: &Happening| {
        let is_match = |it: &&Change| it.object == current_key && it.operation.creates_generation();
        let set = row.changes.iter().find(is_match).map(|it| it.generation);
        let set = set.filter(|_| row.outcome != Outcome::Edited);
        is_reached |= set == Some(generation);
        // Generations continue across a rename. On either side of it, the other name belongs to a
        // different object.
        let renamed = renames(&row.changes).find(|(new, _)| **new == current_key);
        if let Some((_, old)) = renamed {
            current_key = old.clone();
        }
        is_reached && set.is_some() && row.outcome != Outcome::Restored
    }
}

pub(crate) async fn trace(arguments: &Trace, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let (key, task) = match arguments.what.parse::<Target>() {
        Ok(target) => (target.find(&client, context).await?, None),
        Err(_) => {
            let task = task(&client, context, &arguments.what).await?;
            (task.workload.clone(), Some(task))
        }
    };
    let view: ObjectView = client.get_as("/v1/object", &object_query(&key)).await?;
    let generation = task
        .as_ref()
        .map_or(view.status.generation, |it| it.generation);
    let record: WorkloadRecordView = client
        .get_as("/v1/object/record", &object_query(&key))
        .await?;
    let known = record
        .revisions
        .iter()
        .find(|it| it.generation == generation);
    let release = match &task {
        Some(_) => known.map(|it| it.release),
        None => view.status.release.as_ref().map(|it| it.number),
    };
    let release = record.releases.iter().find(|it| Some(it.number) == release);
    // A release from before commits were recorded is traced through the history and a clone.
    let recorded = release.filter(|it| !it.commits.is_empty());
    let first_generation = release.map_or(generation, |it| it.number);
    let is_wanted = generation_filter(key.clone(), first_generation);
    let rows = read_permitted(&client, Some(&key.namespace), None, 2, is_wanted).await?;
    let mut rows = rows.into_iter();
    let (row, before) = (rows.next(), rows.next().and_then(|it| it.revision));
    let (revision, by, at) = match (recorded, row) {
        (Some(release), _) => (
            release.revision.as_ref().map(ToString::to_string),
            release.by.clone(),
            release.at.clone(),
        ),
        (None, Some(row)) => (
            row.revision.map(|it| it.to_string()),
            Some(row.by),
            Some(row.at.to_string()),
        ),
        (None, None) if generation == view.status.generation => {
            let revision = view
                .status
                .revision
                .filter(|_| view.changed_by.via == "git");
            (revision, Some(view.changed_by), Some(view.changed_at))
        }
        (None, None) => (None, None, None),
    };
    let origin = view.status.origin;
    let recorded = recorded.and_then(|it| it.commit());
    let commit = revision.as_ref().and_then(|revision| {
        let git = open_repository(Path::new("."), None).ok()?;
        let revision: Revision = revision.parse().ok()?;
        // If the file is unchanged, an overlay or a referenced file changed, and only the revision
        // is known. That comparison needs the previous revision.
        let search = || {
            let is_known = before.is_some() || first_generation == 1;
            let file = origin.as_ref().filter(|_| is_known)?.file.as_str();
            let history = FileHistory::new(&git, [file], Instant::now() + MAX_SEARCH_TIME);
            let changes = history
                .changes(&[file], (&revision, before.as_ref()), 1)
                .ok()?;
            Some(changes.first()?.commit.revision.clone())
        };
        let changed = recorded.cloned().or_else(search);
        git.commit(&changed.unwrap_or(revision)).ok()
    });
    let provenance = Provenance {
        task: task.map(|task| format!("{} ({})", task.name, task.id)),
        object: key,
        generation,
        source: view.status.source,
        origin,
        commit: commit
            .as_ref()
            .map(|it| &it.revision)
            .or(recorded)
            .map(ToString::to_string)
            .or(revision.clone()),
        revision,
        by: commit
            .as_ref()
            .map(|it| it.author.clone())
            .or(by.map(|by| by.to_string())),
        at,
        summary: commit.map(|commit| commit.summary),
    };
    print(context.format(), &provenance, |_| render(&provenance))?;
    Ok(Exit::Success)
}

fn render(provenance: &Provenance) -> String {
    let revision = provenance.revision.as_deref();
    let revision = revision.filter(|_| provenance.revision != provenance.commit);
    let commit = match (&provenance.commit, &provenance.summary, &provenance.by) {
        (Some(revision), Some(summary), _) => format!("{} {summary}", short_revision(revision)),
        (Some(revision), None, _) => short_revision(revision).to_owned(),
        (None, _, Some(_)) => "none: it was set manually".to_owned(),
        (None, _, None) => {
            "unknown: it was set manually, or is older than the retained history".to_owned()
        }
    };
    let lines = [
        ("task", provenance.task.clone()),
        (
            "object",
            Some(format!(
                "{}, generation {}",
                provenance.object, provenance.generation
            )),
        ),
        ("source", provenance.source.clone()),
        (
            "file",
            provenance
                .origin
                .as_ref()
                .map(|it| format!("{}:{}", it.file, it.line)),
        ),
        ("commit", Some(commit)),
        ("by", provenance.by.clone()),
        ("revision", revision.map(|it| short_revision(it).to_owned())),
        ("accepted", provenance.at.clone()),
    ];
    let line =
        |(name, value): (&str, Option<String>)| Some(format!("{name:<9} {}\n", sanitize(&value?)));
    lines.into_iter().filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use clap::Parser;
    use serde_json::json;

    use super::*;

    fn web() -> ObjectKey {
        ObjectKey::new("Service", "shop".parse().unwrap(), "web")
    }

    /// A row that sets a generation of `web`, which is also the row's number.
    fn row(generation: u64, outcome: Outcome) -> Happening {
        serde_json::from_value(json!({
            "number": generation, "index": 1, "at": "2020-01-01T00:00:00Z", "source": "dev",
            "by": {"actor": "Ada Byron", "via": "git"}, "revision": null, "message": "",
            "outcome": outcome, "more": 0,
            "changes": [{"object": web(), "operation": "changed", "generation": generation}],
        }))
        .unwrap()
    }

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        history: History,
    }

    #[test]
    fn rows_are_filtered_by_time_author_and_outcome() {
        let row = row(1, Outcome::Held);
        for (line, is_asked_for) in [
            ("history --since 2020-01-01T00:00:00Z", Some(true)),
            ("history --since 2h", Some(false)),
            ("history --since soon", None),
            ("history --by ada", Some(true)),
            ("history --by bob", Some(false)),
            ("history --outcome refused,held", Some(true)),
            ("history --outcome healthy", Some(false)),
            ("history --outcome good", None),
        ] {
            let typed = TestCli::try_parse_from(line.split(' ')).ok();
            let asks = typed.map(|it| it.history.matches(&row));
            assert_eq!(asks, is_asked_for, "{line}");
        }
    }

    #[test]
    fn a_revert_is_traced_to_the_original_revision() {
        // The third generation was set manually.
        let rows = [
            row(5, Outcome::Applied),
            row(4, Outcome::Restored),
            row(3, Outcome::Edited),
            row(2, Outcome::Applied),
            row(1, Outcome::Applied),
        ];
        for (generation, numbers) in [(5, vec![5, 2, 1]), (4, vec![2, 1]), (3, vec![])] {
            let mut is_picked = generation_filter(web(), generation);
            let picked = rows.iter().filter(|row| is_picked(row));
            let picked: Vec<u64> = picked.map(|row| row.number).collect();
            assert_eq!(picked, numbers, "{generation}");
        }
    }
}
