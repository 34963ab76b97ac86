//! Reports the agent's volumes, deletes them on the kernel's order, and measures their usage.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kelson_agent_core::{Input, TaskOrder};
use kelson_model::id::{TaskId, VolumeId};
use kelson_model::task::TaskState;
use kelson_model::volume::VolumeLabel;
use kelson_proto::v1;

use super::{Supervisor, SupervisorEvent};
use crate::volumes::{VolumeInventory, Volumes};

/// The delay after measuring a task's volumes, as a multiple of the time that it took.
const MEASURE_DELAY_FACTOR: u32 = 50;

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
    /// The last task whose volumes were measured.
    last_measured: TaskId,
    /// The earliest time of the next measurement, if it is throttled.
    next_measurement: Option<Instant>,
    is_measuring: bool,
}

/// The result of a scan of the volumes.
#[derive(Debug)]
pub(crate) struct VolumeScan {
    /// The volumes whose deletion is complete.
    deleted: Vec<VolumeId>,
    inventory: std::io::Result<VolumeInventory>,
}

/// The measured disk usage of a task's volumes.
#[derive(Debug)]
pub(crate) struct VolumeUsage {
    task: TaskId,
    bytes: Vec<(VolumeId, u64)>,
    elapsed: Duration,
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
        let is_due = self.volumes.needs_scan || !free.is_empty();
        if !is_due || self.volumes.is_scanning {
            return;
        }
        self.volumes.is_scanning = true;
        self.volumes.needs_scan = false;
        let (launcher, notices) = (Arc::clone(&self.launcher), self.notices.clone());
        let scan = move || VolumeScan {
            deleted: free
                .iter()
                .filter_map(|label| delete(&launcher.volumes, label))
                .collect(),
            inventory: launcher.volumes.inventory(),
        };
        self.work.spawn(async move {
            let result = tokio::task::spawn_blocking(scan).await;
            let result = result.unwrap_or_else(|error| VolumeScan {
                deleted: Vec::new(),
                inventory: Err(std::io::Error::other(error)),
            });
            let _ = notices.send(SupervisorEvent::VolumesScanned(result)).await;
        });
    }

    /// Applies the result of a scan.
    pub(super) fn handle_volume_scan(&mut self, result: VolumeScan) {
        self.volumes.is_scanning = false;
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

    /// Checks that no other task uses the volumes of an order.
    ///
    /// # Errors
    /// A human-readable message.
    pub(super) fn check_volumes(&self, order: &TaskOrder) -> Result<(), String> {
        let mut volumes = order.volumes.iter().map(|volume| volume.label.id);
        match volumes.find_map(|id| Some((id, self.task_using(id)?))) {
            Some((id, task)) => Err(format!(
                "{task} still uses its volume {id}; stop it with `kelson stop {task}`"
            )),
            None => Ok(()),
        }
    }

    /// Retries pending scans and deletions, and measures the volumes of the next running task.
    pub(super) fn maintain_volumes(&mut self) {
        self.volumes.needs_scan |= std::mem::take(&mut self.volumes.scan_failed);
        self.scan_volumes();
        let next_measurement = self.volumes.next_measurement;
        let is_throttled = next_measurement.is_some_and(|until| Instant::now() < until);
        if is_throttled || self.volumes.is_measuring {
            return;
        }
        let used: BTreeSet<VolumeId> = self
            .tasks
            .values()
            .filter(|entry| entry.machine.state() == TaskState::Running)
            .flat_map(|entry| entry.order.iter().flat_map(|order| &order.volumes))
            .map(|volume| volume.label.id)
            .collect();
        self.launcher.volumes.retain_scans(&used);
        let after = (
            Bound::Excluded(self.volumes.last_measured),
            Bound::Unbounded,
        );
        let all = self.tasks.range(after).chain(&self.tasks);
        let mut running = all.filter(|(_, entry)| entry.machine.state() == TaskState::Running);
        let next = running.find_map(|(task, entry)| {
            let volumes = entry.order.iter().flat_map(|order| &order.volumes);
            let ids: Vec<VolumeId> = volumes.map(|volume| volume.label.id).collect();
            (!ids.is_empty()).then_some((*task, ids))
        });
        let Some((task, ids)) = next else {
            return;
        };
        self.volumes.last_measured = task;
        self.volumes.is_measuring = true;
        let (launcher, notices) = (Arc::clone(&self.launcher), self.notices.clone());
        self.work.spawn(async move {
            let begin = Instant::now();
            let measure = move || -> Vec<(VolumeId, u64)> {
                let measure = |id| (id, launcher.volumes.measure(id));
                ids.into_iter().map(measure).collect()
            };
            let bytes = tokio::task::spawn_blocking(measure).await;
            let measured = VolumeUsage {
                task,
                bytes: bytes.unwrap_or_default(),
                elapsed: begin.elapsed(),
            };
            let _ = notices
                .send(SupervisorEvent::VolumesMeasured(measured))
                .await;
        });
    }

    /// Lists the volumes that exceed their size in the task's status message.
    pub(super) fn handle_volume_usage(&mut self, measured: &VolumeUsage) {
        let delay = measured.elapsed.saturating_mul(MEASURE_DELAY_FACTOR);
        self.volumes.next_measurement = Instant::now().checked_add(delay);
        self.volumes.is_measuring = false;
        let Some(entry) = self.tasks.get(&measured.task) else {
            return;
        };
        let volumes = entry.order.iter().flat_map(|order| &order.volumes);
        let full = volumes.filter_map(|volume| {
            let label = &volume.label;
            let mut bytes = measured.bytes.iter();
            let (_, bytes) = bytes.find(|(id, _)| *id == label.id)?;
            let size = label.size.humanize();
            (*bytes > label.size.0).then(|| format!("{} ({})", label.name, size))
        });
        let full: Vec<String> = full.collect();
        let message = if full.is_empty() {
            String::new()
        } else {
            format!("volumes exceed their declared size: {}", full.join(", "))
        };
        self.handle_input(measured.task, Input::StatusMessage(message));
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
