//! Certification levels of scheduler components, and the level and signers that a Framework
//! requires.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::id::Digest;

/// A component's certification level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Level {
    /// Behaves as documented in the absence of failures.
    Alpha,
    /// Also tolerates failures of its turns and tasks.
    Beta,
    /// Also tolerates node churn and large scale.
    Production,
}

impl Level {
    /// All levels, lowest first.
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
pub struct CertificationRequirement {
    /// The minimum level.
    pub level: Level,
    /// The trusted signers, each `ed25519:` followed by 64 hex digits.
    pub signers: Vec<String>,
    /// The certificate, a file of the same commit.
    pub path: String,
    /// Its sha256; filled in by the reconciler.
    #[serde(default)]
    pub digest: Option<Digest>,
}
