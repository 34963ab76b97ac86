//! Encodings of moves and restores.

use kelson_model::backup_spec::BackupHook;
use kelson_model::volume_transfer::{
    BackupOrigin, MoveVolume, RestoreCommands, RestoreVolumes, RestoredObject, RestoredVolume,
    TransferPhase,
};

use crate::record::{Transfer, TransferPart, TransferSource};

numbers!(TransferPhase, "phase of a transfer" {
    0 = Copying, 1 = Switching, 2 = Complete, 3 = Failed, 4 = Loading, 5 = Reverting,
});
variants!(TransferSource, "source of a transfer" {
    0 = Volume(id), 1 = Backup(store, id), 2 = Replaced(id),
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
