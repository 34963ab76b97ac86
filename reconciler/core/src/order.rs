//! Orders the changes of a release by the waves, hooks and dependencies in its manifests.

use std::fmt;

use kelson_model::lifecycle::{Hook, Lifecycle};

/// The position of a change in a release. All lower ranks are applied first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// In a wave, whose hooks come first.
    Wave(i32, WavePhase),
    /// After all waves. These hooks are ordered by their own waves.
    After(i32),
    /// Nothing waits for it.
    OnFailure,
}

/// The phases of a wave, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WavePhase {
    Hooks,
    Objects,
}

impl Rank {
    pub(crate) fn from_lifecycle(lifecycle: &Lifecycle) -> Self {
        match lifecycle.hook {
            None => Self::Wave(lifecycle.wave, WavePhase::Objects),
            Some(Hook::Before) => Self::Wave(lifecycle.wave, WavePhase::Hooks),
            Some(Hook::After) => Self::After(lifecycle.wave),
            Some(Hook::OnFailure) => Self::OnFailure,
        }
    }
}

impl fmt::Display for Rank {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Wave(wave, WavePhase::Objects) => write!(out, "wave {wave}"),
            Self::Wave(wave, WavePhase::Hooks) => write!(out, "hook before wave {wave}"),
            Self::After(_) => out.write_str("hook after all waves"),
            Self::OnFailure => out.write_str("hook on failure"),
        }
    }
}

/// Whether a lifecycle sets a wave, a dependency or a hook.
pub(crate) fn is_ordered(lifecycle: &Lifecycle) -> bool {
    lifecycle.wave != 0 || !lifecycle.depends_on.is_empty() || lifecycle.hook.is_some()
}

/// The length of the longest path from each node of the adjacency list `edges`, or `None` for nodes
/// that reach a cycle. Runs in linear time, without recursion.
pub(crate) fn depths(edges: &[Vec<usize>]) -> Vec<Option<usize>> {
    let mut open: Vec<usize> = edges.iter().map(Vec::len).collect();
    let mut back: Vec<Vec<usize>> = vec![Vec::new(); edges.len()];
    for (from, targets) in edges.iter().enumerate() {
        for to in targets {
            if let Some(back) = back.get_mut(*to) {
                back.push(from);
            }
        }
    }
    let mut depths = vec![None; edges.len()];
    let ends = open.iter().enumerate().filter(|(_, open)| **open == 0);
    let mut layer: Vec<usize> = ends.map(|(node, _)| node).collect();
    let mut depth = 0;
    while !layer.is_empty() {
        for node in std::mem::take(&mut layer) {
            if let Some(known) = depths.get_mut(node) {
                *known = Some(depth);
            }
            for from in back.get(node).into_iter().flatten() {
                if let Some(open) = open.get_mut(*from) {
                    *open -= 1;
                    layer.extend((*open == 0).then_some(*from));
                }
            }
        }
        depth += 1;
    }
    depths
}
