//! Reports the agent's volumes, grows and deletes them on the kernel's order, and reports overuse.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kelson_agent_core::{Input, TaskOrder};
use kelson_model::id::{TaskId, VolumeId};
use kelson_model::task::TaskState;
use kelson_model::volume::VolumeLabel;
use kelson_proto::v1;

use super::{Supervisor, SupervisorEvent};
use crate::volumes::{VolumeInventory, Volumes};

/// How often failed growth and deletion are retried, and abandoned copies looked for.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The supervisor's state for volumes.
#[derive(Debug, Default)]
pub(super) struct VolumeTracker {
    /// Whether the volumes must be listed again.
    needs_scan: bool,
    /// Whether the last listing failed and must be retried.
    scan_failed: bool,
    /// Whether a scan, including its deletions, is in progress.
    is_scanning: bool,
    /// The inventory to report to the kernel, if any.
    unreported: Option<VolumeInventory>,
    /// The volumes that the kernel has ordered to be deleted.
    pending_deletion: BTreeMap<VolumeId, VolumeLabel>,
    /// The enforced volumes of running tasks, as of the last scan.
    enforced: BTreeMap<VolumeId, VolumeLabel>,
    /// Why those could not grow.
    growth_errors: BTreeMap<VolumeId, String>,
    retried: Option<Instant>,
}

/// The result of a scan of the volumes.
#[derive(Debug)]
pub(crate) struct VolumeScan {
    /// The volumes whose deletion is complete.
    deleted: Vec<VolumeId>,
    growth_errors: BTreeMap<VolumeId, String>,
    inventory: std::io::Result<VolumeInventory>,
}

impl Supervisor {
    /// Schedules a new inventory, because the kernel's may be stale.
    pub(super) fn request_volume_report(&mut self) {
        self.volumes.needs_scan = true;
        self.scan_volumes();
    }

    /// Takes the inventory if a report is due.
    pub(super) fn take_volume_report(&mut self) -> Option<v1::Volumes> {
        let inventory = self.volumes.unreported.take()?;
        if !self.launcher.volumes.is_current(&inventory) {
            // The inventory is stale: a task with a newer volume may already be reported as
            // running.
            self.request_volume_report();
            return None;
        }
        let volumes = inventory.labels.iter().map(v1::Volume::from).collect();
        Some(v1::Volumes { volumes })
    }

    /// Deletes the unused volumes that are pending deletion, then lists the rest. The disk may
    /// hang, so only one scan runs at a time, and no task waits for it.
    fn scan_volumes(&mut self) {
        let pending_deletion = self.volumes.pending_deletion.values();
        let free = pending_deletion.filter(|label| self.task_using(label.id).is_none());
        let free: Vec<VolumeLabel> = free.cloned().collect();
        let running = self
            .tasks
            .values()
            .filter(|it| it.machine.state() == TaskState::Running);
        let labels = running
            .flat_map(|it| &it.order)
            .flat_map(|it| &it.volumes)
            .map(|it| &it.label);
        let enforced: BTreeMap<_, _> = labels
            .filter(|it| it.is_enforced)
            .map(|it| (it.id, it.clone()))
            .collect();
        let is_due =
            self.volumes.needs_scan || enforced != self.volumes.enforced || !free.is_empty();
        if !is_due || self.volumes.is_scanning {
            return;
        }
        self.volumes.is_scanning = true;
        self.volumes.enforced.clone_from(&enforced);
        self.volumes.needs_scan = false;
        let (launcher, notices) = (Arc::clone(&self.launcher), self.notices.clone());
        let scan = move || VolumeScan {
            deleted: free
                .iter()
                .filter_map(|label| delete(&launcher.volumes, label))
                .collect(),
            growth_errors: enforced
                .values()
                .filter_map(|it| grow(&launcher.volumes, it))
                .collect(),
            inventory: launcher.volumes.inventory(),
        };
        self.work.spawn(async move {
            let result = tokio::task::spawn_blocking(scan).await;
            let result = result.unwrap_or_else(|error| VolumeScan {
                deleted: Vec::new(),
                growth_errors: BTreeMap::new(),
                inventory: Err(std::io::Error::other(error)),
            });
            let _ = notices.send(SupervisorEvent::VolumesScanned(result)).await;
        });
    }

    /// Applies the result of a scan.
    pub(super) fn handle_volume_scan(&mut self, result: VolumeScan) {
        self.volumes.is_scanning = false;
        self.volumes.growth_errors = result.growth_errors;
        for id in &result.deleted {
            self.volumes.pending_deletion.remove(id);
        }
        if !result.deleted.is_empty() {
            self.purge_volumes();
        }
        match result.inventory {
            Ok(inventory) => self.volumes.unreported = Some(inventory),
            Err(error) => {
                // Reporting an empty list would be wrong.
                tracing::error!(%error, "the volumes of this agent cannot be read");
                self.volumes.scan_failed = true;
            }
        }
        if self.volumes.needs_scan {
            self.scan_volumes();
        }
    }

    /// Queues volumes for deletion, with their data, on the kernel's order.
    pub(super) fn delete_volumes(&mut self, volumes: Vec<VolumeLabel>) {
        let pending_deletion = volumes.into_iter().map(|label| (label.id, label));
        self.volumes.pending_deletion.extend(pending_deletion);
        self.scan_volumes();
    }

    /// Removes the data of deleted volumes.
    pub(super) fn purge_volumes(&mut self) {
        let launcher = Arc::clone(&self.launcher);
        self.work
            .spawn_blocking(move || launcher.volumes.purge_deleted());
    }

    /// The live task that uses a volume.
    fn task_using(&self, id: VolumeId) -> Option<TaskId> {
        let live = self.tasks.values();
        let live = live.filter(|entry| !entry.machine.state().is_terminal());
        let mut orders = live.filter_map(|entry| entry.order.as_ref());
        let has_it = |order: &&TaskOrder| order.volumes.iter().any(|one| one.label.id == id);
        orders.find(has_it).map(|order| order.task)
    }

    /// Checks that no other task uses the volumes of an order's slot.
    ///
    /// # Errors
    /// A human-readable message.
    pub(super) fn check_volumes(&self, order: &TaskOrder) -> Result<(), String> {
        let mut volumes = order.slot_volumes().map(|volume| volume.label.id);
        match volumes.find_map(|id| Some((id, self.task_using(id)?))) {
            Some((id, task)) => Err(format!(
                "{task} still uses its volume {id}; stop it with `kelson stop {task}`"
            )),
            None => Ok(()),
        }
    }

    /// Retries pending scans and deletions.
    pub(super) fn maintain_volumes(&mut self) {
        if self
            .volumes
            .retried
            .get_or_insert_with(Instant::now)
            .elapsed()
            >= RETRY_INTERVAL
        {
            self.volumes.retried = None;
            self.volumes.needs_scan |= !self.volumes.growth_errors.is_empty();
            self.purge_volumes();
        }
        self.volumes.needs_scan |= std::mem::take(&mut self.volumes.scan_failed);
        self.scan_volumes();
    }

    /// Lists the volumes that exceed their size in the task's status message.
    pub(super) fn handle_volume_usage(&mut self, task: TaskId, bytes: &[u64]) {
        let entry = self.tasks.get(&task);
        let Some(entry) = entry.filter(|it| it.machine.state() == TaskState::Running) else {
            return;
        };
        let volumes = entry.order.iter().flat_map(|order| &order.volumes);
        let stuck = volumes
            .clone()
            .find_map(|it| self.volumes.growth_errors.get(&it.label.id));
        let full = volumes.zip(bytes).filter_map(|(volume, bytes)| {
            let label = &volume.label;
            let size = label.size.humanize();
            (*bytes > label.size.0).then(|| format!("{} ({})", label.name, size))
        });
        let full: Vec<String> = full.collect();
        let message = if full.is_empty() {
            stuck.cloned().unwrap_or_default()
        } else {
            format!("volumes exceed their declared size: {}", full.join(", "))
        };
        self.handle_input(task, Input::StatusMessage(message));
    }
}

/// Deletes a volume, and returns its ID if it is gone.
fn delete(volumes: &Volumes, label: &VolumeLabel) -> Option<VolumeId> {
    let id = label.id;
    match volumes.mark_deleted(label) {
        Ok(true) => tracing::info!(%id, "deleted a volume at the kernel's request"),
        Ok(false) => tracing::info!(%id, "cannot find a volume that the kernel asked to delete"),
        Err(error) => {
            tracing::warn!(%id, %error, "a volume cannot be deleted yet");
            return None;
        }
    }
    Some(id)
}

/// Grows a volume, and returns its ID with a message if that fails.
fn grow(volumes: &Volumes, label: &VolumeLabel) -> Option<(VolumeId, String)> {
    let error = volumes.grow(label).err()?;
    tracing::warn!(id = %label.id, %error, "a volume cannot grow yet");
    Some((
        label.id,
        format!("volume {} cannot grow: {error}", label.name),
    ))
}
