//! The sidecars of a Service as a part of its version.
//!
//! The kernel names the content of the main template alone. A version is that name mixed with a
//! hash of the sidecars, so that to change one is a rollout like any other. Without sidecars the
//! hash is 0, and a version is what the kernel says.

use kelson_sdk::serde_json::Value;
use kelson_sdk::{Task, Workload};
use serde::{Deserialize, Serialize};

/// Which sidecars the instances of a generation have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Sidecars {
    /// How many; they are the templates from 1 on.
    pub count: u32,
    /// Names what they are started with; 0: there are none.
    pub hash: u64,
}

impl Sidecars {
    /// Takes a further one as it is written: fields that came later count too.
    pub(crate) fn add(&mut self, mut sidecar: Value) {
        // These change without a new task, as those of the main one do.
        if let Some(Value::Object(unreachable)) = sidecar.get_mut("unreachable") {
            unreachable.remove("replaceAfter");
        }
        if let Some(fields) = sidecar.as_object_mut() {
            fields.remove("priority");
            fields.remove("placement");
        }
        self.count += 1;
        self.hash = sidecar.to_string().bytes().fold(self.hash, fnv);
    }
}

/// One step of FNV-1a. Hashes are kept, so it may never change.
fn fnv(hash: u64, byte: u8) -> u64 {
    (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
}

/// From which generation on there were which sidecars; before the first there were none. It is kept
/// because a task may outlive the specification of its generation.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Lineups(Vec<(u64, Sidecars)>);

impl Lineups {
    /// Whether no generation that still matters has sidecars.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The sidecars of a generation that has tasks, or is the good or the newest one.
    pub(crate) fn of(&self, generation: u64) -> Sidecars {
        let mut earlier = self.0.iter().filter(|(from, _)| *from <= generation);
        earlier.next_back().map(|(_, it)| *it).unwrap_or_default()
    }

    /// Takes the sidecars of the newest generation in, and has the row name whole versions.
    pub(crate) fn mix_into(&mut self, row: &mut Workload, newest: Sidecars) {
        if self.of(row.generation) != newest {
            self.0.push((row.generation, newest));
        }
        row.template_id ^= newest.hash;
        if let Some((id, good)) = row.good_template_id.as_mut().zip(row.good_generation) {
            *id ^= self.of(good).hash;
        }
    }

    /// Drops what is about no generation that still matters.
    pub(crate) fn prune(&mut self, row: &Workload, mains: &[&Task]) {
        let ends: Vec<u64> = self.0.iter().skip(1).map(|(from, _)| *from).collect();
        let (mut ends, mut is_first) = (ends.into_iter(), true);
        self.0.retain(|(from, sidecars)| {
            let is_used = ends.next().is_none_or(|end| {
                let mut used = mains.iter().map(|task| task.generation);
                let is_within = |generation| (*from..end).contains(&generation);
                row.good_generation.is_some_and(is_within) || used.any(is_within)
            });
            let is_kept = is_used && (sidecars.count > 0 || !is_first);
            is_first &= !is_kept;
            is_kept
        });
    }
}
