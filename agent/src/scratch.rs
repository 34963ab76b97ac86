//! Scratch directories, which the tasks of an instance share until the last of them is deleted.
//!
//! `scratch/INSTANCE/NAME/data` is what a container sees. A task's directory links to the instance,
//! and `scratch/INSTANCE/.holders` names the task, so an agent restart needs no other record.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, symlink};
use std::path::PathBuf;

use kelson_agent_core::TaskOrder;
use kelson_model::id::{Digest, TaskId};
use kelson_shim::record::SCRATCH;
use parking_lot::Mutex;

use crate::layout::Layout;

const HOLDERS: &str = ".holders";

/// Keeps a task from joining an instance whose last holder is leaving.
static LOCK: Mutex<()> = Mutex::new(());

/// Returns a scratch directory of a task's instance, and creates it if it is new. Blocks.
pub(crate) fn acquire(layout: &Layout, order: &TaskOrder, name: &str) -> io::Result<PathBuf> {
    if name.is_empty() || name.starts_with('.') || name.contains('/') {
        return Err(ErrorKind::InvalidFilename.into());
    }
    let _lock = LOCK.lock();
    let task = order.task.to_string();
    let key = order.group().map_or(task.clone(), |it| {
        Digest::of(it.as_bytes()).hex().to_owned()
    });
    let (instance, link) = (
        layout.root().join(SCRATCH).join(key),
        layout.task(order.task).join(SCRATCH),
    );
    if !link.is_symlink() {
        symlink(&instance, link)?;
    }
    let data = instance.join(name).join("data");
    let is_new = !data.exists();
    for directory in [&instance.join(HOLDERS).join(task), &data] {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)?;
    }
    if is_new {
        fs::set_permissions(&data, Permissions::from_mode(0o777))?;
    }
    Ok(data)
}

/// Ends a task's hold. The last holder deletes the instance's directories. Blocks.
pub(crate) fn release(layout: &Layout, task: TaskId) {
    let Ok(instance) = fs::read_link(layout.task(task).join(SCRATCH)) else {
        return;
    };
    let (holders, deleted) = (
        instance.join(HOLDERS),
        instance.with_extension(task.to_string()),
    );
    let report = |result: io::Result<()>| match result {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            tracing::warn!(%task, %error, "cannot delete a scratch directory");
        }
        Ok(()) | Err(_) => {}
    };
    let lock = LOCK.lock();
    report(fs::remove_dir(holders.join(task.to_string())));
    if fs::read_dir(&holders).is_ok_and(|mut it| it.next().is_none()) {
        // A full disk may have no space for the new name.
        report(fs::rename(&instance, &deleted).or_else(|_| crate::driver::remove_tree(&instance)));
    }
    drop(lock);
    report(crate::driver::remove_tree(&deleted));
}
