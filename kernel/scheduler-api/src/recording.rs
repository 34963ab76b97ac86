//! The interface through which a host records turns without knowing their encoding.

use std::sync::Arc;

use crate::errors::TurnError;
use crate::outcome::TurnOutcome;
use crate::request::{Pairs, TurnRequest};

/// An encoding of recordings. The kernel supplies `kelson_state::codec::recording::FORMAT`.
#[derive(Debug, Clone, Copy)]
pub struct RecordingFormat {
    /// Starts recording one turn.
    pub begin: fn(&TurnRequest) -> Box<dyn TurnRecorder>,
    /// Joins encoded turns, oldest first, into a recording.
    pub join: fn(Vec<Arc<[u8]>>) -> Vec<u8>,
}

/// Records one turn.
pub trait TurnRecorder {
    /// The request to pass to the scheduler. Its view records every read.
    fn request(&self) -> &TurnRequest;

    /// Encodes the turn. `before` holds the seat's pairs in the preceding recorded turn, if any.
    fn finish(
        self: Box<Self>,
        before: Option<&Pairs>,
        is_restored: bool,
        result: &Result<TurnOutcome, TurnError>,
    ) -> Arc<[u8]>;
}
