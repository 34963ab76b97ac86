//! Upgrades of frameworks, and workloads that are skipped.

use kelson_model::request::SkipWorkload;

use crate::command::{EndProbation, UpgradeFramework};
use crate::record::{DryRun, Foretold, Probation};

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
