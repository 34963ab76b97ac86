//! Volumes: disk on an agent that outlives the tasks of a slot.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::VolumeId;
use crate::object::ObjectKey;
use crate::quantity::Bytes;

/// The attribute of an agent that knows volumes; it says how tasks reach them there. An agent from
/// before there were any would leave them out without a word.
pub const KEEPS_VOLUMES: &str = "isolation.volumes";

/// Where a volume stands.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum VolumeState {
    /// It is made with the first task that has it, which has not run yet.
    #[default]
    Creating,
    /// It is on its agent.
    Ready,
    /// Its agent does not have it any more.
    Missing,
    /// Somebody has given it up; its agent deletes it.
    Going,
}

impl VolumeState {
    /// As scripts see it.
    pub fn word(self) -> &'static str {
        match self {
            Self::Creating => "creating",
            Self::Ready => "ready",
            Self::Missing => "missing",
            Self::Going => "going",
        }
    }
}

/// What is written on a volume: which it is, and whose.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeLabel {
    /// Which.
    pub id: VolumeId,
    /// The object whose slot has it.
    pub object: ObjectKey,
    /// Which slot.
    pub slot: u32,
    /// What its template calls it.
    pub name: String,
    /// The disk that is kept for it.
    pub size: Bytes,
}

impl VolumeLabel {
    /// Whether both are written on the same volume, which may have grown meanwhile.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        (self.id, self.slot) == (other.id, other.slot)
            && self.object == other.object
            && self.name == other.name
    }
}
