//! Tells a specification whose secrets were encrypted anew from one that asks for other work. To
//! the kernel both have another template.

use kelson_sdk::Work;
use kelson_sdk::serde_json::Value;
use serde::{Deserialize, Serialize};

/// The fields of a Job that are no part of its task.
const HOW: [&str; 13] = [
    "after",
    "backoff",
    "completions",
    "deadline",
    "history",
    "onFailure",
    "parallelism",
    "priority",
    "retries",
    "success",
    "suspend",
    "timeout",
    "trigger",
];

/// What is kept of the newest specification.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Written {
    generation: u64,
    template_id: u64,
    /// Of its task, but for the files of its secrets; none where it names no secret.
    hash: Option<u64>,
}

impl Written {
    /// Follows the workload. Gives its template before, where only the secrets of that are others.
    pub(crate) fn follow(&mut self, work: &mut Work<'_, '_>) -> Option<u64> {
        let (before, row) = (*self, work.row.clone());
        if before.generation == row.generation {
            return None;
        }
        work.spend(100);
        let mut spec = work.turn.read.spec(row.id, row.generation)?;
        for field in HOW {
            spec.as_object_mut()?.remove(field);
        }
        *self = Self {
            generation: row.generation,
            template_id: row.template_id,
            hash: unpin(&mut spec).then(|| hash(&spec.to_string())),
        };
        (self.hash? == before.hash?).then_some(before.template_id)
    }
}

/// Takes out the digest of each secret; says whether there was one.
fn unpin(value: &mut Value) -> bool {
    let among = |found, it| unpin(it) || found;
    match value {
        Value::Object(fields) if fields.get("secretRef").is_some_and(Value::is_string) => {
            fields.remove("digest").is_some()
        }
        Value::Object(fields) => fields.values_mut().fold(false, among),
        Value::Array(items) => items.iter_mut().fold(false, among),
        _ => false,
    }
}

/// FNV-1a: it is kept, and that of the standard library may change with the compiler.
fn hash(text: &str) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    text.bytes().fold(0xcbf2_9ce4_8422_2325, step)
}
