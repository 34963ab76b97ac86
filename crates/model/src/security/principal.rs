//! The principal that every command carries.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The author of a change and the channel used; shown in drift reports and events.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Principal {
    /// A user or component: `alice`, `reconciler`, `kernel`.
    pub actor: String,
    /// The channel: `cli`, `api`, `git`, `kernel`.
    pub via: String,
}

impl Principal {
    /// Maximum length of either field, in bytes.
    pub const MAX_NAME: usize = 128;

    /// Makes a principal. The actor is cut at [`Principal::MAX_NAME`] bytes, which fits every
    /// authenticated name, and `via` at 32 characters.
    pub fn new(actor: &str, via: &str) -> Self {
        let (actor, _) = actor.split_at(actor.floor_char_boundary(Self::MAX_NAME));
        Self {
            actor: actor.to_owned(),
            via: via.chars().take(Self::MAX_NAME / 4).collect(),
        }
    }

    /// The kernel itself.
    pub fn kernel() -> Self {
        Self::new("kernel", "kernel")
    }

    /// The reconciler, acting on behalf of git.
    pub fn reconciler() -> Self {
        Self::new("reconciler", "git")
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.actor, self.via)
    }
}
