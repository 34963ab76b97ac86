//! Distinguishes re-encrypted secrets from a real change to a task. To the kernel, both are a new
//! template.

use kelson_sdk::Work;
use kelson_sdk::serde_json::Value;
use kelson_sdk::template::Listed;
use serde::{Deserialize, Serialize};

/// The fields of a Job or CronJob that are not part of its task.
const POLICY_FIELDS: [&str; 18] = [
    "after",
    "backoff",
    "completions",
    "concurrency",
    "deadline",
    "history",
    "missed",
    "onFailure",
    "parallelism",
    "retries",
    "schedule",
    "startingDeadline",
    "success",
    "suspend",
    "timeZone",
    "timeout",
    "together",
    "trigger",
];

/// Identifies the task of the latest specification.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TemplateIdentity {
    generation: u64,
    template_id: u64,
    /// The task's hash without secret digests, or `None` if it uses no secret.
    hash: Option<u64>,
    /// The task's ID, which is stable while the template or the hash is unchanged.
    id: u64,
}

impl TemplateIdentity {
    /// The identity of a workload whose earlier runs used this template.
    pub(crate) fn new(template_id: u64) -> Self {
        Self {
            template_id,
            id: template_id,
            ..Self::default()
        }
    }

    /// Updates to the workload's current generation and returns the task's ID.
    pub(crate) fn update(&mut self, work: &mut Work<'_, '_>) -> u64 {
        let (generation, template_id) = (work.row.generation, work.row.template_id);
        if self.generation != generation {
            work.spend(100);
            let hash = work.turn.read.spec(work.row.id, generation).and_then(hash);
            if template_id != self.template_id && (hash.is_none() || hash != self.hash) {
                self.id = hash.unwrap_or(template_id);
            }
            (self.generation, self.template_id, self.hash) = (generation, template_id, hash);
        }
        self.id
    }
}

fn hash(mut spec: Value) -> Option<u64> {
    spec.as_object_mut()?
        .retain(|field, _| !POLICY_FIELDS.contains(&field.as_str()));
    unpin(&mut spec).then(|| Listed::from(spec).content)
}

/// Removes each secret's digest. Returns whether there was any.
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use kelson_sdk::Scheduler;

    use super::*;

    #[test]
    fn policy_fields_lists_exactly_the_non_task_fields() {
        let kinds = crate::Batch::describe().kinds;
        let fields = kinds
            .iter()
            .filter_map(|it| it.schema.get("properties")?.as_object());
        let mut fields: BTreeSet<&str> = fields.flatten().map(|(name, _)| &**name).collect();
        // This field belongs to the task. The kinds only change its default.
        fields.remove("unreachable");
        assert_eq!(fields, BTreeSet::from(POLICY_FIELDS));
    }
}
