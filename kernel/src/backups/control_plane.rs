//! Backs up the control plane: the file of `kelson snapshot save`, with the keys.

use std::fs::File;
use std::io::BufWriter;
use std::os::fd::AsRawFd;
use std::path::Path;

use kelson_model::backup_status::BackupMethod;
use kelson_model::id::Digest;
use kelson_restic::{Access, CONTROL_PLANE_FILE, Error, Progress, Repository, Series, Summary};
use kelson_trust::{BackupKeys, BackupRecipients, Keyring};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::handle::kernel::Kernel;
use crate::storage::backup::save::{header_of, write};
use crate::storage::backup::{append_keys, verify_backup};

pub(super) async fn back_up(
    kernel: &Kernel,
    access: &Access,
    series: &Series,
    progress: &watch::Sender<Progress>,
) -> Result<Summary, Error> {
    let recipients = BackupRecipients::for_repository(&access.password).map_err(Error::failed)?;
    let repository = Repository::open(access, &kernel.backup_directory()).await?;
    repository.prepare().await?;
    let (own, runtime) = (kernel.clone(), Handle::current());
    let written = tokio::task::spawn_blocking(move || snapshot(&own, &recipients, &runtime));
    let file = written.await.map_err(Error::failed)??;
    let attempt = || async {
        let content = (CONTROL_PLANE_FILE, File::open(path_of(&file))?);
        repository
            .save_file(content, (series, BackupMethod::Snapshot), progress)
            .await
    };
    let summary = match attempt().await {
        Ok(summary) => summary,
        Err(error) => {
            repository.repair(error).await?;
            attempt().await?
        }
    };
    repository.verify(summary).await
}

pub(super) fn path_of(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

/// Writes a snapshot to a file without a name, which no crash leaves behind. Blocks.
fn snapshot(
    kernel: &Kernel,
    recipients: &BackupRecipients,
    runtime: &Handle,
) -> Result<File, Error> {
    let (file, state) = (
        tempfile::tempfile_in(kernel.backup_directory())?,
        kernel.state(),
    );
    let head = header_of(&state, kernel.member().id(), kernel.wall());
    let open = |digest: &Digest| runtime.block_on(kernel.open_blob(digest));
    for digest in write(&state, &head, open, BufWriter::new(&file))? {
        tracing::warn!(%digest, "cannot fetch a file; the control plane's backup omits it");
    }
    // Read after the state, so that no secret in it has a newer key.
    let keys = BackupKeys::collect(
        Keyring::clone(&kernel.keys().ring()),
        &kernel.config().data_dir,
    );
    let path = path_of(&file);
    append_keys(
        Path::new(&path),
        &keys
            .and_then(|it| it.encrypt(recipients))
            .map_err(Error::failed)?,
    )?;
    verify_backup(Path::new(&path)).map_err(Error::failed)?;
    Ok(file)
}
