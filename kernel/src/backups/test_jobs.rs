//! Carries out a restore test: on an agent, or for the control plane on the leader.

use std::time::Duration;

use kelson_model::backup_status::Backup;
use kelson_model::id::AgentId;
use kelson_proto::v1::BackupTestRequest;
use kelson_proto::v1::stream_request::Request;
use kelson_restic::{
    Access, CONTROL_PLANE_FILE, Error, Repository, RestoreTest, TaskCopy, TestVerdict, TestedVolume,
};
use prost::Message as _;
use tokio::io::AsyncWriteExt as _;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::control_plane::path_of;
use super::test_planner::TestJob;
use crate::handle::kernel::Kernel;
use crate::sessions::task_spec;
use crate::storage::backup::inspect_backup;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A restore takes longer than an incremental backup, and is bounded by its progress. This only
/// keeps a hung test from pausing retention forever.
const MAX_DURATION: Duration = Duration::from_secs(3 * 24 * 3600);

/// Returns the verdict, or why the test was interrupted.
pub(super) async fn run(kernel: &Kernel, job: &TestJob) -> Result<TestVerdict, String> {
    let test = async {
        match job.plan.agent {
            Some(agent) => on_agent(kernel, job, agent).await,
            None => of_control_plane(kernel, job).await,
        }
    };
    let outcome = timeout(MAX_DURATION, test).await;
    outcome.map_err(|_| "it did not finish within three days".to_owned())?
}

async fn on_agent(kernel: &Kernel, job: &TestJob, agent: AgentId) -> Result<TestVerdict, String> {
    let mut volumes = Vec::new();
    for part in &job.plan.parts {
        let namespace = &part.object.namespace;
        volumes.push(TestedVolume {
            volume: part.volume,
            access: kernel.backup_access(namespace, &part.store).await?,
            backup: part.backup.id.clone(),
            load: part.load.clone(),
            timeout: part.timeout,
        });
    }
    let is_low_priority = job.is_low_priority;
    let test = RestoreTest {
        volumes,
        disk: job.plan.needs.disk,
        is_low_priority,
        copy: job.plan.copy.clone().map(|it| TaskCopy {
            is_low_priority,
            ..it
        }),
    };
    let request = BackupTestRequest {
        job: serde_json::to_vec(&test)
            .map_err(|it| it.to_string())?
            .into(),
        task: match &test.copy {
            Ok(copy) => encoded_task(kernel, agent, copy).await?.into(),
            Err(_) => Vec::new().into(),
        },
    };
    let located = |why: &str| kernel.on_agent(agent, &Error::failed(why));
    let opened = kernel
        .open_stream(agent, Request::BackupTest(request))
        .await;
    let stream = opened.map_err(|it| located(&it.message))?;
    let message = stream.recv().await.map_err(|it| located(&it.message))?;
    let message = message.ok_or_else(|| located("the session ended"))?;
    let verdict = serde_json::from_slice(&message).map_err(|it| located(&it.to_string()))?;
    // The agent may fetch the task's secrets and files only while the original runs.
    let is_replaced = |copy: &TaskCopy| {
        let state = kernel.state();
        let task = state.tasks.get(copy.task);
        task.is_none_or(|it| it.stop().is_some() || it.state().is_terminal())
    };
    match verdict {
        TestVerdict::Failed(_) | TestVerdict::FilesOnly(_) if test.copy.iter().any(is_replaced) => {
            Err("its task was replaced during the test".to_owned())
        }
        verdict => Ok(verdict),
    }
}

/// The order of the original, once the state lets the agent fetch what it refers to.
async fn encoded_task(kernel: &Kernel, agent: AgentId, copy: &TaskCopy) -> Result<Vec<u8>, String> {
    let (id, gone) = (copy.task, "its task has stopped");
    let is_granted = || {
        let state = kernel.state();
        Some(state.runs_task_or_copy(agent, state.tasks.get(id)?))
    };
    while !is_granted().ok_or(gone)? {
        sleep(POLL_INTERVAL).await;
    }
    let (state, templates) = (kernel.state(), kernel.sessions().templates(kernel.blobs()));
    let spec = spawn_blocking(move || task_spec(state, id, templates)).await;
    let spec = spec.map_err(|it| it.to_string())?;
    Ok(spec.ok_or(gone)?.encode_to_vec())
}

async fn of_control_plane(kernel: &Kernel, job: &TestJob) -> Result<TestVerdict, String> {
    let id = &job.plan.parts.first().ok_or("it has no backup")?.backup.id;
    let access = kernel.control_plane_access(&job.object).await?;
    match inspect(kernel, &access, id).await {
        Ok(verdict) => Ok(verdict),
        Err(error) => TestVerdict::of_error(id, &error),
    }
}

/// Downloads a backup into a file without a name, which no crash leaves behind, and decodes it.
async fn inspect(kernel: &Kernel, access: &Access, id: &str) -> Result<TestVerdict, Error> {
    // The cache starts empty, so that everything is read from the store.
    let caches = kernel.backup_directory().join("test");
    if tokio::fs::try_exists(&caches).await? {
        tokio::fs::remove_dir_all(&caches).await?;
    }
    tokio::fs::create_dir_all(&caches).await?;
    let cache = tempfile::tempdir_in(&caches)?;
    let repository = Repository::open(access, cache.path()).await?;
    let backup = Backup {
        file: Some(CONTROL_PLANE_FILE.to_owned()),
        ..repository.find(id).await?
    };
    let mut file = tokio::fs::File::from_std(tempfile::tempfile_in(&caches)?);
    repository.read_dump(&backup, &mut file, drop).await?;
    file.flush().await?;
    let file = file.into_std().await;
    let report = spawn_blocking(move || inspect_backup(path_of(&file).as_ref())).await;
    let report = report.map_err(Error::failed)?.map_err(Error::failed)?;
    if !report.keys {
        return Err(Error::failed("it lacks the secret keys"));
    }
    let missing = report.missing.len();
    let note = (missing > 0).then(|| format!("it lacks {missing} of the cluster's files"));
    Ok(TestVerdict::Passed(note))
}
