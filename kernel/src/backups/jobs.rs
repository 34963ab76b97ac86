//! Carries out a job of the planner.

use std::time::Duration;

use kelson_model::backup_spec::BackupSpec;
use kelson_model::backup_status::{BackupMethod, CompletedBackup};
use kelson_model::cluster::CLUSTER;
use kelson_model::id::AgentId;
use kelson_model::quantity::{Bytes, Millis};
use kelson_model::task::TaskState;
use kelson_restic::{Job, Operation, Progress, Report, Series, Summary, VolumeBackup};
use kelson_state::{BackupTarget, State, TaskRef};
use tokio::sync::watch;
use tokio::time::timeout;

use super::control_plane;
use super::planner::{BackupJob, BackupWork};
use crate::handle::kernel::Kernel;

pub(super) async fn run(
    kernel: &Kernel,
    job: &BackupJob,
    progress: &watch::Sender<Progress>,
) -> Result<Option<CompletedBackup>, String> {
    let (series, target) = match &job.work {
        BackupWork::Backup { series, target, .. } => (series, target),
        BackupWork::LookUp(series) => {
            let mut list = kernel
                .operate_on(&job.repository, Operation::List, None)
                .await?;
            let last = series.last_backup(&kernel.state(), &job.repository, &list.items);
            // An unreadable snapshot may be the newest.
            return list.errors.pop().map_or(Ok(last), Err);
        }
        BackupWork::Maintain(operation) => {
            return kernel
                .operate_on(&job.repository, operation.clone(), None)
                .await
                .map(|_| None);
        }
    };
    let (time, limit) = (
        kernel.wall(),
        target.spec.timeout.unwrap_or(BackupSpec::DEFAULT_TIMEOUT),
    );
    let saved = timeout(
        Duration::from_millis(limit.0),
        back_up(kernel, series, target, progress),
    )
    .await;
    let (summary, method) =
        saved.map_err(|_| format!("it did not finish within {limit} (backup.timeout)"))??;
    Ok(Some(CompletedBackup {
        id: summary.id.chars().take(8).collect(),
        time,
        duration: Millis(kernel.wall().0.saturating_sub(time.0)),
        method,
        size: Bytes(summary.size),
        added: Bytes(summary.added),
    }))
}

async fn back_up(
    kernel: &Kernel,
    series: &Series,
    target: &BackupTarget,
    progress: &watch::Sender<Progress>,
) -> Result<(Summary, BackupMethod), String> {
    if series.object.kind == CLUSTER {
        let access = kernel.control_plane_access(&series.object).await?;
        let saved = control_plane::back_up(kernel, &access, series, progress).await;
        return Ok((
            saved.map_err(|it| kernel.on_member(access.explain_denial(it)))?,
            BackupMethod::Snapshot,
        ));
    }
    let access = kernel
        .backup_access(&series.object.namespace, &target.spec.store)
        .await?;
    let (agent, order) = choose_source(&kernel.state(), series, target)?;
    let (method, mut saved) = (order.method(), None);
    let receive = |report| match report {
        Report::Progress(now) => progress.send_modify(|it| *it = now),
        Report::Saved(summary) => saved = Some(summary),
        Report::Backups(_)
        | Report::Unreadable(_)
        | Report::Done
        | Report::SavedUnit(_)
        | Report::Failed(_) => {}
    };
    let done = kernel
        .run_job(agent, &Job::Backup(access, Box::new(order)), receive)
        .await;
    done.map_err(|it| kernel.on_agent(agent, &it))?;
    Ok((saved.ok_or("the agent reported no backup")?, method))
}

/// Chooses the volume of a series, and the task that runs its commands.
pub(super) fn choose_source(
    state: &State,
    series: &Series,
    target: &BackupTarget,
) -> Result<(AgentId, VolumeBackup), String> {
    let spec = &target.spec;
    let is_running =
        |task: &TaskRef<'_>| task.state() == TaskState::Running && task.stop().is_none();
    let volume = match &spec.role {
        None => target.volumes.first().ok_or("it has no volume")?,
        Some(role) => {
            let has_role = |task: TaskRef<'_>| {
                is_running(&task) && task.is_ready() && state.has_role(task, role)
            };
            let found = target
                .volumes
                .iter()
                .find(|it| state.users_of(it).any(has_role));
            found.ok_or_else(|| format!("no ready member has the role {role}"))?
        }
    };
    let name_of = |task: &TaskRef<'_>| format!("{}/{}", task.object().kind, task.object().name);
    let is_named =
        |task: &TaskRef<'_>| spec.workload.as_ref().is_none_or(|it| *it == name_of(task));
    let users = Vec::from_iter(state.users_of(volume).filter(|_| spec.needs_task()));
    let candidates = Vec::from_iter(users.iter().copied().filter(is_named).filter(is_running));
    let task = candidates.iter().max_by_key(|it| it.is_ready());
    match task {
        None if !users.is_empty() => {
            let of = spec
                .workload
                .as_ref()
                .map(|it| format!(" of {it}"))
                .unwrap_or_default();
            return Err(format!(
                "no task{of} is running to execute the backup's commands"
            ));
        }
        Some(task) if candidates.iter().any(|it| it.workload() != task.workload()) => {
            let example = name_of(task);
            return Err(format!(
                "several workloads mount it; choose one with `backup.workload: {example}`"
            ));
        }
        _ => {}
    }
    let order = VolumeBackup {
        volume: volume.id,
        task: task.map(|it| it.id()),
        spec: spec.clone(),
        series: Series {
            slot: volume.slot,
            ..series.clone()
        },
    };
    Ok((volume.agent, order))
}
