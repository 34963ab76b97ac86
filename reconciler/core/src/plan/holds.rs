//! Collects the holds of a plan and matches them with users' confirmations.

use kelson_model::declared;
use kelson_model::id::Digest;
use kelson_model::object::ObjectKey;
use kelson_model::reason::HoldReason;
use kelson_model::source::Held;

use super::model::PlanContext;

/// Accumulates the holds of a plan.
pub(super) struct Holds<'a> {
    context: PlanContext<'a>,
    found: Vec<Held>,
    released: Vec<Digest>,
}

impl<'a> Holds<'a> {
    pub(super) fn new(context: PlanContext<'a>) -> Self {
        Self {
            context,
            found: Vec::new(),
            released: Vec::new(),
        }
    }

    /// Adds a hold unless exactly this one was confirmed. Returns whether it was added.
    pub(super) fn is_held(
        &mut self,
        reason: HoldReason,
        objects: Vec<ObjectKey>,
        message: String,
    ) -> bool {
        let digest = self
            .context
            .revision
            .map(|revision| Held::digest_of(&reason, revision, &objects));
        if let Some(digest) = &digest
            && self
                .context
                .released
                .iter()
                .any(|release| release.digest == *digest)
        {
            self.released.push(digest.clone());
            return false;
        }
        self.found.push(Held {
            reason,
            confirm: None,
            message,
            objects,
            more: 0,
            digest,
        });
        true
    }

    /// Returns the holds, each with its confirm command, and the confirmations that were used.
    pub(super) fn finish(mut self) -> (Vec<Held>, Vec<Digest>) {
        set_confirm_commands(&mut self.found, self.context);
        (self.found, self.released)
    }
}

/// Gives each hold the command that releases it.
pub(super) fn set_confirm_commands(holds: &mut [Held], context: PlanContext<'_>) {
    let is_only = holds.len() == 1;
    for held in holds {
        held.confirm = context.revision.map(|revision| {
            let mut command = format!("kelson confirm {revision}");
            if declared::source_key(context.source).is_some() {
                command = format!("{command} --source {}", context.source);
            }
            match is_only {
                true => command,
                false => format!("{command} --hold {}", held.reason),
            }
        });
    }
}
