//! Carries out a job of the planner.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kelson_model::backup_spec::BackupSpec;
use kelson_model::backup_status::{BackupMethod, CompletedBackup};
use kelson_model::cluster::CLUSTER;
use kelson_model::id::AgentId;
use kelson_model::object::ObjectKey;
use kelson_model::quantity::{Bytes, Millis};
use kelson_model::task::TaskState;
use kelson_restic::{Job, Operation, Progress, Report, Series, Summary, VolumeBackup};
use kelson_state::{BackupTarget, State, TaskRef};
use tokio::sync::watch;
use tokio::time::timeout;

use super::control_plane;
use super::planner::{BackupJob, BackupWork};
use crate::handle::kernel::Kernel;

/// Returns the backups that a job has found, or that it and its companions have taken.
pub(super) async fn run(
    kernel: &Kernel,
    job: &BackupJob,
    progress: &watch::Sender<Progress>,
) -> Result<Vec<CompletedBackup>, String> {
    let (series, target) = match &job.work {
        BackupWork::Backup { series, target, .. } => (series, target),
        BackupWork::LookUp(series) => {
            let mut list = kernel
                .operate_on(&job.repository, Operation::List, None)
                .await?;
            let last = series.last_backup(&kernel.state(), &job.repository, &list.items);
            // A snapshot that cannot be fetched now may be the newest. A damaged one is no backup.
            list.errors
                .retain(|it| !kelson_restic::Error::tells_of_damage(it));
            return list.errors.pop().map_or(Ok(Vec::from_iter(last)), Err);
        }
        BackupWork::Maintain(operation) => {
            return kernel
                .operate_on(&job.repository, operation.clone(), None)
                .await
                .map(|_| Vec::new());
        }
    };
    let mut parts = vec![(series, &**target)];
    for companion in &job.companions {
        if let BackupWork::Backup { series, target, .. } = &companion.work {
            parts.push((series, target));
        }
    }
    let limits = parts
        .iter()
        .map(|it| it.1.spec.timeout.unwrap_or(BackupSpec::DEFAULT_TIMEOUT));
    let (time, limit) = (
        kernel.wall(),
        Millis(limits.map(|it| it.0).fold(0, u64::saturating_add)),
    );
    let saved = async {
        match series.object.kind == CLUSTER {
            true => back_up_control_plane(kernel, series, progress).await,
            false => back_up(kernel, &job.repository, &parts, progress).await,
        }
    };
    let saved = timeout(Duration::from_millis(limit.0), saved).await;
    let saved =
        saved.map_err(|_| format!("it did not finish within {limit} (backup.timeout)"))??;
    let completed = |(summary, method): (Summary, BackupMethod)| CompletedBackup {
        id: summary.id.chars().take(8).collect(),
        time,
        duration: Millis(kernel.wall().0.saturating_sub(time.0)),
        method,
        size: Bytes(summary.size),
        added: Bytes(summary.added),
    };
    Ok(saved.into_iter().map(completed).collect())
}

async fn back_up_control_plane(
    kernel: &Kernel,
    series: &Series,
    progress: &watch::Sender<Progress>,
) -> Result<Vec<(Summary, BackupMethod)>, String> {
    let access = kernel.control_plane_access(&series.object).await?;
    let saved = control_plane::back_up(kernel, &access, series, progress).await;
    let summary = saved.map_err(|it| kernel.on_member(access.explain_denial(it)))?;
    kernel
        .remember_repository(&series.object, &access, &summary)
        .await;
    Ok(vec![(summary, BackupMethod::Snapshot)])
}

/// Backs up the volumes of one slot, and returns their snapshots in the same order.
async fn back_up(
    kernel: &Kernel,
    store: &ObjectKey,
    parts: &[(&Series, &BackupTarget)],
    progress: &watch::Sender<Progress>,
) -> Result<Vec<(Summary, BackupMethod)>, String> {
    let access = kernel.backup_access(&store.namespace, &store.name).await?;
    let (agent, orders) = choose_sources(&kernel.state(), parts)?;
    // The agent locks the volumes in the order of the job.
    let mut sorted = orders.clone();
    sorted.sort_by_key(|it| it.volume);
    let volumes = Vec::from_iter(sorted.iter().map(|it| it.volume));
    let job = match <[VolumeBackup; 1]>::try_from(sorted) {
        Ok([order]) => Job::Backup(access.clone(), Box::new(order)),
        Err(sorted) => Job::Unit(access.clone(), sorted),
    };
    let mut saved = Vec::new();
    let receive = |report| match report {
        Report::Progress(now) => progress.send_modify(|it| *it = now),
        Report::Saved(summary) => saved = vec![summary],
        Report::SavedUnit(summaries) => saved = summaries,
        Report::Backups(_) | Report::Unreadable(_) | Report::Done | Report::Failed(_) => {}
    };
    let done = kernel.run_job(agent, &job, receive).await;
    done.map_err(|it| kernel.on_agent(agent, &it))?;
    if let Some(summary) = saved.first() {
        kernel.remember_repository(store, &access, summary).await;
    }
    let mut saved = BTreeMap::from_iter(volumes.into_iter().zip(saved));
    let results = orders
        .iter()
        .map(|it| Some((saved.remove(&it.volume)?, it.method())));
    let results: Option<_> = results.collect();
    results.ok_or_else(|| "the agent reported no backup".to_owned())
}

fn choose_sources(
    state: &State,
    parts: &[(&Series, &BackupTarget)],
) -> Result<(AgentId, Vec<VolumeBackup>), String> {
    let (mut places, mut orders) = (BTreeSet::new(), Vec::new());
    for (series, target) in parts {
        let (agent, order) = choose_source(state, series, target)?;
        places.insert((agent, order.series.slot));
        orders.push(order);
    }
    // One volume's `before` also quiesces the task for the others.
    let quiesced = orders
        .iter()
        .find(|it| it.task.is_some() && it.spec.before.is_some());
    if let Some(VolumeBackup { task, spec, .. }) = quiesced.cloned() {
        for order in orders.iter_mut().filter(|it| !it.spec.needs_task()) {
            (order.task, order.spec.before) = (task, spec.before.clone());
        }
    }
    match (places.pop_first(), places.is_empty()) {
        (Some((agent, _)), true) => Ok((agent, orders)),
        _ => Err("its volumes are not all on one member and node".to_owned()),
    }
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
