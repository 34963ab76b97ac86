//! The file of results. Each line is `STEP passed|failed COMMIT SECONDS`, and a step's last line
//! counts.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::Path;

use anyhow::{Context as _, Result};

/// The result of one run of a step.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) has_passed: bool,
    pub(super) commit: String,
    pub(super) seconds: u64,
}

/// The last result of each step.
pub(super) struct Results {
    file: File,
    last: BTreeMap<String, Outcome>,
    /// The commits whose results count.
    accepted: BTreeSet<String>,
}

impl Results {
    pub(super) fn open(path: &Path, accepted: BTreeSet<String>) -> Result<Self> {
        let (mut options, mut text) = (File::options(), String::new());
        let file = options.read(true).append(true).create(true).open(path);
        let mut file = file.with_context(|| format!("cannot open {}", path.display()))?;
        file.read_to_string(&mut text)?;
        let mut last = BTreeMap::new();
        let lines = (1..).zip(text.lines());
        for (number, line) in lines.filter(|it| !it.1.trim().is_empty()) {
            let (step, outcome) = parse(line).with_context(|| {
                let form = "STEP passed|failed COMMIT SECONDS";
                format!(
                    "{}:{number}: expected {form}; delete this line",
                    path.display()
                )
            })?;
            last.insert(step.to_owned(), outcome);
        }
        if !text.is_empty() && !text.ends_with('\n') {
            writeln!(file)?;
        }
        Ok(Self {
            file,
            last,
            accepted,
        })
    }

    pub(super) fn record(&mut self, step: &str, outcome: Outcome) -> Result<()> {
        let word = if outcome.has_passed {
            "passed"
        } else {
            "failed"
        };
        let line = format!("{step} {word} {} {}\n", outcome.commit, outcome.seconds);
        self.file.write_all(line.as_bytes())?;
        self.last.insert(step.to_owned(), outcome);
        Ok(self.file.sync_data()?)
    }

    pub(super) fn has_passed(&self, step: &str) -> bool {
        let last = self.last.get(step);
        last.is_some_and(|it| it.has_passed && self.accepted.contains(&it.commit))
    }

    /// Formats a step's result, commit and duration.
    pub(super) fn row(&self, step: &str) -> String {
        let Some(outcome) = self.last.get(step) else {
            return format!("{step:20} not run");
        };
        let result = match (outcome.has_passed, self.has_passed(step)) {
            (false, _) => "FAILED",
            (true, false) => "outdated",
            (true, true) => "passed",
        };
        let (commit, minutes) = (&outcome.commit, outcome.seconds.div_ceil(60));
        format!("{step:20} {result:9} {commit:.8} {minutes:4} min")
    }
}

fn parse(line: &str) -> Option<(&str, Outcome)> {
    let words: [&str; 4] = Vec::from_iter(line.split_whitespace()).try_into().ok()?;
    let [step, word @ ("passed" | "failed"), commit, seconds] = words else {
        return None;
    };
    let outcome = Outcome {
        has_passed: word == "passed",
        commit: commit.to_owned(),
        seconds: seconds.parse().ok()?,
    };
    Some((step, outcome))
}
