//! Implements the `clock` import, which returns the time and seed of the current request.

use kelson_scheduler_api::TurnRequest;

use crate::bindings;
use crate::sandbox::Sandbox;

/// The clock values of a call. All are 0 between calls and during `describe` and `validate`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Clock {
    now: u64,
    wall: u64,
    seed: u64,
    turn_no: u64,
}

impl Clock {
    /// The time of a request.
    pub(crate) fn from_request(request: &TurnRequest) -> Self {
        Self {
            now: request.now.0,
            wall: request.wall.0,
            seed: request.seed,
            turn_no: request.turn_no,
        }
    }
}

impl bindings::clock::Host for Sandbox {
    fn now(&mut self) -> wasmtime::Result<u64> {
        self.meter.charge(0)?;
        Ok(self.clock.now)
    }

    fn wall(&mut self) -> wasmtime::Result<u64> {
        self.meter.charge(0)?;
        Ok(self.clock.wall)
    }

    fn seed(&mut self) -> wasmtime::Result<u64> {
        self.meter.charge(0)?;
        Ok(self.clock.seed)
    }

    fn turn_no(&mut self) -> wasmtime::Result<u64> {
        self.meter.charge(0)?;
        Ok(self.clock.turn_no)
    }
}
