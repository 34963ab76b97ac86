//! Selects a benchmark by its name.

use anyhow::{Result, bail};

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
    ("task-network", super::task_network::main),
    ("telemetry", super::telemetry::main),
    ("ui", super::ui::main),
    ("volume-move", super::volume_move::main),
    ("wasm-tax", super::wasm_tax::main),
];

/// Runs the benchmark of this name, which parses the remaining arguments itself.
///
/// # Errors
/// No benchmark has this name, or the benchmark fails.
pub fn run(name: &str) -> Result<()> {
    if let Some((_, benchmark)) = ALL.iter().find(|(known, _)| *known == name) {
        return benchmark();
    }
    let names: Vec<&str> = ALL.iter().map(|(name, _)| *name).collect();
    bail!(
        "unknown benchmark \"{name}\"; choose one of: {}",
        names.join(", ")
    )
}
