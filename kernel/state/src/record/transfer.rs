//! The record of a move or restore.

use kelson_model::id::{AgentId, Index, VolumeId};
use kelson_model::object::ObjectKey;
use kelson_model::quantity::Bytes;
use kelson_model::resources::Resources;
use kelson_model::time::WallTime;
use kelson_model::volume_transfer::{RestoreCommands, TransferPhase};

/// The owner of volumes: an object and one of its slots.
pub type SlotKey = (ObjectKey, u32);

/// A move or restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transfer {
    /// The entry that started it.
    pub id: Index,
    /// The object that it was requested for.
    pub object: ObjectKey,
    /// The slots whose tasks it stops. No other active transfer has any of them.
    pub slots: Vec<SlotKey>,
    /// The slots of `object` that keep none of their volumes.
    pub emptied: Vec<u32>,
    /// The volumes that it fills.
    pub parts: Vec<TransferPart>,
    /// What the tasks will need on their new agents.
    pub needs: Vec<(AgentId, Resources)>,
    /// Its phase.
    pub phase: TransferPhase,
    /// The bytes copied, and their total.
    pub progress: (Bytes, Bytes),
    /// Why it waits or has failed.
    pub message: String,
    /// When it started, for display.
    pub started: WallTime,
    /// When it stopped the tasks, for display.
    pub stopped: Option<WallTime>,
    /// When it ended, for display.
    pub ended: Option<WallTime>,
    /// The slots of the dependencies of `object` that keep none of their volumes.
    pub emptied_dependencies: Vec<SlotKey>,
    /// The volumes that return if its commands fail.
    pub replaced: Vec<VolumeId>,
    /// The slots that are primaries again in that case.
    pub primaries: Vec<SlotKey>,
}

/// One volume that a transfer fills.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransferPart {
    /// Where the data comes from.
    pub source: TransferSource,
    /// The new volume.
    pub volume: VolumeId,
    /// Its agent.
    pub agent: AgentId,
    /// What runs in its task before that gets traffic.
    pub commands: Option<RestoreCommands>,
}

impl TransferPart {
    /// Whether its volume starts empty, and a command loads the data.
    pub fn is_loaded(&self) -> bool {
        self.commands.as_ref().is_some_and(|it| it.load.is_some())
    }
}

/// The source of a new volume's data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransferSource {
    /// The volume that moves.
    Volume(VolumeId),
    /// A BackupStore, and the ID of a backup in it.
    Backup(ObjectKey, String),
    /// The volume itself, which a restore has replaced. Nothing is copied.
    Replaced(VolumeId),
}

impl Transfer {
    /// The volumes that move; none in a restore.
    pub fn moved(&self) -> impl Iterator<Item = VolumeId> {
        self.parts.iter().filter_map(|it| match it.source {
            TransferSource::Volume(id) => Some(id),
            TransferSource::Backup(..) | TransferSource::Replaced(_) => None,
        })
    }

    /// The volumes that it has created, which do not outlast its failure.
    pub(crate) fn created(&self) -> impl Iterator<Item = VolumeId> {
        let parts = self.parts.iter();
        parts
            .filter(|it| !matches!(it.source, TransferSource::Replaced(_)))
            .map(|it| it.volume)
    }

    /// Whether it is a move, and not a restore.
    pub fn is_move(&self) -> bool {
        self.moved().next().is_some()
    }

    /// `move` or `restore`.
    pub fn operation(&self) -> &'static str {
        if self.is_move() { "move" } else { "restore" }
    }

    pub(crate) fn has_commands(&self) -> bool {
        self.parts.iter().any(|it| it.commands.is_some())
    }

    /// Whether a slot keeps none of its volumes.
    pub(crate) fn empties(&self, object: &ObjectKey, slot: u32) -> bool {
        let mut others = self.emptied_dependencies.iter();
        *object == self.object && self.emptied.contains(&slot)
            || others.any(|it| it.1 == slot && it.0 == *object)
    }

    pub(crate) fn has_slot(&self, object: &ObjectKey, slot: u32) -> bool {
        self.slots.iter().any(|it| it.1 == slot && it.0 == *object)
    }
}
