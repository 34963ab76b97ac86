//! Encodings of moves and restores.

use kelson_model::volume_transfer::{
    ChangeVolumes, MoveVolume, RestoreVolumes, RestoredVolume, TransferPhase,
};

use super::error::CodecError;
use super::reader::Reader;
use super::schema::Form;
use super::writer::Writer;
use crate::command::AdvanceVolumes;
use crate::record::{Transfer, TransferPart, TransferSource};

/// Declares the encoding of an enum with tuple variants: a tag, and then the fields.
macro_rules! variants {
    ($type:ident, $what:literal { $($tag:literal = $variant:ident($($field:ident),*)),* $(,)? }) => {
        impl Form for $type {
            fn put(&self, to: &mut Writer) {
                match self {
                    $(Self::$variant($($field),*) => {
                        to.number($tag);
                        $($field.put(to);)*
                    })*
                }
            }
            fn take(from: &mut Reader<'_>) -> Result<Self, CodecError> {
                match from.number()? {
                    $($tag => {
                        $(let $field = Form::take(from)?;)*
                        Ok(Self::$variant($($field),*))
                    })*
                    number => Err(CodecError::Unknown { what: $what, number }),
                }
            }
        }
    };
}

numbers!(TransferPhase, "phase of a transfer" {
    0 = Copying, 1 = Switching, 2 = Complete, 3 = Failed,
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
    4 = Hold(volume, reason),
});
form!(Transfer {
    id, object, slots, emptied, parts, needs, phase, progress, message as Unhashed, started,
    stopped, ended,
});
form!(TransferPart {
    source,
    volume,
    agent
});
form!(MoveVolume { volume, to });
form!(RestoreVolumes {
    object,
    from,
    to,
    volumes,
    emptied,
    only_missing
});
form!(RestoredVolume { slot, name as Name, store as Name, backup });
