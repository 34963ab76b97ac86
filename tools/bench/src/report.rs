//! The results of a run: a JSON file, a plot, and a summary for the terminal.

use std::path::PathBuf;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use kelson_model::time::WallTime;
use kelson_testkit::programs;
use serde::Serialize;
use serde_json::Value;

use crate::disk;
use crate::machine::Machine;
use crate::measure::{Bound, Measure, rounded};
use crate::options::Options;
use crate::plot::{Bar, Plot};

/// What a run has found. `tools/bench/results/NAME.json` is its JSON.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The workload's name.
    pub workload: String,
    /// What it does, at which size.
    pub what: String,
    /// RFC 3339.
    pub date: String,
    /// The last commit that changed the measured code, with `-dirty` if it has changed since.
    pub revision: Option<String>,
    /// Whether it was scaled down.
    pub is_quick: bool,
    /// Whether the measured code was optimised.
    pub is_optimised: bool,
    /// Where.
    pub machine: Machine,
    /// The peak memory in bytes, of the process that `what` names.
    pub peak_memory: Option<u64>,
    /// What the goals are about.
    pub measures: Vec<Measure>,
    /// The same work, or what of it cannot be saved, without Kelson, in the same run.
    pub reference: Vec<Measure>,
    /// Where the time goes.
    pub breakdown: Vec<Measure>,
    /// What else there is to know, by the workload.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub details: Value,
    /// What to keep in mind when reading the figures.
    pub notes: Vec<String>,
}

impl Report {
    /// Begins the report of a run that ends now.
    #[must_use]
    pub fn new(workload: &'static str, what: impl Into<String>, options: Options) -> Report {
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let workload = options.kept_as.unwrap_or(workload);
        Report {
            workload: match options.members {
                1 => workload.to_owned(),
                members => format!("{workload}-of-{members}"),
            },
            what: what.into(),
            date: WallTime(u64::try_from(since.as_millis()).unwrap_or_default()).to_string(),
            revision: revision(),
            is_quick: options.is_quick,
            is_optimised: kelson_testkit::programs::folder()
                .is_ok_and(|it| it.ends_with("dist") || it.ends_with("release")),
            machine: Machine::here(),
            peak_memory: None,
            measures: Vec::new(),
            reference: Vec::new(),
            breakdown: Vec::new(),
            details: Value::Null,
            notes: Vec::new(),
        }
    }

    /// Adds a note.
    pub fn note(&mut self, note: impl Into<String>) {
        self.notes.push(note.into());
    }

    /// Writes both files, and prints the figures. A run that is quick, or not optimised, leaves the
    /// results of real ones alone; any other also updates the manual's tables. Where it has used a
    /// disk, that is its last reference.
    ///
    /// # Errors
    /// When they cannot be written.
    pub fn publish(&self, plot: &Plot) -> Result<()> {
        let folder = programs::workspace()?.join("tools/bench/results");
        std::fs::create_dir_all(&folder)
            .with_context(|| format!("cannot make {}", folder.display()))?;
        let name = match (self.is_optimised, self.is_quick) {
            (true, false) => self.workload.clone(),
            (true, true) => format!("{}.quick", self.workload),
            (false, _) => format!("{}.dev", self.workload),
        };
        let mut whole = self.clone();
        whole.reference.extend(disk::measured());
        let json = format!("{:#}\n", serde_json::to_value(&whole)?);
        let files: [(PathBuf, String); 2] = [
            (folder.join(format!("{name}.json")), json),
            (folder.join(format!("{name}.svg")), plot.to_svg()),
        ];
        println!("{}: {}", self.workload, self.what);
        for measure in self.measures.iter().chain(&self.breakdown) {
            println!("{}", line(measure));
        }
        for measure in &whole.reference {
            println!("{} (reference)", line(measure));
        }
        if let Some(peak) = self.peak_memory {
            println!("  peak memory: {} MiB", peak >> 20);
        }
        for (path, content) in &files {
            std::fs::write(path, content)
                .with_context(|| format!("cannot write {}", path.display()))?;
            eprintln!("wrote {}", path.display());
        }
        if name == self.workload {
            crate::tables::update(&programs::workspace()?)?;
        }
        Ok(())
    }

    /// The same, with a plot of all times.
    ///
    /// # Errors
    /// As above.
    pub fn publish_times(&self) -> Result<()> {
        let of_time = |measure: &&Measure| measure.unit == "ms";
        let own = self.measures.iter().chain(&self.breakdown);
        let own = own.filter(of_time).map(Bar::from);
        let disk = disk::measured();
        let reference = self.reference.iter().chain(&disk).filter(of_time);
        let reference = reference.map(|measure| Bar {
            is_reference: true,
            ..Bar::from(measure)
        });
        let bars: Vec<Bar> = own.chain(reference).collect();
        let title = format!("{}: {}", self.workload, self.what);
        let subtitle = "bar: median; line: 99th percentile; red: goal; grey: reference";
        self.publish(&Plot::new(&title, subtitle).bars("times", "ms", &bars))
    }
}

fn line(measure: &Measure) -> String {
    let Measure {
        name,
        unit,
        p50,
        p99,
        max,
        rate,
        ..
    } = measure;
    let mut line = format!("  {name}: p50 {p50:.3} p99 {p99:.3} max {max:.3} {unit}");
    if let Some(rate) = rate.map(rounded) {
        line.push_str(&format!(" ({rate}/s)"));
    }
    for goal in &measure.goals {
        let word = if goal.is_reached { "reached" } else { "missed" };
        let (sign, bound) = match goal.bound {
            Bound::AtMost(bound) => ("<=", rounded(bound)),
            Bound::AtLeast(bound) => (">=", rounded(bound)),
        };
        line.push_str(&format!("; goal {:?} {sign} {bound} {word}", goal.of));
    }
    if let Some(ratio) = &measure.ratio {
        line.push_str(&format!("; {:.2} x {}", ratio.value, ratio.to));
    }
    line
}

/// The last commit that changed the code; absent outside a repository.
fn revision() -> Option<String> {
    let git = |arguments: &[&str]| {
        let output = Command::new("git")
            .args(arguments)
            .args(["--", ".", ":!*.md", ":!tools/bench/results"])
            .current_dir(programs::workspace().ok()?)
            .output()
            .ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        output.status.success().then(|| text.trim().to_owned())
    };
    let commit = git(&["log", "-1", "--format=%h", "--abbrev=12"])?;
    Some(match git(&["status", "--porcelain"])?.is_empty() {
        true => commit,
        false => format!("{commit}-dirty"),
    })
}
