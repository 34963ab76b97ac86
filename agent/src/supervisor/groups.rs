//! The start order within a group of containers, and the volumes that its tasks share.

use kelson_agent_core::{TaskOrder, VolumeOrder};
use kelson_model::id::TaskId;

use super::Supervisor;

impl Supervisor {
    /// The other tasks of a group, and whether their main program has started.
    fn peers(&self, order: &TaskOrder) -> Vec<(&TaskOrder, bool)> {
        let group = order.group();
        if group.is_none() {
            return Vec::new();
        }
        let all = self
            .tasks
            .values()
            .filter_map(|it| Some((it.order.as_ref()?, it.machine.pid().is_some())));
        all.filter(|(peer, _)| peer.task != order.task && peer.group() == group)
            .collect()
    }

    /// The volumes of the started tasks of a group.
    pub(super) fn group_volumes(&self, order: &TaskOrder) -> Vec<VolumeOrder> {
        let started = self
            .peers(order)
            .into_iter()
            .filter(|(_, has_started)| *has_started);
        started
            .flat_map(|(peer, _)| peer.slot_volumes().cloned())
            .collect()
    }

    /// What a task waits for: the init steps of an earlier task of its group, or a shared volume.
    pub(super) fn awaited_in_group(&self, task: TaskId) -> Option<String> {
        let order = self
            .tasks
            .get(&task)?
            .order
            .as_ref()
            .filter(|it| it.group().is_some())?;
        for (peer, has_started) in self.peers(order) {
            if peer.task < task && !has_started && !peer.template.init.is_empty() {
                return Some(format!("waiting for the init steps of {}", peer.name));
            }
        }
        let available = [
            order.slot_volumes().cloned().collect(),
            self.group_volumes(order),
        ]
        .concat();
        let mut wanted = order
            .template
            .runs()
            .flat_map(|run| &run.mounts)
            .flat_map(|it| &it.volume);
        let name = wanted.find(|name| available.iter().all(|it| it.label.name != **name))?;
        Some(format!(
            "waiting for the task of its group that has the volume \"{name}\""
        ))
    }
}
