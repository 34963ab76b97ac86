//! Encodings of moves and restores.

use kelson_model::backup_spec::BackupHook;
use kelson_model::volume_transfer::{
    BackupOrigin, ChangeVolumes, MoveVolume, RestoreCommands, RestoreVolumes, RestoredObject,
    RestoredVolume, TransferPhase,
};

use super::error::CodecError;
use super::reader::Reader;
use super::schema::Form;
use super::writer::Writer;
use crate::command::AdvanceVolumes;
use crate::record::{Transfer, TransferPart, TransferSource};

numbers!(TransferPhase, "phase of a transfer" {
    0 = Copying, 1 = Switching, 2 = Complete, 3 = Failed, 4 = Loading, 5 = Reverting,
});
variants!(TransferSource, "source of a transfer" {
    0 = Volume(id), 1 = Backup(store, id), 2 = Replaced(id),
});
variants!(ChangeVolumes, "change of volumes" {
    0 = Move(request), 1 = Restore(request), 2 = Cancel(volume), 3 = StartEmpty(object),
    4 = Revert(volume),
});
variants!(AdvanceVolumes, "step of a transfer" {
    0 = Report(id, progress, message), 1 = Stop(id), 2 = Switch(id), 3 = Fail(id, message),
    4 = Hold(volume, reason), 5 = Loaded(id),
});
form!(Transfer {
    id, object, slots, emptied, parts, needs, phase, progress, message as Unhashed, started,
    stopped, ended, emptied_dependencies since 5, replaced since 5, primaries since 5,
});
form!(TransferPart { source, volume, agent, commands since 5 });
form!(RestoreCommands {
    load,
    masks,
    workload,
    timeout
});
form!(BackupHook { command, args });
form!(MoveVolume { volume, to });
form!(RestoreVolumes { object, from, to, volumes, emptied, only_missing, dependencies since 5 });
form!(RestoredObject {
    object,
    volumes,
    emptied
});
form!(BackupOrigin {
    object,
    volume,
    dump,
    mask
});
form!(RestoredVolume { slot, name as Name, store as Name, backup, origin since 5 });
