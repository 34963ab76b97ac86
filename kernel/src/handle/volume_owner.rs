//! Protects the volumes of a workload that was deleted and then restored.
//!
//! The replicated state keeps the orphan mark on a volume that is still in use or that no template
//! names, and on every unmounted one before cluster version 3. The API treats them all as owned.

use kelson_model::code::Code;
use kelson_model::request::Refusal;
use kelson_model::time::WallTime;
use kelson_state::State;
use kelson_state::command::Command;
use kelson_state::record::Volume;

/// When a volume lost its workload; `None` if it has one.
pub(crate) fn orphaned_at(state: &State, volume: &Volume) -> Option<WallTime> {
    let owner = state.objects.get(&volume.object);
    let is_restored = owner.is_some_and(|it| !it.is_removed) && volume.is_current();
    volume.orphaned.filter(|_| !is_restored)
}

/// Refuses the unconfirmed deletion of a restored workload's volume.
pub(crate) fn refusal(state: &State, command: &Command) -> Option<Refusal> {
    let Command::DeleteVolume(delete) = command else {
        return None;
    };
    let id = delete.volume;
    let volume = state.volumes.get(&id).filter(|_| !delete.owned)?;
    (orphaned_at(state, volume) != volume.orphaned).then(|| Refusal {
        code: Code::VolumeOwned.into(),
        message: format!(
            "{id} ({}) belongs to slot {} of {}",
            volume.name, volume.slot, volume.object
        ),
        hint: format!("`kelson volumes delete {id} --yes` deletes it and its data"),
    })
}
