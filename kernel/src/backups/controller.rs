//! The leader's loop over backups.
//!
//! *Flow*: each pass starts the jobs that are due and commits the statuses that differ. A request
//! or a finished job causes a pass at once. *Caveats*: jobs end with the term. Requests and due
//! times are in the log, so the next leader repeats them.

use std::collections::HashMap;
use std::time::Duration;

use kelson_model::feature::Feature;
use kelson_restic::Progress;
use kelson_state::Reply;
use kelson_state::command::Command;
use tokio::sync::watch;
use tokio::task::{AbortHandle, Id, JoinSet};
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::planner::BackupPlanner;
use super::test_planner::TestJob;
use super::{jobs, test_jobs};
use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};
use crate::handle::throttled_watch::ThrottledWatch;

const INTERVAL: Duration = Duration::from_secs(1);
/// Each report of progress is a log entry.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) async fn run_backups(leader: LeaderTerm) -> LeaderLoopResult {
    let mut states = ThrottledWatch::new(leader.watch());
    let mut planner = BackupPlanner::new(&states.latest());
    let (mut tasks, mut running, mut reported) = (JoinSet::new(), HashMap::new(), Instant::now());
    let (mut tests, mut testing) = (JoinSet::new(), HashMap::<Id, (TestJob, AbortHandle)>::new());
    while !states.has_stopped() {
        let state = states.latest();
        if state.has(Feature::Backups) {
            let has_repository = state.backup_repositories().next().is_some();
            let key = has_repository.then(|| leader.secret_keys().pop()).flatten();
            for job in planner.plan(
                &state,
                leader.wall(),
                key.as_ref().map_or("none", |it| &it.key),
            ) {
                let (sender, progress) = watch::channel(Progress::default());
                let (kernel, own) = (leader.kernel().clone(), job.clone());
                let task = tasks.spawn(async move { jobs::run(&kernel, &own, &sender).await });
                running.insert(task.id(), (job, progress, task));
            }
            testing.retain(|_, (job, task)| {
                let Some(why) = planner.preempts_test(&state, job) else {
                    return true;
                };
                task.abort();
                planner.finish_test(job, Err(why), leader.wall());
                false
            });
            for job in planner.plan_tests(&state, leader.wall()) {
                let (kernel, own) = (leader.kernel().clone(), job.clone());
                let task = tests.spawn(async move { test_jobs::run(&kernel, &own).await });
                testing.insert(task.id(), (job, task));
            }
        }
        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            for (job, progress, task) in running.values() {
                if !planner.set_progress(job, *progress.borrow()) {
                    task.abort();
                }
            }
        }
        let (changes, seen) = (planner.changes(&state), state.backups.clone());
        drop(state);
        for change in changes {
            match leader.propose(Command::RecordBackups(change)).await {
                Ok(Reply::Refused(refusal)) => {
                    warn!(refusal.message, "the status of backups was refused")
                }
                Ok(_) => {}
                Err(error) if error.has_stopped() => return Ok(()),
                Err(error) => warn!(%error, "cannot record the status of backups; will retry"),
            }
        }
        let changed = async {
            while states.latest().backups.ptr_eq(&seen) && states.changed().await.is_ok() {}
        };
        let (id, result) = tokio::select! {
            biased;
            Some(ended) = tasks.join_next_with_id() => {
                ended.unwrap_or_else(|error| (error.id(), Err(error.to_string())))
            }
            Some(ended) = tests.join_next_with_id() => {
                let (id, outcome) = ended.unwrap_or_else(|it| (it.id(), Err(it.to_string())));
                if let Some((job, _)) = testing.remove(&id) {
                    if let Err(error) = &outcome {
                        warn!(object = %job.object, error, "a restore test was interrupted");
                    }
                    planner.finish_test(&job, outcome, leader.wall());
                }
                continue;
            }
            _ = timeout(INTERVAL, changed) => continue,
        };
        if let Some((job, ..)) = running.remove(&id) {
            if let Err(error) = &result {
                warn!(repository = %job.repository, error, "a backup job failed");
            }
            planner.finish_unit(&job, result, leader.wall());
        }
    }
    Ok(())
}
