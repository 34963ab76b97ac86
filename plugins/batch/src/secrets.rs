//! Tells a specification whose secrets were encrypted anew from one that asks for other work. To
//! the kernel both have another template.

use kelson_sdk::Work;
use kelson_sdk::serde_json::Value;
use kelson_sdk::template::Listed;
use serde::{Deserialize, Serialize};

/// The fields of a Job or CronJob that are no part of its task.
const HOW: [&str; 18] = [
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

/// What is kept of the newest specification.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Written {
    generation: u64,
    template_id: u64,
    /// Of its task, but for the files of its secrets; none where it names no secret.
    hash: Option<u64>,
    /// Names its task: it stays while the template does, or the hash.
    id: u64,
}

impl Written {
    /// That of a workload whose runs so far went by this template.
    pub(crate) fn of(template_id: u64) -> Self {
        Self {
            template_id,
            id: template_id,
            ..Self::default()
        }
    }

    /// Follows the workload; gives the id of its task.
    pub(crate) fn follow(&mut self, work: &mut Work<'_, '_>) -> u64 {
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
        .retain(|field, _| !HOW.contains(&field.as_str()));
    unpin(&mut spec).then(|| Listed::from(spec).content)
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use kelson_sdk::Scheduler;

    use super::*;

    #[test]
    fn how_names_just_the_fields_that_the_kinds_have_beside_their_task() {
        let kinds = crate::Batch::describe().kinds;
        let fields = kinds
            .iter()
            .filter_map(|it| it.schema.get("properties")?.as_object());
        let mut fields: BTreeSet<&str> = fields.flatten().map(|(name, _)| &**name).collect();
        // It is a part of the task, which the kinds only give a default.
        fields.remove("unreachable");
        assert_eq!(fields, BTreeSet::from(HOW));
    }
}
