//! The scheduler of `kind: Job` and `kind: CronJob`: tasks that are to end, once or again and
//! again.
//!
//! It decides when a *run* begins, which of its indexes get a task, when one is tried again and
//! when the run has succeeded or failed. What has happened stands in a *ledger* in the seat's
//! state: an ended task is counted there and forgotten in one group, so that it counts once,
//! whoever leads. It never decides where a task may go, and has no clock but the kernel's.
//!
//! Read next: `job.rs` and `cron_job.rs` (when a run begins), `run.rs` (how it goes), `ledger.rs`
//! (what is kept), `docs/guides/jobs.md`.

mod after;
mod capacity;
mod cron_job;
mod history;
mod job;
mod ledger;
mod outputs;
mod policy;
mod ranges;
mod run;
mod schedule;
mod secrets;
mod status;
mod verbs;

use kelson_sdk::Framework;

kelson_sdk::export_framework!(
    Batch = Framework::new("batch", env!("CARGO_PKG_VERSION"))
        .kind::<job::Job>()
        .kind::<cron_job::CronJob>()
);
