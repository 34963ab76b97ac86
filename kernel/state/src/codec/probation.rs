//! Encodings of framework upgrades and of skipped or isolated workloads.

use kelson_model::request::SkipWorkload;

use crate::command::{EndProbation, IsolateWorkload, UpgradeFramework};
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
form!(UpgradeFramework {
    install,
    replaces,
    dry_run,
    probation
});
form!(EndProbation {
    key,
    since,
    failure
});
form!(SkipWorkload { object, skips });
form!(IsolateWorkload {
    seat,
    workload,
    failure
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
