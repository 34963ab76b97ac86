//! The order of a release, as far as manifests alone say it.

use std::fmt;

use kelson_model::lifecycle::{Hook, Lifecycle};

/// When the change of an object has its turn: after those of every lower rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// In a wave, whose hooks come first.
    Wave(i32, Part),
    /// Behind all waves; such hooks have waves among themselves.
    After(i32),
    /// Nothing waits for it.
    OnFailure,
}

/// The parts of a wave, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    Hooks,
    Objects,
}

impl Rank {
    pub(crate) fn of(lifecycle: &Lifecycle) -> Self {
        match lifecycle.hook {
            None => Self::Wave(lifecycle.wave, Part::Objects),
            Some(Hook::Before) => Self::Wave(lifecycle.wave, Part::Hooks),
            Some(Hook::After) => Self::After(lifecycle.wave),
            Some(Hook::OnFailure) => Self::OnFailure,
        }
    }
}

impl fmt::Display for Rank {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Wave(wave, Part::Objects) => write!(out, "wave {wave}"),
            Self::Wave(wave, Part::Hooks) => write!(out, "hook before wave {wave}"),
            Self::After(_) => out.write_str("hook after all waves"),
            Self::OnFailure => out.write_str("hook on failure"),
        }
    }
}

/// Whether a lifecycle says anything about order.
pub(crate) fn is_ordered(lifecycle: &Lifecycle) -> bool {
    lifecycle.wave != 0 || !lifecycle.depends_on.is_empty() || lifecycle.hook.is_some()
}

/// How long the longest way is that begins at each node, where `edges` has for each the nodes that
/// it leads to; `None` for those from which a circle is reached. Linear, and without recursion.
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
