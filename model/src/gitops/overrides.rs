//! Overrides: where a person, or a rule of promotion, says something else than the branch does.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{Digest, Revision};
use crate::object::ObjectKey;
use crate::principal::Principal;
use crate::quantity::Millis;
use crate::time::{WallTime, rfc3339};

/// What an override says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Order {
    /// Nothing is applied and nothing put back: of this object, or of the whole source.
    Suspend(Option<ObjectKey>),
    /// This revision is followed in place of the newest.
    Pin(Revision),
    /// This revision has come from the environment before; a pin goes before it.
    Promote(Revision),
    /// The plan with this digest may be carried out, once.
    Approve(Digest),
}

impl Order {
    /// Whether one takes the place of the other.
    pub fn replaces(&self, other: &Self) -> bool {
        match self {
            Self::Pin(_) => matches!(other, Self::Pin(_)),
            Self::Promote(_) => matches!(other, Self::Promote(_)),
            Self::Suspend(_) | Self::Approve(_) => self == other,
        }
    }

    /// What is so once it has ended.
    pub fn ended(&self) -> String {
        match self {
            Self::Suspend(Some(object)) => format!("{object} is no longer suspended"),
            Self::Approve(_) => "an approval is taken back".to_owned(),
            Self::Suspend(None) | Self::Pin(_) | Self::Promote(_) => format!("no longer {self}"),
        }
    }
}

impl fmt::Display for Order {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Suspend(None) => out.write_str("suspended"),
            Self::Suspend(Some(object)) => write!(out, "{object} suspended"),
            Self::Pin(revision) => write!(out, "pinned to {}", revision.short()),
            Self::Promote(revision) => write!(out, "promoted to {}", revision.short()),
            Self::Approve(plan) => write!(out, "plan {:.19} approved", plan.to_string()),
        }
    }
}

/// An order with its author, reason and end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Override {
    /// What it says.
    pub order: Order,
    /// Who has said it.
    pub by: Principal,
    /// Why; at most [`Override::MAX_REASON`] characters.
    pub reason: String,
    /// When.
    #[serde(with = "rfc3339")]
    #[schemars(with = "String")]
    pub at: WallTime,
    /// How long it holds from then; absent: until it is lifted.
    pub lasts: Option<Millis>,
}

impl Override {
    /// Most overrides of one source.
    pub const MOST: usize = 100;
    /// Most characters of a reason.
    pub const MAX_REASON: usize = 200;

    /// When it ends by itself.
    pub fn until(&self) -> Option<WallTime> {
        Some(WallTime(self.at.0.saturating_add(self.lasts?.0)))
    }

    /// Whether it has not ended.
    pub fn holds(&self, now: WallTime) -> bool {
        self.until().is_none_or(|until| now < until)
    }
}

impl fmt::Display for Override {
    /// `pinned to 1a2b3c4 by alice (cli) until …: the new one leaks`.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} by {}", self.order, self.by)?;
        if let Some(until) = self.until() {
            write!(out, " until {until}")?;
        }
        match self.reason.as_str() {
            "" => Ok(()),
            reason => write!(out, ": {reason}"),
        }
    }
}

/// Begins or ends an override.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetOverride {
    /// The source's name.
    pub source: String,
    /// What it says.
    pub order: Order,
    /// Whether the one that this order would replace ends, and none begins.
    #[serde(default)]
    pub lifts: bool,
    /// Why.
    #[serde(default)]
    pub reason: String,
    /// How long it holds; absent: until it is lifted.
    #[serde(default)]
    pub lasts: Option<Millis>,
    /// Of a promotion: for how long the revision must have been healthy in the environment before.
    #[serde(default)]
    pub soak: Option<Millis>,
}
