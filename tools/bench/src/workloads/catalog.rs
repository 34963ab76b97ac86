//! Selects a benchmark by its name.

use anyhow::{Result, bail, ensure};

type Benchmark = fn() -> Result<()>;

const ALL: &[(&str, Benchmark)] = &[
    ("affinity", super::affinity::main),
    ("autoscale", super::autoscale::main),
    ("backup", super::backup::main),
    ("basic", super::basic::main),
    ("boundary", super::boundary::main),
    ("c1m", super::c1m::main),
    ("churn", super::churn::main),
    ("commit-running", super::commit_running::main),
    ("compose", super::compose::main),
    ("crowd", super::crowd::main),
    ("density", super::density::main),
    ("fail-over", super::fail_over::main),
    ("fairness", super::fairness::main),
    ("fleet", super::fleet::main),
    ("flow", super::flow::main),
    ("footprint", super::footprint::main),
    ("hostile", super::hostile::main),
    ("idle-round", super::idle_round::main),
    ("install", super::install::main),
    ("languages", super::languages::main),
    ("launch", super::launch::main),
    ("log", super::log::main),
    ("longevity", super::longevity::main),
    ("memory", super::memory::main),
    ("mixed", super::mixed::main),
    ("network", super::network::main),
    ("objects", super::objects::main),
    ("packing", super::packing::main),
    ("peers", super::peers::main),
    ("queries", super::queries::main),
    ("quota", super::quota::main),
    ("reads", super::reads::main),
    ("reattach", super::reattach::main),
    ("reconcile", super::reconcile::main),
    ("recovery", super::recovery::main),
    ("services", super::services::main),
    ("snapshot", super::snapshot::main),
    ("storm", super::storm::main),
    ("takeover", super::takeover::main),
    ("task-network", super::task_network::main),
    ("telemetry", super::telemetry::main),
    ("ui", super::ui::main),
    ("volume-move", super::volume_move::main),
    ("wasm-tax", super::wasm_tax::main),
];

/// The benchmarks that take `--members`. The others have no cluster, or one of a fixed size.
const RESIZABLE: &[&str] = &[
    "affinity",
    "basic",
    "c1m",
    "churn",
    "crowd",
    "density",
    "fairness",
    "footprint",
    "hostile",
    "idle-round",
    "mixed",
    "queries",
    "quota",
    "services",
    "storm",
    "ui",
];

/// Runs the benchmark of this name, which parses the remaining arguments itself.
///
/// # Errors
/// No benchmark has this name, or the benchmark fails.
pub fn run(name: &str) -> Result<()> {
    if let Some((_, benchmark)) = ALL.iter().find(|(known, _)| *known == name) {
        ensure!(
            RESIZABLE.contains(&name) || !std::env::args().any(|it| it.starts_with("--members")),
            "{name} does not take --members; these do: {}",
            RESIZABLE.join(", ")
        );
        return benchmark();
    }
    bail!(
        "unknown benchmark \"{name}\"; choose one of: {}",
        names().join(", ")
    )
}

pub(crate) fn names() -> Vec<&'static str> {
    ALL.iter().map(|(name, _)| *name).collect()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]

    /// `cargo xtask bench` lists the files.
    #[test]
    fn every_file_of_the_directory_is_a_benchmark() {
        let root = kelson_testkit::programs::workspace().unwrap();
        for file in std::fs::read_dir(root.join("tools/bench/src/workloads")).unwrap() {
            let file = file.unwrap().file_name().into_string().unwrap();
            let name = file.trim_end_matches(".rs").replace('_', "-");
            let is_known = super::names().contains(&name.as_str());
            assert!(is_known || name == "mod" || name == "catalog", "{name}");
        }
    }
}
