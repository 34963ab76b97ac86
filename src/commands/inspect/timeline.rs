//! `kelson timeline`: commits, rollouts, failures and curves on one axis.

use anyhow::Result;
use clap::Args;
use kelson_api_client::{Client, object_query};
use kelson_model::object::ObjectKey;
use kelson_model::quantity::Bytes;
use kelson_model::time::WallTime;
use kelson_telemetry::report::{Curve, MetricsHistory, MissingNode};
use kelson_telemetry::timeline::{self, Category, Entry};

use super::log_selection::parse_since;
use crate::commands::options::lists::scope;
use crate::commands::options::stale::Freshness;
use crate::commands::options::target::Target;
use crate::context::Context;
use crate::exit::Exit;
use crate::output::{Cell, Palette, Table, Tint, eprint_line, print, sanitize};

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
const MAX_WORKLOADS: usize = 10;
const MAX_MISSING: usize = 5;

/// The arguments of `timeline`.
#[derive(Debug, Args)]
pub(crate) struct Timeline {
    /// Only this workload or Route [default: the namespace and its children]
    #[arg(value_name = "[KIND/]NAME")]
    object: Option<Target>,
    /// Start of the period: a duration before now, or an RFC 3339 time [default: 1h before its end]
    #[arg(long, value_name = "DURATION|TIME", value_parser = check_time)]
    since: Option<String>,
    /// End of the period [default: now]
    #[arg(long, value_name = "DURATION|TIME", value_parser = check_time)]
    until: Option<String>,
    /// Only this node, by name or ID; all namespaces unless -n is given
    #[arg(long, value_name = "AGENT")]
    agent: Option<String>,
    /// Maximum number of entries, up to 5,000; repeated ones are omitted first
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u16).range(1..=5000))]
    limit: u16,
    #[command(flatten)]
    freshness: Freshness,
}

/// The kernel resolves a duration, with the cluster's clock.
fn check_time(text: &str) -> Result<String, &'static str> {
    parse_since(text).map(|_| text.to_owned())
}

pub(crate) async fn run(arguments: &Timeline, context: &Context) -> Result<Exit> {
    let client = arguments.freshness.apply(context.client().await?);
    let key = match &arguments.object {
        Some(target) => Some(find_past_or_present(target, &client, context).await?),
        None => None,
    };
    let namespace = match arguments.agent {
        Some(_) => context.explicit_namespace_filter()?,
        None => context.namespace_filter()?,
    };
    let mut query = match &key {
        Some(key) => object_query(key).to_vec(),
        None => scope(namespace.as_ref()),
    };
    let limit = arguments.limit.to_string();
    query.extend([("points", "60"), ("limit", &limit)]);
    query.extend(arguments.since.as_deref().map(|it| ("since", it)));
    query.extend(arguments.until.as_deref().map(|it| ("until", it)));
    query.extend(arguments.agent.as_deref().map(|it| ("agent", it)));
    let report: timeline::Timeline = client.get_as("/v1/timeline", &query).await?;
    print(context.format(), &report, |_| {
        let palette = context.palette();
        let mut parts = vec![
            chart(&report),
            errors(&report.metrics, palette),
            entries(&report.entries, palette),
        ];
        parts.retain(|it| !it.is_empty());
        parts.join("\n")
    })?;
    if report.entries.is_empty() {
        eprint_line("no entries in this period; --since extends it, and -A shows all namespaces");
    }
    if report.omitted > 0 {
        eprint_line(&format!(
            "{} more not shown; raise --limit, or select an object",
            report.omitted
        ));
    }
    warn_missing(&report.metrics.missing);
    Ok(Exit::Success)
}

/// With a kind and a namespace, the object need not exist any more.
async fn find_past_or_present(
    target: &Target,
    client: &Client,
    context: &Context,
) -> Result<ObjectKey> {
    match target.kind.as_ref().zip(context.namespace_filter()?) {
        Some((kind, namespace)) => Ok(ObjectKey::new(kind, namespace, &target.name)),
        None => target.find_workload(client, context).await,
    }
}

pub(super) fn warn_missing(nodes: &[MissingNode]) {
    for node in nodes.iter().take(MAX_MISSING) {
        let name = node.name.as_ref().unwrap_or(&node.agent);
        eprint_line(&sanitize(&format!(
            "incomplete: no data from {name}: {}",
            node.error
        )));
    }
    if nodes.len() > MAX_MISSING {
        eprint_line(&format!(
            "incomplete: no data from {} nodes in all",
            nodes.len()
        ));
    }
}

fn peak(curve: &Curve) -> Option<f64> {
    curve.iter().flatten().copied().reduce(f64::max)
}

/// A gap is blank, and zero is a dot.
fn sparkline(curve: &Curve, peak: f64) -> String {
    let bar = |value: f64| {
        BARS.get(((value / peak * 8.0).ceil() as usize).checked_sub(1)?)
            .copied()
    };
    curve
        .iter()
        .map(|it| it.map_or(' ', |it| bar(it).unwrap_or('·')))
        .collect()
}

fn chart(report: &timeline::Timeline) -> String {
    let (metrics, total, mut text) = (&report.metrics, &report.metrics.total, String::new());
    let (step_ms, width) = (metrics.step_seconds.max(1) * 1000, total.requests.len());
    let mut draw = |label: &str, curve: &Curve, unit: &dyn Fn(f64) -> String| {
        if let Some(peak) = peak(curve) {
            text += &format!(
                "{label:<12}│{}│ max {}\n",
                sparkline(curve, peak),
                unit(peak)
            );
        }
    };
    let (cpu, bytes) = (
        |it: f64| format!("{it:.0}m"),
        |it: f64| Bytes(it as u64).humanize(),
    );
    let count = |it: f64| format!("{it:.0} in {}s", metrics.step_seconds);
    if peak(&total.requests) > Some(0.0) {
        draw("requests", &total.requests_per_second, &|it| {
            format!("{it:.2}/s")
        });
        draw("errors", &total.errors, &count);
        for (label, curve) in [("4xx", &total.client_errors), ("canceled", &total.canceled)] {
            if peak(curve) > Some(0.0) {
                draw(label, curve, &count);
            }
        }
        draw("latency p99", &total.latency_p99_ms, &|it| {
            format!("{it:.0}ms")
        });
    }
    draw("cpu", &total.milli_cpus, &cpu);
    draw("memory", &total.memory_bytes, &bytes);
    if let Some(node) = &metrics.node {
        draw("node cpu", &node.milli_cpus, &cpu);
        draw("node memory", &node.memory_bytes, &bytes);
        draw("node disk", &node.disk_bytes, &bytes);
    }
    if text.is_empty() {
        return text;
    }
    for category in [
        Category::Commit,
        Category::Rollout,
        Category::Manual,
        Category::Failure,
        Category::Node,
        Category::Alert,
    ] {
        let mut marks = vec![' '; width];
        for entry in report.entries.iter().filter(|it| it.category == category) {
            let index = (entry.at.0.saturating_sub(metrics.start.0) / step_ms) as usize;
            if let Some(mark) = marks.get_mut(index.min(width - 1)) {
                *mark = '^';
            }
        }
        if marks.contains(&'^') {
            text += &format!("{:<12}│{}│\n", category.as_str(), String::from_iter(marks));
        }
    }
    let (start, end) = (
        time(metrics.start),
        time(WallTime(metrics.start.0 + step_ms * metrics.points)),
    );
    let rest = (width + 1).saturating_sub(start.len());
    text + &format!("{:<12}{start} {end:>rest$}\n", "UTC")
}

/// `01-02 15:04:05`.
fn time(at: WallTime) -> String {
    at.to_string()
        .get(5..19)
        .unwrap_or_default()
        .replace('T', " ")
}

/// The workloads with errors, each beside its other generations.
fn errors(metrics: &MetricsHistory, palette: Palette) -> String {
    let mut table = Table::new([
        "WORKLOAD",
        "GENERATION",
        "REQUESTS",
        "ERRORS",
        "ERROR%",
        "P99",
    ]);
    let has_errors = |key| {
        metrics
            .workloads
            .iter()
            .any(|it| it.errors > 0 && &it.workload == key)
    };
    for row in metrics
        .workloads
        .iter()
        .filter(|it| it.requests > 0 && has_errors(&it.workload))
        .take(MAX_WORKLOADS)
    {
        table.push([
            Cell::plain(row.workload.to_string()),
            Cell::optional(row.generation.map(|it| it.to_string())),
            Cell::plain(row.requests.to_string()),
            Cell::plain(row.errors.to_string()),
            Cell::plain(format!(
                "{:.1}%",
                row.errors as f64 * 100.0 / row.requests as f64
            )),
            Cell::optional(row.latency_p99_ms.map(|it| format!("{it:.0}ms"))),
        ]);
    }
    table.render(palette)
}

fn entries(entries: &[Entry], palette: Palette) -> String {
    let mut table = Table::new(["TIME", "TYPE", "OBJECT", "COMMIT", "MESSAGE"]);
    for entry in entries {
        let commit = entry
            .commit
            .as_ref()
            .filter(|_| entry.category == Category::Commit);
        let actor = commit.and_then(|it| it.author.as_ref()).or(entry
            .by
            .as_ref()
            .filter(|it| !entry.message.contains(&format!("{it} ("))));
        let origin = match (commit.and_then(|it| it.subject.as_ref()), actor) {
            (Some(subject), Some(actor)) => format!("\"{subject}\" by {actor}: "),
            (_, Some(only)) | (Some(only), None) => format!("{only}: "),
            (None, None) => String::new(),
        };
        table.push([
            Cell::plain(time(entry.at)),
            Cell::new(
                entry.category.as_str(),
                if entry.is_problem {
                    Tint::Bad
                } else {
                    Tint::Plain
                },
            ),
            Cell::optional(entry.object.as_ref().map(ToString::to_string)),
            Cell::optional(entry.commit.as_ref().map(|it| it.revision.short())),
            Cell::plain(origin + &entry.message),
        ]);
    }
    table.render(palette)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sparkline_distinguishes_a_gap_zero_and_a_small_value() {
        let curve = vec![None, Some(0.0), Some(0.1), Some(50.0), Some(100.0)];
        assert_eq!(sparkline(&curve, 100.0), " ·▁▄█");
        assert_eq!(sparkline(&vec![Some(0.0)], 0.0), "·");
    }
}
