//! The level that a package's tests earn, and its record in `tests/results.json`.

use std::collections::BTreeMap;

use kelson_model::id::Digest;
use serde::{Deserialize, Serialize};

use crate::drill_format::Episode;
use crate::package::{PRODUCTION, Package};
use crate::test_format::{PackageTest, Step};

/// The path of the record in a package.
pub const RESULTS_FILE: &str = "tests/results.json";

/// What a package's tests have shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Level {
    /// It installs, and a client works.
    Alpha,
    /// A client works after a failure.
    Beta,
    /// The production profile passes every episode of a drill on three or more agents.
    Production,
}

impl Level {
    /// The level that these passed tests earn.
    pub fn of(passed: &[PackageTest]) -> Option<Self> {
        let is_spread = |it: &PackageTest| it.profile == PRODUCTION && it.agents >= 3;
        let episodes = |it: &PackageTest| it.drill.as_ref().map(|it| it.episodes());
        let is_resilient = |it: &&PackageTest| {
            it.checks_after(|it| matches!(it, Step::Kill(_) | Step::KillAll(_) | Step::Replace(_)))
                || episodes(it).is_some_and(|it| it.contains(&Episode::NodeLoss))
        };
        let mut resilient = passed.iter().filter(is_resilient).peekable();
        if resilient.peek().is_none() {
            let is_checked = |it: &PackageTest| it.drill.is_some() || it.checks_after(|_| true);
            return passed.iter().any(is_checked).then_some(Self::Alpha);
        }
        let is_production =
            resilient.any(|it| is_spread(it) && episodes(it).is_some_and(|it| it == Episode::ALL));
        Some(match is_production {
            true => Self::Production,
            false => Self::Beta,
        })
    }

    /// Its name.
    pub fn word(self) -> &'static str {
        match self {
            Self::Alpha => "alpha",
            Self::Beta => "beta",
            Self::Production => "production",
        }
    }
}

/// What the client saw in one episode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EpisodeResult {
    /// The episode.
    pub name: String,
    /// The longest time between two acknowledged writes. Absent for a restore.
    pub longest_pause_ms: Option<u64>,
    /// The acknowledged writes that were lost, within the drill's `lossWindow`.
    pub lost_writes: u64,
}

/// The outcome of a run of all tests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TestResults {
    /// The level that they earned.
    pub level: Level,
    /// The [`Package::digest`] of what was tested.
    pub digest: Digest,
    /// The episodes of its drills.
    pub episodes: Vec<EpisodeResult>,
}

impl TestResults {
    /// The longest pause of any episode.
    pub fn longest_pause_ms(&self) -> Option<u64> {
        let pauses = self.episodes.iter().filter_map(|it| it.longest_pause_ms);
        pauses.max()
    }
}

impl Package {
    /// A digest of the files that decide the outcome of its tests.
    pub fn digest(&self) -> Digest {
        let files = self.files.iter().filter(|it| !self.supplied.contains(it.0));
        let files = files.filter(|(path, _)| !["README.md", RESULTS_FILE].contains(&path.as_str()));
        let mut digests: BTreeMap<&str, Digest> = self.omitted.clone();
        digests.extend(files.map(|(path, it)| (path.as_str(), Digest::of(it))));
        let lines = digests.iter().map(|(path, it)| format!("{it} {path}\n"));
        Digest::of(String::from_iter(lines).as_bytes())
    }

    /// Its recorded results, unless they are unreadable or it has changed since.
    pub fn results(&self) -> Option<TestResults> {
        let results: TestResults = serde_json::from_slice(self.files.get(RESULTS_FILE)?).ok()?;
        (results.digest == self.digest()).then_some(results)
    }
}
