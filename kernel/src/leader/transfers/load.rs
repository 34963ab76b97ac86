//! Has the agent of a restored volume run its `load` and `mask` commands.
//!
//! *Assumes*: the agent runs them at most once, and answers a repeated order with their outcome.

use std::time::Duration;

use kelson_model::id::TaskId;
use kelson_model::task::TaskState;
use kelson_model::volume_transfer::{RestoreCommands, TransferOrder, TransferReport};
use kelson_proto::StreamError;
use kelson_state::record::{TransferPart, TransferSource};
use kelson_state::{State, TaskRef};
use tokio::time::timeout;

use super::driver::{Driver, Outcome};
use super::fill::{Side, find_backup};

/// How long a task gets to become ready on its new volume. Its clients wait meanwhile.
const START_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// How often it may restart in that time.
const MAX_RESTARTS: u32 = 3;

pub(super) async fn run_commands(driver: &Driver, part: &TransferPart) -> Outcome {
    let (Some(commands), TransferSource::Backup(store, id)) = (&part.commands, &part.source) else {
        return Ok(());
    };
    driver.set_message(format!(
        "waiting until the task of {} is ready",
        part.volume
    ));
    let ready = driver.wait_for(|state, _| choose_task(state, part, commands).transpose());
    let task = timeout(START_TIMEOUT, ready).await.map_err(|_| {
        let minutes = START_TIMEOUT.as_secs() / 60;
        StreamError::failed(format!(
            "no task became ready on {} within {minutes} minutes",
            part.volume
        ))
    })?;
    let task = task?.map_err(StreamError::failed)?;
    let (access, backup) = find_backup(driver, part, store, id).await?;
    let order = TransferOrder::Load {
        volume: part.volume,
        task,
        commands: Box::new(commands.clone()),
        access,
        backup,
    };
    let side = Side::open(driver, part.agent, part.volume, order).await?;
    side.expect(driver, TransferReport::Filled).await
}

/// The ready task that runs the commands, once there is one.
fn choose_task(
    state: &State,
    part: &TransferPart,
    commands: &RestoreCommands,
) -> Result<Option<TaskId>, String> {
    let name_of = |task: &TaskRef<'_>| format!("{}/{}", task.object().kind, task.object().name);
    let volume = state.volumes.get(&part.volume).into_iter();
    let users = Vec::from_iter(volume.flat_map(|it| state.users_of(it)).filter(|task| {
        let is_named = commands
            .workload
            .as_ref()
            .is_none_or(|it| *it == name_of(task));
        is_named && task.stop().is_none() && !is_step(state, *task)
    }));
    let Some(first) = users.first() else {
        return Ok(None);
    };
    if users.iter().any(|it| it.workload() != first.workload()) {
        return Err(format!(
            "several workloads mount it; choose one with `backup.workload: {}`",
            name_of(first)
        ));
    }
    let is_ready = |it: &&TaskRef<'_>| it.state() == TaskState::Running && it.is_ready();
    if let Some(task) = users.iter().find(is_ready) {
        return Ok(Some(task.id()));
    }
    match users.iter().find(|it| it.total_restarts() >= MAX_RESTARTS) {
        Some(task) => Err(format!(
            "{} does not start on the new volume: {}",
            task.name(),
            task.last_restart().unwrap_or(task.message())
        )),
        None => Ok(None),
    }
}

/// Whether it is a step of a Stateful, which prepares the volume for the server and then exits.
fn is_step(state: &State, task: TaskRef<'_>) -> bool {
    let object = state.objects.get(task.object());
    let goal = object.and_then(|it| it.spec.pointer(&format!("/tasks/{}/goal", task.template())));
    goal.is_some_and(|it| it != "running")
}
