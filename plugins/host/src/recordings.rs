//! Records the turns of selected seats in memory, in a ring of two segments that each start with a
//! restore.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_scheduler_api::{Pairs, RecordingFormat, SeatId, TurnError, TurnOutcome, TurnRecorder};
use parking_lot::{Mutex, MutexGuard};

/// Maximum number of seats recorded at a time.
const MAX_SEATS: usize = 4;
/// Maximum number of turns per segment.
const MAX_SEGMENT_TURNS: usize = 500;
/// Maximum size of a segment, excluding its first turn, which holds all rows and state.
const MAX_SEGMENT_BYTES: usize = 8 << 20;
/// Maximum size of one turn. A larger one stops the recording.
const MAX_TURN_BYTES: usize = 64 << 20;

/// The recordings of a host.
#[derive(Default)]
pub(crate) struct Recordings(Mutex<BTreeMap<SeatId, SeatRecording>>);

struct SeatRecording {
    format: RecordingFormat,
    older: Vec<Arc<[u8]>>,
    newer: Vec<Arc<[u8]>>,
    /// The size of `newer` without its first turn.
    bytes: usize,
    /// The seat's state in the last turn of `newer`. `None` if the next turn starts a segment.
    pairs: Option<Pairs>,
}

impl Recordings {
    fn all(&self) -> MutexGuard<'_, BTreeMap<SeatId, SeatRecording>> {
        self.0.lock()
    }

    /// Starts recording a seat, or stops with `None`. Returns false if too many seats are being
    /// recorded.
    pub(crate) fn set_format(&self, seat: &SeatId, format: Option<RecordingFormat>) -> bool {
        let mut all = self.all();
        let Some(format) = format else {
            all.remove(seat);
            return true;
        };
        if all.len() < MAX_SEATS {
            all.entry(seat.clone()).or_insert(SeatRecording {
                format,
                older: Vec::new(),
                newer: Vec::new(),
                bytes: 0,
                pairs: None,
            });
        }
        all.contains_key(seat)
    }

    /// For a recorded seat: its format, and whether its next turn needs a new instance.
    pub(crate) fn status(&self, seat: &SeatId) -> Option<(RecordingFormat, bool)> {
        self.all()
            .get(seat)
            .map(|recording| (recording.format, recording.pairs.is_none()))
    }

    pub(crate) fn add(
        &self,
        recorder: Box<dyn TurnRecorder>,
        is_restored: bool,
        result: &Result<TurnOutcome, TurnError>,
    ) {
        let (seat, pairs) = (
            recorder.request().seat.clone(),
            recorder.request().pairs.clone(),
        );
        let before = self
            .all()
            .get(&seat)
            .and_then(|recording| recording.pairs.clone());
        if before.is_none() && !is_restored {
            return;
        }
        // Encode the turn outside the lock, which every turn of the host takes.
        let turn = recorder.finish(before.as_ref(), is_restored, result);
        let mut all = self.all();
        if turn.len() > MAX_TURN_BYTES {
            tracing::warn!(%seat, bytes = turn.len(), "a turn is too large to record; recording stopped");
            all.remove(&seat);
        }
        let recording = all.get_mut(&seat);
        let Some(recording) =
            recording.filter(|recording| recording.pairs.is_some() == before.is_some())
        else {
            return;
        };
        match before {
            Some(_) => recording.bytes += turn.len(),
            None => (recording.older, recording.bytes) = (std::mem::take(&mut recording.newer), 0),
        }
        recording.newer.push(turn);
        recording.pairs = (recording.newer.len() < MAX_SEGMENT_TURNS
            && recording.bytes < MAX_SEGMENT_BYTES)
            .then_some(pairs);
    }

    pub(crate) fn export(&self, seat: &SeatId) -> Option<Vec<u8>> {
        let both = |recording: &SeatRecording| {
            (
                recording.format,
                [recording.older.as_slice(), &recording.newer].concat(),
            )
        };
        let (format, turns) = self.all().get(seat).map(both)?;
        Some((format.join)(turns))
    }
}
