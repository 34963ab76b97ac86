//! Overrides: suspensions, pins, promotions and approvals, which take precedence over a source's
//! branch.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{Digest, Revision};
use crate::object::ObjectKey;
use crate::principal::Principal;
use crate::quantity::Millis;
use crate::time::{WallTime, rfc3339};

/// The effect of an override.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Order {
    /// Pauses syncing and drift correction for this object, or for the whole source.
    Suspend(Option<ObjectKey>),
    /// Deploys this revision instead of the newest.
    Pin(Revision),
    /// Deploys this revision from the preceding environment. A pin takes precedence.
    Promote(Revision),
    /// Allows the plan with this digest to be applied once.
    Approve(Digest),
}

impl Order {
    /// Whether this order supersedes `other`.
    pub fn replaces(&self, other: &Self) -> bool {
        match self {
            Self::Pin(_) => matches!(other, Self::Pin(_)),
            Self::Promote(_) => matches!(other, Self::Promote(_)),
            Self::Suspend(_) | Self::Approve(_) => self == other,
        }
    }

    /// The message for lifting it.
    pub fn lifted_message(&self) -> String {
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

/// An order with its author, reason and expiry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Override {
    /// Its effect.
    pub order: Order,
    /// Its author.
    pub by: Principal,
    /// The reason; at most [`Override::MAX_REASON`] characters.
    pub reason: String,
    /// When it was set.
    #[serde(with = "rfc3339")]
    #[schemars(with = "String")]
    pub at: WallTime,
    /// Its duration; absent if it lasts until it is lifted.
    pub lasts: Option<Millis>,
    /// Whether its author had only a namespace role. Not in JSON: older CLIs reject unknown fields.
    #[serde(skip)]
    pub by_team: bool,
}

impl Override {
    /// Maximum number of overrides per source.
    pub const MAX_PER_SOURCE: usize = 100;
    /// Maximum length of a reason, in characters.
    pub const MAX_REASON: usize = 200;

    /// When it expires.
    pub fn until(&self) -> Option<WallTime> {
        Some(WallTime(self.at.0.saturating_add(self.lasts?.0)))
    }

    /// Whether it is a pin or a suspension that only a cluster-wide role may end or work around.
    pub fn binds_team(&self) -> bool {
        !self.by_team && matches!(self.order, Order::Pin(_) | Order::Suspend(_))
    }

    /// Whether it has not expired.
    pub fn is_active(&self, now: WallTime) -> bool {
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

/// Sets or lifts an override.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetOverride {
    /// The source's name.
    pub source: String,
    /// Its effect.
    pub order: Order,
    /// Whether to lift the override with this order, instead of setting one.
    #[serde(default)]
    pub lifts: bool,
    /// The reason to record.
    #[serde(default)]
    pub reason: String,
    /// Its duration; absent if it lasts until it is lifted.
    #[serde(default)]
    pub lasts: Option<Millis>,
    /// For a promotion: how long the revision must have been healthy in the preceding environment.
    #[serde(default)]
    pub soak: Option<Millis>,
    /// For lifting: the `at` of the override that the user saw. The request is rejected if it has
    /// been set again since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(with = "rfc3339::optional")]
    #[schemars(with = "Option<String>")]
    pub seen: Option<WallTime>,
    /// Whether to proceed even if that brings back a rolled-back release, or reverts a manual
    /// change that is not in git.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub anyway: bool,
    /// Marks a promotion by the reconciler.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub automatic: Option<Automatic>,
    /// Whether the caller has only a namespace role. Set by the member that authorizes the request.
    #[serde(skip)]
    pub by_team: bool,
}

impl SetOverride {
    /// A request to set an override that has no reason and does not expire.
    pub fn new(source: &str, order: Order) -> Self {
        Self {
            source: source.to_owned(),
            order,
            lifts: false,
            reason: String::new(),
            lasts: None,
            soak: None,
            seen: None,
            anyway: false,
            automatic: None,
            by_team: false,
        }
    }

    /// A request to lift exactly this override.
    pub fn lifting(source: &str, seen: &Override) -> Self {
        Self {
            lifts: true,
            seen: Some(seen.at),
            ..Self::new(source, seen.order.clone())
        }
    }
}

/// What an automatic promotion changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Automatic {
    /// The environment gets a new version.
    Version,
    /// Only its revision, so the last promotion is extended and no new one is recorded.
    Revision,
}
