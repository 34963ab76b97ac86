//! Upgrades of frameworks, and workloads that are skipped or isolated.

use kelson_model::request::SkipWorkload;

use crate::command::{EndProbation, IsolateWorkload, UpgradeFramework};
use crate::record::{DryRun, Foretold, Isolation, Probation, WorkloadFailure};

form!(Probation {
    before,
    since,
    until,
    dry_run
});
form!(DryRun { index, time, seats });
form!(Foretold {
    namespace,
    ends,
    fails_anyway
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
