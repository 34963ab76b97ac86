//! How far a component can be trusted, and whose word for it a Framework wants.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::id::Digest;

/// How far a component can be trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Level {
    /// It does what its author says, where nothing goes wrong.
    Alpha,
    /// And whatever becomes of its turns and tasks.
    Beta,
    /// And where machines come and go, and there is much.
    Production,
}

impl Level {
    /// The lowest first.
    pub const ALL: [Self; 3] = [Self::Alpha, Self::Beta, Self::Production];
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}").to_lowercase())
    }
}

impl FromStr for Level {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let level = Self::ALL.into_iter().find(|it| it.to_string() == text);
        level.ok_or("the levels are alpha, beta and production")
    }
}

/// `spec.certified` of a Framework.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Certified {
    /// The least that will do.
    pub level: Level,
    /// Whose word counts: `ed25519:` and 64 hex digits each.
    pub signers: Vec<String>,
    /// The certificate, a file of the same commit.
    pub path: String,
    /// Its sha256; filled in by the reconciler.
    #[serde(default)]
    pub digest: Option<Digest>,
}
