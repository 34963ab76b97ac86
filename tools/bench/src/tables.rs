//! Generates the tables of `tools/bench/RESULTS.md` from the stored results.
//!
//! *Format:* a line `<!-- results: NAME NAME -->` starts a table of those results, and
//! `<!-- end of results -->` ends it. A table has every measure, and every missed goal of a
//! breakdown. Times per item are shown as rates.

use std::path::Path;

use anyhow::{Context as _, Result};
use serde::Deserialize;

use crate::measure::{Bound, Figure, Goal, Measure};

const PAGE: &str = "tools/bench/RESULTS.md";
const START: &str = "<!-- results: ";
const END: &str = "<!-- end of results -->";
const HEADINGS: [&str; 6] = [
    "Benchmark",
    "Measure",
    "Result",
    "Baseline",
    "Ratio",
    "Goal",
];

type Row = [String; HEADINGS.len()];

/// The part of a stored report that the tables show.
#[derive(Deserialize)]
struct Stored {
    what: String,
    measures: Vec<Measure>,
    reference: Vec<Measure>,
    breakdown: Vec<Measure>,
}

/// Rewrites the page's tables.
pub(crate) fn update(root: &Path) -> Result<()> {
    let page = generate(root)?;
    std::fs::write(root.join(PAGE), page).with_context(|| format!("cannot write {PAGE}"))
}

fn generate(root: &Path) -> Result<String> {
    let page = std::fs::read_to_string(root.join(PAGE));
    let page = page.with_context(|| format!("cannot read {PAGE}"))?;
    fill(&page, |name| {
        let path = root.join(format!("tools/bench/results/{name}.json"));
        if !path.exists() {
            return Ok(None);
        }
        let stored = serde_json::from_slice(&std::fs::read(&path)?);
        stored.with_context(|| format!("cannot read {}", path.display()))
    })
}

fn fill(page: &str, read: impl Fn(&str) -> Result<Option<Stored>>) -> Result<String> {
    let mut parts = page.split(START);
    let mut filled = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let unclosed = || format!("{PAGE}: `{START}` needs ` -->` and then `{END}`");
        let (names, rest) = part.split_once(" -->").with_context(unclosed)?;
        let (_, rest) = rest.split_once(END).with_context(unclosed)?;
        let mut rows = Vec::new();
        for name in names.split_whitespace() {
            rows.extend(rows_of(name, read(name)?.as_ref()));
        }
        filled += &format!("{START}{names} -->\n\n{}\n{END}{rest}", table(&rows));
    }
    Ok(filled)
}

fn rows_of(name: &str, stored: Option<&Stored>) -> Vec<Row> {
    let what = stored.map_or("No full run is stored", |it| &it.what);
    let workload = what.split(';').next().unwrap_or_default();
    let mut first = Row::default();
    [first[0], first[1]] = [format!("`{name}`"), format!("*{workload}*")];
    let mut rows = vec![first];
    if let Some(stored) = stored {
        let has_miss = |it: &&Measure| it.goals.iter().any(|goal| !goal.is_reached);
        let missed = stored.breakdown.iter().filter(has_miss);
        let shown = stored.measures.iter().chain(missed);
        rows.extend(shown.map(|measure| row_of(measure, stored)));
    }
    rows
}

fn row_of(measure: &Measure, stored: &Stored) -> Row {
    let (name, item) = split_item(&measure.name);
    let show = |value: f64| match item {
        Some(item) => format!("{} {item}s/s", number(1e3 / value)),
        None => quantity(value, &measure.unit),
    };
    let show_ratio = |value: f64| ratio(if item.is_some() { 1.0 / value } else { value });
    // With few samples, the 99th percentile is the maximum.
    let tail = if measure.samples < 100 { "max" } else { "p99" };
    let mut result = show(measure.p50);
    if measure.goals.iter().any(|goal| goal.of == Figure::P99) {
        result += &format!("; {tail} {}", show(measure.p99));
    }
    let show_goal = |goal: &Goal| {
        let (is_upper, bound) = match goal.bound {
            Bound::AtMost(bound) => (item.is_none(), bound),
            Bound::AtLeast(bound) => (item.is_some(), bound),
        };
        let sign = if is_upper { '≤' } else { '≥' };
        let text = match goal.of {
            Figure::P50 => format!("{sign} {}", show(bound)),
            Figure::P99 => format!("{tail} {sign} {}", show(bound)),
            Figure::Ratio => format!("{sign} {}", show_ratio(bound)),
        };
        match goal.is_reached {
            true => text,
            false => format!("**{text}**"),
        }
    };
    let other = measure.ratio.as_ref().filter(|it| it.to != measure.name);
    let compared = other.map(|it| {
        let lists = [&stored.reference, &stored.measures, &stored.breakdown];
        let baseline = lists.into_iter().flatten().find(|one| one.name == it.to);
        let value = baseline.map(|one| format!(": {}", show(one.p50)));
        let label = distinct_parts(split_item(&it.to).0, name);
        (label + &value.unwrap_or_default(), show_ratio(it.value))
    });
    let (baseline, ratio) = compared.unwrap_or_default();
    let goals = Vec::from_iter(measure.goals.iter().map(show_goal)).join("; ");
    let name = name.to_owned();
    [String::new(), name, result, baseline, ratio, goals]
}

/// Splits "in one namespace: time for each task" into the trial and the item.
fn split_item(name: &str) -> (&str, Option<&str>) {
    match name.split_once(": time for each ") {
        Some((trial, item)) if !item.contains(' ') => (trial, Some(item)),
        _ => (name, None),
    }
}

/// A baseline's name without the parts that it shares with the measure's.
fn distinct_parts(baseline: &str, measure: &str) -> String {
    let is_distinct = |part: &&str| !measure.split(": ").any(|it| it == *part);
    Vec::from_iter(baseline.split(": ").filter(is_distinct)).join(", ")
}

/// A Markdown table without its empty columns.
fn table(rows: &[Row]) -> String {
    let is_used = |column: usize| {
        rows.iter()
            .any(|row| row.get(column) != Some(&String::new()))
    };
    let line = |row: &Row| {
        let cells = row.iter().enumerate().filter(|(at, _)| is_used(*at));
        let cells = cells.map(|(_, cell)| format!(" {} |", cell.replace('|', "\\|")));
        format!("|{}\n", cells.collect::<String>().replace("  ", " "))
    };
    let header = [HEADINGS, ["---"; HEADINGS.len()]].map(|it| it.map(str::to_owned));
    header.iter().chain(rows).map(line).collect()
}

fn quantity(value: f64, unit: &str) -> String {
    let (value, unit) = match unit {
        "ms" if value >= 1000.0 => (value / 1e3, "s"),
        "ms" if value > 0.0 && value < 0.1 => (value * 1e3, "µs"),
        unit => (value, unit),
    };
    let space = if ["%", "/s", "x"].contains(&unit) {
        ""
    } else {
        " "
    };
    format!("{}{space}{unit}", number(value))
}

fn ratio(value: f64) -> String {
    match value > 0.0 && value < 0.2 {
        true => format!("1/{}", number(1.0 / value)),
        false => format!("{}x", number(value)),
    }
}

/// Three significant digits, or all four of a four-digit number, with thousands separators.
fn number(value: f64) -> String {
    let decimals = if (1e3..1e4).contains(&value) { 3 } else { 2 };
    let rounded = format!("{:.decimals$e}", value.abs()).parse::<f64>();
    let mut text = rounded.unwrap_or_default().to_string();
    let digits = text.find('.').unwrap_or(text.len());
    for at in (1..digits).rev().skip(2).step_by(3) {
        text.insert(at, ',');
    }
    format!("{}{text}", if value < 0.0 { "-" } else { "" })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn measure(name: &str, value: f64) -> Measure {
        Measure::of(name, &[value].into_iter().collect())
    }

    #[test]
    fn a_table_shows_rates_ratios_and_every_miss() {
        let page = format!("before\n{START}known absent -->\nstale\n{END}\nafter\n");
        let filled = fill(&page, |name| {
            let peer = measure("start: Nomad", 2500.0);
            Ok((name == "known").then(|| Stored {
                what: "some work; its details".to_owned(),
                measures: vec![
                    measure("fill: time for each task", 0.0008).p50_at_most(0.04),
                    measure("start", 62.5).against(&peer).ratio_at_most(0.02),
                ],
                breakdown: vec![
                    measure("reached", 1.0).p50_at_most(2.0),
                    measure("missed", 0.05).p99_at_most(0.04),
                ],
                reference: vec![peer],
            }))
        });
        let table = "\
| Benchmark | Measure | Result | Baseline | Ratio | Goal |
| --- | --- | --- | --- | --- | --- |
| `known` | *some work* | | | | |
| | fill | 1,250,000 tasks/s | | | ≥ 25,000 tasks/s |
| | start | 62.5 ms | Nomad: 2.5 s | 1/40 | **≤ 1/50** |
| | missed | 50 µs; max 50 µs | | | **max ≤ 40 µs** |
| `absent` | *No full run is stored* | | | | |
";
        let expected = format!("before\n{START}known absent -->\n\n{table}\n{END}\nafter\n");
        assert_eq!(filled.unwrap(), expected);
        assert!(fill(&format!("{START}known -->\n"), |_| Ok(None)).is_err());
    }

    #[test]
    fn the_page_is_current_and_names_every_benchmark() {
        let root = kelson_testkit::programs::workspace().unwrap();
        if std::env::var_os("KELSON_BLESS").is_some() {
            update(&root).unwrap();
        }
        let page = std::fs::read_to_string(root.join(PAGE)).unwrap();
        assert!(
            page == generate(&root).unwrap(),
            "rerun with KELSON_BLESS=1"
        );
        for name in crate::workloads::names() {
            assert!(page.contains(&format!("`{name}`")), "{name} is not listed");
        }
        let files = std::fs::read_dir(root.join("tools/bench/results")).unwrap();
        for file in files.map(|it| it.unwrap().file_name().into_string().unwrap()) {
            if let Some(name) = file.strip_suffix(".json").filter(|it| !it.contains('.')) {
                assert!(
                    page.contains(&format!("| `{name}` | *")),
                    "{name} has no table"
                );
            }
        }
    }
}
