//! Blob and volume records.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::id::{AgentId, VolumeId};
use kelson_model::object::ObjectKey;
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::resources::Resources;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_model::volume::{VolumeLabel, VolumeRole, VolumeState};

/// Maximum number of stored blobs.
pub const MAX_BLOBS: usize = 100_000;

/// A blob, stored outside the state by a quorum of members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlobRecord {
    /// Its length in bytes.
    pub size: u64,
    /// When it was stored last.
    pub since: ClusterTime,
}

/// A persistent volume on one agent, which outlives the tasks of its slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// Its permanent ID.
    pub id: VolumeId,
    /// The owning object. A new object with the same key adopts it.
    pub object: ObjectKey,
    /// The owning slot.
    pub slot: u32,
    /// Its name in the template.
    pub name: String,
    /// Its agent, to which the slot's tasks are bound.
    pub agent: AgentId,
    /// The disk that it uses for as long as it exists.
    pub size: Bytes,
    /// Its lifecycle state.
    pub state: VolumeState,
    /// When it was created, for display.
    pub created: WallTime,
    /// When it was orphaned, for display; `None` while it has an owner.
    pub orphaned: Option<WallTime>,
    /// The object name in its label, if the object has been renamed.
    pub original_name: Option<String>,
    /// What its scheduler recorded about the slot, kept while the volume is an orphan.
    pub note: Option<Arc<[u8]>>,
    /// The host ports of the last task that used it, which the next one gets again.
    pub ports: BTreeMap<String, u16>,
    /// Whether it is the authoritative copy.
    pub role: VolumeRole,
    /// Why its first task must not start on it yet.
    pub hold: Option<String>,
    /// Whether it is a file system of its size. This never changes.
    pub is_enforced: bool,
}

impl Volume {
    /// A volume that its agent has yet to create.
    pub(crate) fn new(label: VolumeLabel, agent: AgentId, created: WallTime) -> Self {
        Self {
            id: label.id,
            object: label.object,
            slot: label.slot,
            name: label.name,
            agent,
            size: label.size,
            state: VolumeState::Creating,
            created,
            orphaned: None,
            original_name: None,
            note: None,
            ports: BTreeMap::new(),
            role: VolumeRole::Current,
            hold: None,
            is_enforced: label.is_enforced,
        }
    }

    /// Whether it is empty and may be restored before a task starts on it.
    pub fn is_held(&self) -> bool {
        self.hold.is_some() && self.state == VolumeState::Creating
    }

    /// Whether it is authoritative and not being deleted.
    pub fn is_current(&self) -> bool {
        self.role.is_current() && self.state != VolumeState::Going
    }

    /// Resources that consist only of disk.
    pub(crate) fn disk(size: Bytes) -> Resources {
        Resources::new(MilliCpus(0), Bytes(0), size)
    }

    /// The label stored with it on the agent.
    pub fn label(&self) -> VolumeLabel {
        let name = self.original_name.as_ref().unwrap_or(&self.object.name);
        VolumeLabel {
            id: self.id,
            object: ObjectKey::new(&self.object.kind, self.object.namespace.clone(), name),
            slot: self.slot,
            name: self.name.clone(),
            size: self.size,
            is_enforced: self.is_enforced,
        }
    }

    /// The resources charged to its agent and namespace.
    pub fn resources(&self) -> Resources {
        Self::disk(self.size)
    }

    /// Ranks a slot's volumes of one name. The highest is used: an owned one, else the newest.
    pub(crate) fn rank(&self) -> (bool, VolumeId) {
        (self.orphaned.is_none(), self.id)
    }
}
