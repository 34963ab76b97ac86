//! What a restart in place needs on the node: its records, a clean directory and its upstream.
//!
//! *Guarantees*: a stop deletes `restart.json`, which also works on a full disk. A record that is
//! missing or torn forbids a restart.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::Duration;

use kelson_agent_core::{RestartState, TaskOrder};
use kelson_images::Image;
use kelson_model::template::{Protocol, Run};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::driver::remove_tree;
use crate::health::Dialer;
use crate::record::{
    CHECKPOINT, IMAGES, LOGS, PREVIOUS, RECORD_VERSION, RESTART, RUNNING, RecordError,
    RunningRecord, SPEC, SpecRecord, WORK, read_record, read_stop, remove_record, replace_record,
    sync,
};

/// The timeout of a connection to a task's upstream.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(2);
/// How long that connection must stay open.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(500);

/// `restart.json`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct RestartRecord {
    version: u32,
    boot_id: String,
    state: RestartState,
}

/// `images.json`, with one entry for each program.
#[derive(Debug, Serialize, Deserialize)]
struct ImagesRecord {
    version: u32,
    images: Vec<Image>,
}

/// Saves or deletes a task's restart state. [`sync_state`] makes that durable.
pub(crate) fn save_state(
    directory: &Path,
    boot_id: &str,
    state: Option<&RestartState>,
) -> Result<(), RecordError> {
    let Some(state) = state else {
        remove_record(directory, RESTART);
        return Ok(());
    };
    let record = RestartRecord {
        version: RECORD_VERSION,
        boot_id: boot_id.to_owned(),
        state: state.clone(),
    };
    // The old record may permit more than the new one.
    replace_record(directory, RESTART, &record).inspect_err(|_| remove_record(directory, RESTART))
}

/// Syncs those of the records that exist, and their directory. Blocks.
pub(crate) fn sync_state(directory: &Path) {
    for path in [
        directory.join(RESTART),
        directory.join(IMAGES),
        directory.to_owned(),
    ] {
        if let Err(error) = sync(&path)
            && path.exists()
        {
            tracing::warn!(%error, "cannot sync the restart state of a task");
        }
    }
}

/// Reads a task's restart state, and whether the node has rebooted since it was saved.
pub(crate) fn read_state(directory: &Path, boot_id: &str) -> Option<(RestartState, bool)> {
    let record = read_record::<RestartRecord>(directory, RESTART);
    let record = record.inspect_err(|error| tracing::warn!(%error, "the task cannot restart"));
    let mut record = record.ok()??;
    // An older agent stops a task without deleting the record.
    if read_stop(directory).is_some() && !record.state.is_pending() {
        remove_record(directory, RESTART);
        return None;
    }
    let has_rebooted = record.boot_id != boot_id;
    if has_rebooted {
        record.state.rebooted();
    }
    Some((record.state, has_rebooted))
}

/// Records the images of a task's programs. Its directory keeps their layers in the cache.
pub(crate) fn save_images(directory: &Path, images: Vec<Image>) -> Result<(), RecordError> {
    let version = RECORD_VERSION;
    replace_record(directory, IMAGES, &ImagesRecord { version, images })
}

/// The images of the previous run; empty if they must be pulled.
pub(crate) fn read_images(directory: &Path) -> Vec<Image> {
    let record = read_record::<ImagesRecord>(directory, IMAGES)
        .ok()
        .flatten();
    let is_complete = |all: &Vec<Image>| all.iter().flat_map(|it| &it.layers).all(|it| it.exists());
    record
        .map(|it| it.images)
        .filter(is_complete)
        .unwrap_or_default()
}

/// Deletes the work directory and writable layers of a task without processes. Blocks.
pub(crate) fn delete_scratch(directory: &Path) -> io::Result<()> {
    delete_directories(directory, &[LOGS])
}

fn delete_directories(directory: &Path, kept: &[&str]) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() && kept.iter().all(|it| entry.file_name() != *it) {
            remove_tree(&entry.path())?;
        }
    }
    Ok(())
}

/// The init steps that earlier runs have finished, after [`clear_run`]. A reboot may have lost
/// their results, so it leaves none. Blocks.
pub(crate) fn finished_steps(directory: &Path) -> BTreeSet<String> {
    let previous = read_record::<RunningRecord>(directory, PREVIOUS)
        .ok()
        .flatten();
    let previous = previous.filter(|it| it.boot_id == kelson_shim::proc::boot_id());
    let spec = || read_record::<SpecRecord>(directory, SPEC).ok().flatten();
    let Some((previous, spec)) = previous.and_then(|it| Some((it, spec()?))) else {
        return BTreeSet::new();
    };
    let template = &spec.order.template;
    // Each run can get a new network namespace, without the routes and rules of such a step.
    let sets_up_network = |run: &Run| {
        template.has_private_network() && run.capabilities.effective().any(|it| it == "NET_ADMIN")
    };
    let steps = spec.launch.init.iter().zip(&template.init).enumerate();
    let finished = steps.filter(|(index, (step, written))| {
        (step.is_finished || previous.step.is_none_or(|it| *index < it))
            && !sets_up_network(&written.run)
    });
    finished.map(|(_, (step, _))| step.name.clone()).collect()
}

/// Deletes what the previous run left, except its logs, what recovery needs, and the work directory
/// of finished init steps. Blocks.
pub(crate) fn clear_run(directory: &Path) -> io::Result<()> {
    if directory.join(RUNNING).exists() {
        fs::rename(directory.join(RUNNING), directory.join(PREVIOUS))?;
    }
    match finished_steps(directory).is_empty() {
        true => delete_scratch(directory)?,
        false => delete_directories(directory, &[LOGS, WORK])?,
    }
    let kept = [
        LOGS,
        SPEC,
        RESTART,
        IMAGES,
        PREVIOUS,
        CHECKPOINT,
        kelson_shim::record::SCRATCH,
        crate::certificates::LINK,
    ];
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        // This includes the alternate files of those records.
        if name != WORK && !kept.iter().any(|it| name.to_string_lossy().contains(it)) {
            fs::remove_file(entry.path())?;
        }
    }
    let mut builder = fs::DirBuilder::new();
    builder
        .recursive(true)
        .mode(0o700)
        .create(directory.join(WORK))
}

/// Fails if the task has an upstream that accepts no connection. A follower may discard its data
/// when it starts, which is safe only while it can copy that of its primary.
pub(crate) async fn check_upstream(order: &TaskOrder, prefix: &str) -> Result<(), String> {
    let host = order.environment.get(&format!("{prefix}_HOST"));
    let Some(host) = host.filter(|_| !prefix.is_empty()) else {
        return Ok(());
    };
    let (port_prefix, mut result) = (
        format!("{prefix}_PORT_"),
        Err(format!("{prefix} has no TCP port")),
    );
    let udp = order
        .template
        .ports
        .iter()
        .filter(|it| it.protocol == Some(Protocol::Udp));
    let udp: Vec<_> = udp
        .map(|it| it.name.to_uppercase().replace('-', "_"))
        .collect();
    for (name, port) in &order.environment {
        if name
            .strip_prefix(&port_prefix)
            .is_some_and(|name| udp.iter().all(|it| it != name))
            && let Ok(port) = port.parse::<u16>()
        {
            if !is_listening(host, port).await {
                return Err(format!(
                    "{prefix}_HOST ({host}) accepts no connection on port {port}"
                ));
            }
            result = Ok(());
        }
    }
    result
}

/// A rootless node accepts on behalf of its task, and closes the connection if that does not.
async fn is_listening(host: &str, port: u16) -> bool {
    let Ok(Ok(stream)) = timeout(
        UPSTREAM_TIMEOUT,
        Dialer::Host(host.to_owned(), port).connect(),
    )
    .await
    else {
        return false;
    };
    !matches!(
        timeout(REFUSAL_TIMEOUT, stream.peek(&mut [0])).await,
        Ok(Ok(0) | Err(_))
    )
}
