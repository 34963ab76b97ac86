//! Role checks: how the primary's name follows an application's own election.
//!
//! *Flow*: an agent runs a task's [`RoleCheck`]. It sends each new [`RoleReport`] to the task's
//! scheduler as a message, and streams all of its [`Claims`] to the proxies of other nodes. The
//! scheduler publishes subsets with an [`Election`], which proxies correct with those claims.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::quantity::Millis;
use crate::template::{Check, CommandCheck};

/// The longest silence on a stream of claims. An empty line fills it.
pub const HEARTBEAT: Duration = Duration::from_secs(1);

/// A program that prints the role of its task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RoleCheck {
    /// A program, executed without a shell.
    pub command: String,
    /// As in `run.args`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    /// The time between two runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval: Option<Millis>,
    /// How late a line may be.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Millis>,
    /// After this many failures in a row, the task has no role.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failures: Option<u32>,
}

impl From<&RoleCheck> for Check {
    fn from(check: &RoleCheck) -> Self {
        let default = Self::default();
        Self {
            command: Some(CommandCheck {
                command: check.command.clone(),
                args: check.args.clone(),
            }),
            interval: check.interval.unwrap_or(Millis(1000)),
            timeout: check.timeout.unwrap_or(default.timeout),
            failures: check.failures.unwrap_or(default.failures),
            ..default
        }
    }
}

/// A task's part in its application's replication.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum TaskRole {
    /// It accepts writes.
    Primary,
    /// It replicates a primary.
    Follower,
    /// Neither, or its check fails.
    #[default]
    None,
}

/// The result of a role check.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleReport {
    /// The role.
    pub role: TaskRole,
    /// Grows with each election. Of two primaries, the higher one wins.
    pub epoch: u64,
}

impl RoleReport {
    /// Parses `primary EPOCH`, `follower [EPOCH]` or `none`.
    pub fn parse(line: &str) -> Option<Self> {
        let (role, epoch) = match Vec::from_iter(line.split_ascii_whitespace()).as_slice() {
            ["primary", epoch] => (TaskRole::Primary, epoch.parse().ok()?),
            ["follower", epoch] => (TaskRole::Follower, epoch.parse().ok()?),
            ["follower"] => (TaskRole::Follower, 0),
            ["none"] => (TaskRole::None, 0),
            _ => return None,
        };
        Some(Self { role, epoch })
    }
}

/// What an agent tells proxies about one task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Claim {
    /// Its latest result.
    pub report: RoleReport,
    /// Whether it passes its readiness check.
    pub is_ready: bool,
    /// Its lowest host port. Two clusters on one host use the same task numbers.
    pub port: Option<u16>,
}

/// The claims of one agent, by task number. Each line of its stream replaces them.
pub type Claims = BTreeMap<u64, Claim>;

/// Makes a subset follow role checks. It holds the roles as the scheduler last saw them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Election {
    /// Whether the subset is the ready followers, or the primary only if there is none.
    pub prefers_followers: bool,
    /// The slots that take part.
    pub candidates: Vec<u32>,
    /// The primary's slot.
    pub primary: Option<u32>,
    /// Its epoch.
    pub epoch: u64,
    /// The slots of the ready followers.
    pub followers: Vec<u32>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_line_with_a_known_role_is_a_report() {
        let parsed = |line| RoleReport::parse(line).map(|it| (it.role, it.epoch));
        assert_eq!(parsed(" primary\t7\r\n"), Some((TaskRole::Primary, 7)));
        assert_eq!(parsed("follower"), Some((TaskRole::Follower, 0)));
        assert_eq!(parsed("none"), Some((TaskRole::None, 0)));
        for line in ["", "primary", "primary -1", "primary 1 is down", "master 1"] {
            assert_eq!(parsed(line), None, "{line}");
        }
    }
}
