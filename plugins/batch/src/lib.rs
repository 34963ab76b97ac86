//! The scheduler of `kind: Job` and `kind: CronJob`, whose tasks run to completion.
//!
//! It decides when a *run* starts, which of its indexes get a task, when to retry, and whether the
//! run has succeeded. Progress is stored in a *ledger* in the seat's state. An exited task is
//! counted there and forgotten in one operation group, so it counts once across leader changes. The
//! kernel decides where a task may run and provides the only clock.
//!
//! Read next: `job.rs` and `cron_job.rs` (when a run starts), `run.rs` (how it proceeds),
//! `ledger.rs` (the stored state) and `docs/guides/jobs.md`.

mod commands;
mod cron_job;
mod dependencies;
mod history;
mod job;
mod ledger;
mod outputs;
mod policy;
mod ranges;
mod run;
mod schedule;
mod status;
mod successor_fit;
mod template_identity;

use kelson_sdk::Framework;

kelson_sdk::export_framework!(
    Batch = Framework::new("batch", env!("CARGO_PKG_VERSION"))
        .kind::<job::Job>()
        .kind::<cron_job::CronJob>()
);
