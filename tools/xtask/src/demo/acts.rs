//! The acts, in the order in which they are played.

use anyhow::Result;

use super::stage::Stage;
use super::{
    autoscale_act, container_act, drift_acts, fail_over, job_acts, release_acts, two_tier_act,
};

/// One thing to be seen.
pub(crate) struct Act {
    /// What `--act` calls it.
    pub(crate) name: &'static str,
    /// A description of the act.
    pub(crate) title: &'static str,
    /// Does it, and fails unless it is seen.
    pub(crate) play: fn(&mut Stage) -> Result<()>,
    /// Is it part of the demo? One that the product does not do yet is not.
    pub(crate) is_played: bool,
}

/// All acts. Each leaves the cluster in the state in which it found it: synced, and healthy.
pub(crate) const ACTS: &[Act] = &[
    Act {
        name: "commit",
        title: "a commit becomes running services",
        play: release_acts::commit,
        is_played: true,
    },
    Act {
        name: "update",
        title: "a new version rolls out without one failed request",
        play: release_acts::update,
        is_played: true,
    },
    Act {
        name: "rollback",
        title: "a broken version is rolled back",
        play: release_acts::rollback,
        is_played: true,
    },
    Act {
        name: "kill",
        title: "a killed task is replaced, and reported",
        play: drift_acts::kill,
        is_played: true,
    },
    Act {
        name: "drift",
        title: "manual drift is reverted and reported",
        play: drift_acts::change_manually,
        is_played: true,
    },
    Act {
        name: "refusal",
        title: "an invalid commit is rejected with its file and line",
        play: release_acts::refusal,
        is_played: true,
    },
    Act {
        name: "prune",
        title: "a deleted manifest is pruned",
        play: release_acts::prune,
        is_played: true,
    },
    Act {
        name: "jobs",
        title: "a job retries a failed task, then a dependent job runs",
        play: job_acts::jobs,
        is_played: true,
    },
    Act {
        name: "container",
        title: "an image runs as a container, and a command runs inside it",
        play: container_act::container,
        is_played: true,
    },
    Act {
        name: "autoscale",
        title: "a service scales from zero to twenty containers and back without a failed request",
        play: autoscale_act::autoscale,
        is_played: true,
    },
    Act {
        name: "two-tier",
        title: "a web tier finds its database by name, and keeps one URL through an update",
        play: two_tier_act::two_tier,
        is_played: true,
    },
    Act {
        name: "adoption",
        title: "the agent is killed, restarts and adopts its tasks",
        play: drift_acts::adoption,
        is_played: true,
    },
    Act {
        name: "fail-over",
        title: "the leader of three members is killed during a rollout under traffic",
        play: fail_over::fail_over,
        is_played: true,
    },
];
