//! The request and the result of `kelson plan --lose`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::object::Namespace;
use crate::preview::Launch;

/// Asks what the loss of some nodes would do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LossRequest {
    /// Selectors of the form `ATTRIBUTE=VALUE`. A node that matches any of them is lost.
    /// `member=NAME` selects a kernel member.
    pub lose: Vec<String>,
}

/// The predicted effect of losing some nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LossPreview {
    /// `kelson/v1`.
    pub api_version: String,
    /// `LossPreview`.
    pub kind: String,
    /// The log index of the state that was copied.
    pub index: u64,
    /// Whether nothing goes down or stays unplaced, and no volume, quorum or last ingress is lost.
    pub tolerated: bool,
    /// Whether the simulation stopped before the schedulers had finished.
    pub truncated: bool,
    /// The lost agents.
    pub agents: Vec<LostAgent>,
    /// The workloads that lose tasks.
    pub workloads: Vec<WorkloadLoss>,
    /// The volumes on the lost agents.
    pub volumes: Vec<VolumeLoss>,
    /// The replacements.
    pub launches: Vec<Launch>,
    /// The effect on the kernel's members.
    pub quorum: QuorumLoss,
    /// Whether the cluster has an ingress now, and none afterwards.
    pub ingress_lost: bool,
    /// The Routes, as `NAMESPACE/NAME`, whose `ingressPool` loses its last ingress.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes_lost: Vec<String>,
}

/// An agent that is assumed to fail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LostAgent {
    /// `agt_1`.
    pub id: String,
    /// Its node's name.
    pub name: String,
}

/// The effect on one workload. A task and its sidecars count as one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WorkloadLoss {
    /// Its kind.
    pub kind: String,
    /// Its namespace.
    pub namespace: Namespace,
    /// Its name.
    pub name: String,
    /// Its tasks before the loss.
    pub tasks: usize,
    /// Those on the lost agents, or preempted by a replacement.
    pub lost: usize,
    /// The lost tasks that get a replacement.
    pub replaced: usize,
    /// The lost tasks that need a replacement and get none.
    pub unplaced: usize,
    /// Whether nothing serves right after the loss.
    pub down: bool,
    /// Whether nothing serves after all replacements either.
    pub stays_down: bool,
    /// A machine-readable outcome, such as `Replaced` or `NoCapacity`.
    pub reason: String,
    /// A human-readable outcome.
    pub message: String,
}

/// A volume on a lost agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeLoss {
    /// `vol_1`.
    pub id: String,
    /// The kind of its workload.
    pub kind: String,
    /// The namespace of its workload.
    pub namespace: Namespace,
    /// The name of its workload.
    pub workload: String,
    /// Its slot.
    pub slot: u32,
    /// Its name in the template.
    pub name: String,
    /// The ID of its agent.
    pub agent: String,
    /// The workload's surviving volumes of this name, to which the application may replicate.
    pub surviving_peers: usize,
    /// When its last backup, or that of its group, started; RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<String>,
}

/// The effect on the voting members, which are matched to nodes by name or address.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct QuorumLoss {
    /// Whether no majority is left, so that nothing is replaced.
    pub lost: bool,
    /// Whether the majority depends on voters whose node is unknown.
    pub uncertain: bool,
    /// The number of voters.
    pub voters: usize,
    /// The names of those on lost nodes, or already unreachable.
    pub down: Vec<String>,
    /// The names of those whose node is unknown. They are assumed to survive.
    pub unknown: Vec<String>,
}
