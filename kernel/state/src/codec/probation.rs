//! Encodings of probations and isolated workloads.

use crate::record::{DryRun, Isolation, Probation, SeatPrediction, WorkloadFailure};

form!(Probation {
    before,
    since,
    until,
    dry_run
});
form!(DryRun { index, time, seats });
form!(SeatPrediction {
    namespace,
    stops,
    previous_fails
});
form!(WorkloadFailure {
    generation,
    component,
    error,
    is_retried
});
form!(Isolation {
    failure,
    status,
    messages
});
