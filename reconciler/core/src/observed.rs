//! The subset of the kernel's state that planning and drift detection read.

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::drift::ManualChanges;
use kelson_model::id::{AgentId, Digest, Revision, TaskId};
use kelson_model::object::{DesiredObject, Health, Lifecycle, ObjectKey, Origin};
use kelson_model::principal::Principal;
use kelson_model::spec::Spec;
use kelson_model::task::{CheckState, Exit, StopReason, TaskState};
use kelson_model::time::WallTime;
use serde::Deserialize;

/// The kernel's objects, in a persistent map: cloning is O(1), and diffing against a clone costs
/// O(changes).
pub type Observed = imbl::OrdMap<ObjectKey, ObservedObject>;

/// An object as stored by the kernel. Unknown fields in the kernel's rows are ignored.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ObservedObject {
    /// The object's key.
    pub key: ObjectKey,
    /// `metadata.labels`.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// `metadata.lifecycle`.
    #[serde(default)]
    pub lifecycle: Lifecycle,
    /// The live specification, including manual changes.
    pub spec: Spec,
    /// Increases with each change of the desired state.
    #[serde(default)]
    pub generation: u64,
    /// The generation that the scheduler has declared good, or 0.
    #[serde(default)]
    pub good_generation: u64,
    /// Its position in the commit that it was last accepted from.
    #[serde(default)]
    pub origin: Option<Origin>,
    /// The revision that it was last accepted from.
    #[serde(default)]
    pub revision: Option<Revision>,
    /// The source that owns it; absent: the only source.
    #[serde(default)]
    pub source: Option<String>,
    /// Manual changes since the object was last accepted from git.
    #[serde(default)]
    pub by_hand: Option<Arc<ManualChanges>>,
    /// The digest of the specification as written in git, if known.
    #[serde(default)]
    pub written: Option<Digest>,
    /// The author of the last change.
    #[serde(default)]
    pub changed_by: Option<Principal>,
    /// Whether the release in git was rolled back.
    #[serde(default)]
    pub quarantined: bool,
    /// Whether the kernel has no record of what git specified when the object was last accepted.
    #[serde(default)]
    pub is_word_unknown: bool,
    /// Whether volumes remain under its `movedFrom` name, which means that it was not renamed.
    #[serde(default)]
    pub has_left_volumes: bool,
    /// The image digests of its retained generations, by the fingerprints of their uses.
    #[serde(default)]
    pub image_pins: BTreeMap<Digest, Digest>,
    /// The object's health.
    #[serde(default)]
    pub health: Health,
    /// The names of its ports that have an endpoint that gets traffic.
    #[serde(default)]
    pub served_ports: Vec<String>,
    /// For a Route: the addresses of each of its ingress nodes, if known.
    #[serde(default)]
    pub ingress_addresses: Vec<Vec<IpAddr>>,
}

impl ObservedObject {
    /// An object of `source` of which only the key and the specification are known.
    pub fn assumed(key: ObjectKey, spec: Spec, source: &str) -> Self {
        Self {
            key,
            labels: BTreeMap::new(),
            lifecycle: Lifecycle::default(),
            spec,
            generation: 0,
            good_generation: 0,
            origin: None,
            revision: None,
            source: Some(source.to_owned()),
            by_hand: None,
            written: None,
            changed_by: None,
            quarantined: false,
            is_word_unknown: true,
            has_left_volumes: false,
            served_ports: Vec::new(),
            ingress_addresses: Vec::new(),
            image_pins: Default::default(),
            health: Health::Unknown,
        }
    }

    /// The specification accepted from git, without later manual changes.
    pub fn accepted_spec(&self) -> &Spec {
        match &self.by_hand {
            Some(by_hand) => &by_hand.accepted,
            None => &self.spec,
        }
    }

    /// The object as it was accepted from git.
    pub fn as_accepted(&self) -> DesiredObject {
        DesiredObject {
            key: self.key.clone(),
            labels: self.labels.clone(),
            lifecycle: self.lifecycle.clone(),
            spec: self.accepted_spec().clone(),
            origin: self.origin.clone().unwrap_or(Origin {
                file: String::new(),
                line: 0,
                column: None,
            }),
            written: self.written.clone(),
            commits: Vec::new(),
        }
    }
}

/// A task as stored by the kernel.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ObservedTask {
    /// The task's ID.
    pub id: TaskId,
    /// The workload that owns it.
    pub workload: ObjectKey,
    /// Its slot in the workload.
    #[serde(default)]
    pub slot: u32,
    /// Its lifecycle state.
    pub state: TaskState,
    /// The result of its health check.
    #[serde(default)]
    pub health: CheckState,
    /// The agent that it runs on.
    #[serde(default)]
    pub agent: Option<AgentId>,
    /// Its exit status.
    #[serde(default)]
    pub exit: Option<Exit>,
    /// Why it was asked to stop.
    #[serde(default)]
    pub stop_reason: Option<StopReason>,
    /// The user who stopped it, if any.
    #[serde(default)]
    pub stopped_by: Option<Principal>,
    /// When it terminated.
    #[serde(default)]
    pub ended_at: Option<WallTime>,
}
