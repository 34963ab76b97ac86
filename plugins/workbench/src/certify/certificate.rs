//! Lists and runs the certification checks, and derives the level.

use kelson_model::certification::Level;
use kelson_model::framework::Limits;
use kelson_model::id::Digest;
use kelson_model::quantity::Bytes;
use serde::Serialize;

use super::checks::Certifier;
use crate::scenario::{Scenario, Subject};

/// The inputs of a certification.
#[derive(Clone, Copy)]
pub struct CertifyOptions<'a> {
    /// The project's scenarios.
    pub scenarios: &'a [Scenario],
    /// Checks of higher levels are left out.
    pub level: Level,
    /// Runs only this check after `scenarios`. No level is awarded then.
    pub only: Option<&'a str>,
    /// The number of seeds, from 1, that randomly select the turns to restore.
    pub seeds: u32,
    /// The version to upgrade from, loaded in the same host.
    pub previous: Option<&'a Subject>,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    /// Its documented name.
    pub name: &'static str,
    /// The lowest level that requires it.
    pub level: Level,
    /// Whether it passed; `None` if it was skipped.
    pub holds: Option<bool>,
    /// Why it failed or was skipped.
    pub why: Option<String>,
}

impl Check {
    /// The name of the check that needs the previous version.
    pub const UPGRADE: &str = "upgrade";

    /// The names of all checks.
    #[must_use]
    pub fn names() -> Vec<&'static str> {
        CHECKS.iter().map(|(_, name, _)| *name).collect()
    }
}

/// The cost of scheduling 5,000 rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Cost {
    /// The number of workloads and tasks created.
    pub rows: usize,
    /// The fuel used per task until all were running.
    pub fuel_per_task: u64,
    /// The tasks that one turn's fuel covers, rounded down to a power of ten.
    pub throughput: u64,
    /// The smallest memory class in which they could be restored.
    pub memory: Bytes,
}

/// The result of a certification, byte-identical for the same component and options.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Certificate {
    /// The name that the component gives itself.
    pub framework: String,
    /// The component's own version.
    pub version: String,
    /// The digest of the certified component.
    pub component: Digest,
    /// The component that it was upgraded from.
    pub previous: Option<Digest>,
    /// The WIT package of the scheduler API.
    pub treaty: &'static str,
    /// The version of Kelson.
    pub checker: &'static str,
    /// The level awarded, if any.
    pub level: Option<Level>,
    /// As in [`CertifyOptions`].
    pub seeds: u32,
    /// The distinct limits of the scenarios.
    pub limits: Vec<Limits>,
    /// In the order of their levels.
    pub checks: Vec<Check>,
    /// `None` if `many-rows` failed or was skipped.
    pub cost: Option<Cost>,
}

/// A check, which returns the reason for a failure.
type Checker = fn(&Certifier<'_>) -> Result<(), String>;

const CHECKS: [(Level, &str, Checker); 16] = [
    (Level::Alpha, "scenarios", |it| it.scenarios()),
    (Level::Alpha, "deterministic", |it| it.deterministic()),
    (Level::Alpha, "rests", |it| it.rests()),
    (Level::Beta, "restored", |it| it.restored()),
    (Level::Beta, "unknown-numbers", |it| it.unknown_numbers()),
    (Level::Beta, "no-launch-too-many", |it| {
        it.no_launch_too_many()
    }),
    (Level::Beta, "refusals", |it| it.refusals()),
    (Level::Beta, "backs-off", |it| it.backs_off()),
    (Level::Beta, "no-leaks", |it| it.no_leaks()),
    (Level::Production, "drain", |it| it.drain()),
    (Level::Production, "preemption", |it| it.preemption()),
    (Level::Production, "isolation", |it| it.isolation()),
    (Level::Production, "low-limits", |it| it.low_limits()),
    (Level::Production, "many-rows", |it| it.many_rows()),
    (Level::Production, "entry-sizes", |it| it.entry_sizes()),
    (Level::Production, Check::UPGRADE, |it| it.upgrade()),
];

/// Certifies a component, calling `on_check` after each check.
pub fn certify(
    subject: &Subject,
    options: CertifyOptions<'_>,
    mut on_check: impl FnMut(&Check),
) -> Certificate {
    let certifier = Certifier::new(subject, options);
    let mut checks: Vec<Check> = Vec::new();
    for (level, name, check) in CHECKS {
        let is_asked =
            level <= options.level || name == Check::UPGRADE && options.previous.is_some();
        if !is_asked || !checks.is_empty() && options.only.is_some_and(|only| only != name) {
            continue;
        }
        let (holds, why) = if checks.first().is_some_and(|it| it.holds == Some(false)) {
            (None, Some("the scenarios must pass first".to_owned()))
        } else if name == Check::UPGRADE && options.previous.is_none() {
            (
                None,
                Some("no previous version was given with --previous".to_owned()),
            )
        } else {
            let why = check(&certifier).err();
            (Some(why.is_none()), why)
        };
        checks.push(Check {
            name,
            level,
            holds,
            why,
        });
        checks.last().into_iter().for_each(&mut on_check);
    }
    let fails = |level: &Level| {
        checks
            .iter()
            .any(|it| it.level == *level && it.holds == Some(false))
    };
    let levels = Level::ALL
        .into_iter()
        .filter(|level| *level <= options.level);
    let reached = levels.take_while(|level| !fails(level)).last();
    let mut limits: Vec<Limits> = options
        .scenarios
        .iter()
        .map(|it| it.limits.clone())
        .collect();
    limits.sort();
    limits.dedup();
    Certificate {
        framework: subject.description.name.clone(),
        version: subject.description.version.clone(),
        component: subject.digest.clone(),
        previous: options.previous.map(|it| it.digest.clone()),
        treaty: "kelson:scheduler@0.1.2",
        checker: env!("CARGO_PKG_VERSION"),
        level: reached.filter(|_| options.only.is_none()),
        seeds: options.seeds,
        limits,
        checks,
        cost: certifier.cost(),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_check_is_documented() {
        let page = include_str!("../../../../docs/schedulers/certification.md");
        for (_, name, _) in super::CHECKS {
            assert!(page.contains(&format!("| `{name}` |")), "{name}");
        }
    }
}
