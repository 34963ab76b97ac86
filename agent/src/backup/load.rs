//! Streams a dump from its store into a command of a running task.

use std::io;
use std::time::Duration;

use kelson_model::backup_spec::BackupHook;
use kelson_model::backup_status::Backup;
use kelson_model::id::TaskId;
use kelson_model::quantity::Millis;
use kelson_model::template::Protocol;
use kelson_restic::{Error, Progress, Repository};
use kelson_shim::ExecPurpose;
use rustix::fs::{Mode, fchmod};
use tokio::net::unix::pipe::Sender;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::driver::TaskAccess;
use crate::health::run_with_streams;
use crate::layout::Layout;

/// How long a ready task gets to open one of its ports.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(120);
const LISTEN_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until a task accepts connections on one of its TCP ports, if it has any.
///
/// Database images initialize an empty volume with a temporary server, which passes a readiness
/// command but does not listen on the task's address. A port may also be closed on purpose, so the
/// wait ends without an error.
pub(crate) async fn await_server(layout: &Layout, task: TaskId) {
    let listening = async {
        while let Ok(access) = TaskAccess::open(layout, task) {
            let order = access.order();
            let declared = order.template.ports.iter();
            let tcp = declared.filter(|it| it.protocol != Some(Protocol::Udp));
            let ports = Vec::from_iter(tcp.filter_map(|it| order.ports.get(&it.name)).copied());
            if ports.is_empty() {
                return;
            }
            for port in ports {
                if access.connect_behind(port).await.is_ok() {
                    return;
                }
            }
            sleep(LISTEN_INTERVAL).await;
        }
    };
    if timeout(LISTEN_TIMEOUT, listening).await.is_err() {
        tracing::warn!(%task, "a ready task accepts no connections; restoring into it all the same");
    }
}

/// Runs `load` in a task, with a backup's dump on its standard input. Dropping the future kills it.
///
/// # Errors
/// The dump cannot be read, or the command fails, exceeds `limit` or leaves a part unread. If the
/// store fails, the command is killed before it could see the end of its input.
pub(crate) async fn load_dump(
    layout: &Layout,
    (repository, backup): (&Repository, &Backup),
    (task, load): (TaskId, &BackupHook),
    limit: Millis,
    progress: &watch::Sender<Progress>,
) -> Result<(), Error> {
    let failed = |why| Error::failed(format!("the `load` command failed: {why}"));
    let unread = || failed("it ended before it had read the whole dump".to_owned());
    let task = TaskAccess::open(layout, task).map_err(failed)?;
    let (reader, writer) = io::pipe()?;
    // So that any user can open /dev/stdin.
    fchmod(&reader, Mode::from_raw_mode(0o666)).map_err(io::Error::from)?;
    // With a second reader, writing cannot fail, and the command's own error is reported.
    let rest = reader.try_clone()?;
    let mut input = Sender::from_owned_fd(writer.into())?;
    let (purpose, streams) = (ExecPurpose::Check, [Some(reader.into()), None]);
    let command = run_with_streams(task, &load.command, &load.args, purpose, limit, streams);
    let mut command = std::pin::pin!(command);
    let total = backup.size.unwrap_or_default().0;
    let report = |done| progress.send_modify(|it| *it = Progress { done, total });
    tokio::select! {
        biased;
        read = repository.read_dump(backup, &mut input, report) => read?,
        ended = &mut command => return Err(ended.map_or_else(failed, |()| unread())),
    }
    drop(input);
    command.await.map_err(failed)?;
    match rustix::io::ioctl_fionread(&rest).map_err(io::Error::from)? {
        0 => Ok(()),
        _ => Err(unread()),
    }
}
