//! Blob and volume records.

use std::sync::Arc;

use kelson_model::id::{AgentId, VolumeId};
use kelson_model::object::ObjectKey;
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::resources::Resources;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_model::volume::{VolumeLabel, VolumeState};

/// How many blobs the members hold, at most.
pub const MOST_BLOBS: usize = 100_000;

/// A content beside the state that a quorum of the members holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlobRecord {
    /// Its length in bytes.
    pub size: u64,
    /// When it was stored last.
    pub since: ClusterTime,
}

/// Disk on one agent that outlives the tasks of a slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    /// Names it for ever.
    pub id: VolumeId,
    /// The object whose slot has it; one that is made under the same key takes it over.
    pub object: ObjectKey,
    /// Which slot.
    pub slot: u32,
    /// What its template calls it.
    pub name: String,
    /// Where it is: tasks of the slot go there and nowhere else.
    pub agent: AgentId,
    /// The disk that it takes from its agent for as long as it is there.
    pub size: Bytes,
    /// Where it stands.
    pub state: VolumeState,
    /// When it was made, for people.
    pub made: WallTime,
    /// Since when no object has it, for people; absent: one has.
    pub orphaned: Option<WallTime>,
    /// The name that is written on it, where its object was renamed since.
    pub made_for: Option<String>,
    /// What its scheduler recorded about the slot, kept while the volume is an orphan.
    pub note: Option<Arc<[u8]>>,
}

impl Volume {
    /// So much disk, and nothing else.
    pub(crate) fn disk(size: Bytes) -> Resources {
        Resources::new(MilliCpus(0), Bytes(0), size)
    }

    /// What is written on it.
    pub fn label(&self) -> VolumeLabel {
        let name = self.made_for.as_ref().unwrap_or(&self.object.name);
        VolumeLabel {
            id: self.id,
            object: ObjectKey::new(&self.object.kind, self.object.namespace.clone(), name),
            slot: self.slot,
            name: self.name.clone(),
            size: self.size,
        }
    }

    /// What it takes from its agent, and from its namespace.
    pub fn takes(&self) -> Resources {
        Self::disk(self.size)
    }

    /// Of several that one slot has under one name, the highest counts: one in use, else the
    /// youngest.
    pub(crate) fn rank(&self) -> (bool, VolumeId) {
        (self.orphaned.is_none(), self.id)
    }
}
