//! `kelson top`: the usage of running tasks beside their requests.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use anyhow::Result;
use clap::{Args, ValueEnum};
use kelson_api_client::object_query;
use kelson_model::object::ObjectKey;
use kelson_model::quantity::Bytes;
use kelson_model::usage::UsageRow;
use kelson_model::view::List;

use super::recommend::{self, RecommendFlags};
use crate::commands::options::agent::{AgentNames, agent_names};
use crate::commands::options::lists::scope;
use crate::commands::options::selector::SelectorFlags;
use crate::commands::options::target::Target;
use crate::context::Context;
use crate::exit::Exit;
use crate::output::{Cell, Palette, Table, eprint_line, print, sanitize};

/// Maximum number of errors printed below the table.
const MAX_ERRORS: usize = 5;

/// The arguments of `top`.
#[derive(Debug, Args)]
pub(crate) struct Top {
    /// Only the tasks of this object
    #[arg(value_name = "[KIND/]NAME")]
    object: Option<Target>,
    /// Column to sort by, highest first
    #[arg(long, value_enum, default_value = "cpu")]
    sort: Column,
    #[command(flatten)]
    selecting: SelectorFlags,
    #[command(flatten)]
    advice: RecommendFlags,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Column {
    Cpu,
    Memory,
    Disk,
}

pub(crate) async fn run(arguments: &Top, context: &Context) -> Result<Exit> {
    let (client, limit) = (context.client().await?, context.namespace_filter()?);
    let key = match &arguments.object {
        Some(target) => Some(target.find_workload(&client, context).await?),
        None => None,
    };
    let query = key
        .as_ref()
        .map_or_else(|| scope(limit.as_ref()), |it| object_query(it).to_vec());
    let selected = arguments.selecting.objects(&client, limit.as_ref()).await?;
    let is_selected = |key: &ObjectKey| selected.as_ref().is_none_or(|it| it.contains(key));
    if arguments.advice.recommend {
        return recommend::run(&arguments.advice, &client, &query, is_selected, context).await;
    }
    let mut list: List<UsageRow> = client.get_as("/v1/usage", &query).await?;
    list.items.retain(|task| is_selected(&task.workload));
    let agents = list.items.iter().map(|it| &*it.agent).collect();
    let names = agent_names(&client, context, agents).await;
    list.items.sort_by_key(|row| {
        Reverse(row.usage.map(|usage| match arguments.sort {
            Column::Cpu => usage.milli_cpus,
            Column::Memory => usage.memory_bytes,
            Column::Disk => usage.disk_bytes.unwrap_or(0),
        }))
    });
    print(context.format(), &list, |_| {
        table(&list.items, &names, context.palette())
    })?;
    if list.items.is_empty() {
        match limit.filter(|_| arguments.object.is_none() && !arguments.selecting.is_set()) {
            Some(namespace) => eprint_line(&format!(
                "no running tasks in namespace {namespace}; -A shows all namespaces"
            )),
            None => eprint_line("no running tasks"),
        }
    }
    let errors: BTreeSet<&String> = list
        .items
        .iter()
        .filter_map(|row| row.error.as_ref())
        .collect();
    for error in errors.iter().take(MAX_ERRORS) {
        eprint_line(&format!("not measured: {}", sanitize(error)));
    }
    if errors.len() > MAX_ERRORS {
        eprint_line(&format!("-o json lists all {} errors", errors.len()));
    }
    Ok(Exit::Success)
}

fn table(rows: &[UsageRow], names: &AgentNames, palette: Palette) -> String {
    let mut table = Table::new([
        "ID",
        "NAME",
        "NAMESPACE",
        "AGENT",
        "CPU",
        "CPU-REQUEST",
        "CPU%",
        "MEMORY",
        "MEMORY-REQUEST",
        "MEMORY%",
        "PROCESSES",
        "AGENT-NAME",
        "DISK",
    ]);
    let percent = |used: Option<u64>, requested| {
        Some(format!(
            "{}%",
            used?.saturating_mul(100).checked_div(requested)?
        ))
    };
    for row in rows {
        let (cpu, memory) = row.usage.map(|it| (it.milli_cpus, it.memory_bytes)).unzip();
        table.push([
            Cell::plain(&row.id),
            Cell::plain(&row.name),
            Cell::plain(row.workload.namespace.as_str()),
            Cell::plain(&row.agent),
            Cell::optional(cpu.map(|it| format!("{it}m"))),
            Cell::plain(format!("{}m", row.requested_milli_cpus)),
            Cell::optional(percent(cpu, row.requested_milli_cpus)),
            Cell::optional(memory.map(|it| Bytes(it).humanize())),
            Cell::plain(Bytes(row.requested_memory_bytes).humanize()),
            Cell::optional(percent(memory, row.requested_memory_bytes)),
            Cell::optional(row.usage.map(|it| it.processes.to_string())),
            Cell::optional(names.get(&row.agent).cloned()),
            Cell::optional(
                row.usage
                    .and_then(|it| Some(Bytes(it.disk_bytes?).humanize())),
            ),
        ]);
    }
    table.render(palette)
}
