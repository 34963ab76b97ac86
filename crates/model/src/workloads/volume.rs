//! States and labels of persistent volumes, which belong to a slot or to a Volume object.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::VolumeId;
use crate::object::ObjectKey;
use crate::quantity::Bytes;

/// The kind of a volume that the workloads of a namespace share. Its data is the volume of slot 0
/// with the object's name.
pub const VOLUME: &str = "Volume";

/// The attribute of agents that support volumes; its value describes how tasks access them. Older
/// agents would silently ignore volumes.
pub const VOLUMES_ATTRIBUTE: &str = "isolation.volumes";

/// The smallest size that can be enforced, which is that of the smallest XFS.
pub const MIN_ENFORCED_SIZE: Bytes = Bytes(300 << 20);

/// Whether a volume is the authoritative copy of its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum VolumeRole {
    /// Tasks can mount it.
    #[default]
    Current,
    /// A move or restore is filling it.
    Standby,
    /// A move or restore has put another volume in its place. No object adopts it.
    Replaced,
}

impl VolumeRole {
    /// Whether it is [`Self::Current`].
    pub fn is_current(&self) -> bool {
        *self == Self::Current
    }
}

/// A volume's lifecycle state.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum VolumeState {
    /// It will be created with its first task, which has not run yet.
    #[default]
    Creating,
    /// It exists on its agent.
    Ready,
    /// Its agent no longer has it.
    Missing,
    /// It was released, and its agent is deleting it.
    Going,
}

impl VolumeState {
    /// The machine-readable name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Creating => "creating",
            Self::Ready => "ready",
            Self::Missing => "missing",
            Self::Going => "going",
        }
    }
}

/// The metadata stored with a volume: its identity and owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeLabel {
    /// The volume's id.
    pub id: VolumeId,
    /// The owning object.
    pub object: ObjectKey,
    /// The owning slot.
    pub slot: u32,
    /// Its name in the template.
    pub name: String,
    /// The reserved disk space.
    pub size: Bytes,
    /// Whether it is a file system of that size.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_enforced: bool,
}

impl VolumeLabel {
    /// Whether both labels identify the same volume, which may have been resized.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        (self.id, self.slot) == (other.id, other.slot)
            && self.object == other.object
            && self.name == other.name
    }
}
