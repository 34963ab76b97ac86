//! Makes a Service's sidecars part of its version.
//!
//! The kernel's template ID covers only the main template. A version is that ID XORed with a hash
//! of the sidecars, so changing one causes an ordinary rollout. Without sidecars the hash is 0, and
//! the version equals the ID.

use kelson_sdk::serde_json::Value;
use kelson_sdk::{Task, Workload};
use serde::{Deserialize, Serialize};

/// Which sidecars the instances of a generation have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Sidecars {
    /// How many; they are the templates from 1 on.
    pub count: u32,
    /// The hash of their templates; 0 if there are none.
    pub hash: u64,
    /// A bit for each one that is complete after an exit with status 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub one_shots: u32,
}

fn is_zero(bits: &u32) -> bool {
    *bits == 0
}

impl Sidecars {
    /// Adds a sidecar from its raw JSON, so that fields added in later releases count too.
    pub(crate) fn add(&mut self, mut sidecar: Value) {
        // As for the main task, changing these fields does not replace a task.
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

/// One step of FNV-1a. The hashes are stored, so it must never change.
fn fnv(hash: u64, byte: u8) -> u64 {
    (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
}

/// The sidecars in effect from each generation on; none before the first. It is stored because a
/// task may outlive its generation's specification.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct SidecarHistory(Vec<(u64, Sidecars)>);

impl SidecarHistory {
    /// Whether no generation that still matters has sidecars.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The sidecars of a generation that has tasks, or is the good or the newest one.
    pub(crate) fn at_generation(&self, generation: u64) -> Sidecars {
        let mut earlier = self.0.iter().filter(|(from, _)| *from <= generation);
        earlier.next_back().map(|(_, it)| *it).unwrap_or_default()
    }

    /// Records the newest generation's sidecars, and turns the row's template IDs into full
    /// versions.
    pub(crate) fn mix_into(&mut self, row: &mut Workload, newest: Sidecars) {
        if self.at_generation(row.generation) != newest {
            self.0.push((row.generation, newest));
        }
        row.template_id ^= newest.hash;
        if let Some((id, good)) = row.good_template_id.as_mut().zip(row.good_generation) {
            *id ^= self.at_generation(good).hash;
        }
    }

    /// Drops the entries of generations that are no longer relevant.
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
