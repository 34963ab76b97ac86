//! `kelson top --recommend`: turns the requests that the cluster proposes into a patch.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use kelson_api_client::Client;
use kelson_model::object::ObjectKey;
use kelson_model::quantity::{Bytes, MilliCpus, Millis};
use kelson_reconciler::source::{ManifestSource as _, WorkTree, file_patch};
use kelson_reconciler_core::manifest::{FieldEdits, LoadedObject, decode_text};
use kelson_telemetry::recommendation::{Recommendation, Recommendations, RequestAdvice};
use serde_json::{Value, json};

use crate::commands::manifests::local::{open_checker, source_options};
use crate::commands::manifests::plan::observe;
use crate::context::Context;
use crate::exit::Exit;
use crate::output::{Cell, Palette, Table, eprint_line, print, sanitize};

/// The arguments of `top --recommend`.
#[derive(Debug, Args)]
pub(super) struct RecommendFlags {
    /// Propose requests from the usage history, as a patch; pipe it to `git apply`
    ///
    /// It exits with 1 if a proposal is not in the patch, because the local manifest is missing,
    /// has other requests than the cluster, or shares them through a YAML anchor.
    #[arg(long, conflicts_with = "sort")]
    pub(super) recommend: bool,
    /// How much history to use
    #[arg(
        long,
        requires = "recommend",
        value_name = "DURATION",
        default_value = "24h"
    )]
    since: Millis,
    /// How much history a proposal needs
    #[arg(
        long,
        requires = "recommend",
        value_name = "DURATION",
        default_value = "1h"
    )]
    min_history: Millis,
}

/// Each file's content and edits, and why the other workloads have none.
#[derive(Default)]
struct Patch {
    files: BTreeMap<String, (Vec<u8>, FieldEdits)>,
    skipped: BTreeMap<ObjectKey, String>,
}

pub(super) async fn run(
    flags: &RecommendFlags,
    client: &Client,
    scope: &[(&str, &str)],
    is_selected: impl Fn(&ObjectKey) -> bool,
    context: &Context,
) -> Result<Exit> {
    let (since, min_history) = (flags.since.to_string(), flags.min_history.to_string());
    let mut query = vec![("since", since.as_str()), ("min_history", &min_history)];
    query.extend_from_slice(scope);
    let Recommendations { mut items, missing } =
        client.get_as("/v1/metrics/recommendations", &query).await?;
    items.retain(|it| is_selected(&it.workload));
    print_evidence(&items);
    for node in &missing {
        eprint_line(&format!("no history: {}", sanitize(&node.error)));
    }
    let changed = Vec::from_iter(items.iter().filter(|it| fields(it).next().is_some()));
    let Patch { files, skipped } = if changed.is_empty() {
        eprint_line("no changes to recommend");
        Patch::default()
    } else {
        Patch::build(client, &changed).await?
    };
    let mut patch = String::new();
    for (file, (original, edits)) in &files {
        patch.push_str(&file_patch(file, original, edits.text())?);
    }
    let unpatched = Vec::from_iter(
        skipped
            .iter()
            .map(|(key, why)| json!({"workload": key, "reason": why})),
    );
    let answer =
        json!({"items": items, "missing": missing, "patch": patch, "unpatched": unpatched});
    print(context.format(), &answer, |_| patch.clone())?;
    for (key, why) in &skipped {
        eprint_line(&sanitize(&format!("{key} is not in the patch: {why}")));
    }
    Ok(if skipped.is_empty() {
        Exit::Success
    } else {
        Exit::CheckFailed
    })
}

impl Patch {
    async fn build(client: &Client, changed: &[&Recommendation]) -> Result<Self> {
        let (mirror, mut patch) = (observe(client).await?, Self::default());
        let checker = open_checker()?;
        for source in BTreeSet::from_iter(changed.iter().map(|it| it.source.as_deref())) {
            let load = || {
                let source = source.context("no source manages it")?;
                let tree =
                    WorkTree::open(".".as_ref(), mirror.manifest_directory(source).as_deref())?;
                let spec = mirror.declaration(source);
                anyhow::ensure!(
                    spec.instance.is_none(),
                    "all instances of its fleet share its manifest"
                );
                let options = source_options(&spec);
                anyhow::Ok((checker.check(&tree, &mirror, options)?.desired.loaded, tree))
            };
            let local = load();
            for templates in changed.chunk_by(|a, b| a.workload == b.workload) {
                let Some(first) = templates
                    .first()
                    .filter(|it| it.source.as_deref() == source)
                else {
                    continue;
                };
                let result = match &local {
                    Ok((loaded, tree)) => loaded
                        .object(&first.workload)
                        .context("there is no valid manifest of it here; run this in a clone of its repository")
                        .and_then(|object| patch.add(tree, object, templates))
                        .map_err(|error| error.to_string()),
                    Err(error) => Err(error.to_string()),
                };
                patch
                    .skipped
                    .extend(result.err().map(|why| (first.workload.clone(), why)));
            }
        }
        Ok(patch)
    }

    fn add(
        &mut self,
        tree: &WorkTree,
        object: &LoadedObject,
        templates: &[&Recommendation],
    ) -> Result<()> {
        let file = object.overlay().unwrap_or(&object.desired.origin.file);
        let document = object.document();
        ensure!(
            templates.iter().all(|it| is_deployed(&document, it)),
            "its requests in {file} differ from the cluster's; commit or pull first"
        );
        let (_, edits) = match self.files.entry(file.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let bytes = tree.read_at(file)?.bytes;
                let edits = FieldEdits::new(decode_text(&bytes)?.into_owned());
                new.insert((bytes.to_vec(), edits))
            }
        };
        let values = Vec::from_iter(templates.iter().flat_map(|it| fields(it)));
        ensure!(
            edits.set(object, &values),
            "its requests in {file} cannot be edited on their own, for example because of a YAML anchor"
        );
        Ok(())
    }
}

/// Whether a manifest has the template that a recommendation was made for.
fn is_deployed(document: &Value, item: &Recommendation) -> bool {
    let field = |name: &str| {
        document
            .pointer(&format!("{}/{name}", item.path))
            .and_then(Value::as_str)
    };
    field("name") == item.name.as_deref()
        && field("resources/cpus")
            .is_none_or(|it| it.parse().ok() == Some(MilliCpus(item.milli_cpus.requested)))
        && field("resources/memory")
            .is_none_or(|it| it.parse().ok() == Some(Bytes(item.memory_bytes.requested)))
}

/// The JSON pointers and values to set.
fn fields(item: &Recommendation) -> impl Iterator<Item = (String, String)> {
    let memory = item
        .memory_bytes
        .recommended
        .map(|it| ("memory", Bytes(it).to_string()));
    let cpus = item
        .milli_cpus
        .recommended
        .map(|it| ("cpus", MilliCpus(it).to_string()));
    memory
        .into_iter()
        .chain(cpus)
        .map(|(name, value)| (format!("{}/resources/{name}", item.path), value))
}

fn print_evidence(items: &[Recommendation]) {
    let mut table = Table::new([
        "WORKLOAD",
        "HISTORY",
        "CPU-P95",
        "CPU-REQUEST",
        "MEMORY-PEAK",
        "MEMORY-REQUEST",
    ]);
    let cells = |advice: RequestAdvice, show: fn(u64) -> String| {
        let change = advice.recommended.map(|it| format!(" -> {}", show(it)));
        (
            show(advice.observed),
            show(advice.requested) + &change.unwrap_or_default(),
        )
    };
    let mut notes = Vec::new();
    for item in items {
        let name = match &item.name {
            Some(name) => format!("{} ({name})", item.workload),
            None => item.workload.to_string(),
        };
        notes.extend(item.notes.iter().map(|it| format!("{name}: {it}")));
        let history = match item.history_seconds {
            seconds @ ..120 => format!("{seconds}s"),
            seconds @ ..7200 => format!("{}m", seconds / 60),
            seconds => format!("{}h", seconds / 3600),
        };
        let cpu = cells(item.milli_cpus, |it| format!("{it}m"));
        let memory = cells(item.memory_bytes, |it| Bytes(it).humanize());
        table.push([name, history, cpu.0, cpu.1, memory.0, memory.1].map(Cell::plain));
    }
    table
        .render(Palette::for_stderr())
        .lines()
        .for_each(eprint_line);
    notes.iter().for_each(|it| eprint_line(&sanitize(it)));
}
