//! Generates the reference of metrics from their definitions.

use kelson_model::metrics::{Definition, GROUPS, MetricType};

use crate::is_made_of_its_source;

const INTRODUCTION: &str = "# Metrics

Generated from the definitions in `crates/model/src/metrics.rs`. \
[Monitoring](../operate/monitoring.md) explains how to scrape them. Counters reset on restart.
";

fn row(metric: &Definition) -> String {
    let suffix = match metric.kind {
        MetricType::Counter => "_total",
        MetricType::Gauge | MetricType::Histogram => "",
    };
    let labels: Vec<String> = metric.labels.iter().map(|it| format!("`{it}`")).collect();
    let (name, kind, help) = (metric.name, metric.kind.as_str(), metric.help);
    format!(
        "| `{name}{suffix}` | {kind} | {} | {help} |\n",
        labels.join(", ")
    )
}

#[test]
fn the_metric_reference_matches_the_definitions() {
    let mut page = INTRODUCTION.to_owned();
    for group in GROUPS {
        page += &format!("\n## {}\n\n{}\n\n", group.title, group.notes);
        page += "| Metric | Type | Labels | Value |\n|---|---|---|---|\n";
        page.extend(group.metrics.iter().map(row));
    }
    is_made_of_its_source("docs/reference/metrics.md", &page);
}
