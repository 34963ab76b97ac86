//! Chooses a Service's desired slots. They are 0 to `instances` - 1 unless it sets `killSelection`
//! or `autoscale`; then they are the slots of the retained tasks plus the lowest free ones.

use std::collections::BTreeMap;

use kelson_sdk::{BySlot, Cluster, Task, Work};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::spec::Spec;
use crate::view::TargetVersion;

/// Maximum number of instances for which agent attributes are read, which costs fuel.
const MAX_BALANCED: usize = 4000;

/// Which instances to stop first when scaling down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Selection {
    /// Those with the highest slots.
    #[default]
    #[serde(skip)]
    Highest,
    /// Those that were started last.
    Youngest,
    /// Those that were started first.
    Oldest,
}

/// The slots that should have a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DesiredSlots {
    instances: u32,
    /// In order; empty where they have no gaps.
    slots: Vec<u32>,
}

impl DesiredSlots {
    /// The slots from 0 on.
    pub fn contiguous(instances: u32) -> Self {
        Self {
            instances,
            slots: Vec::new(),
        }
    }

    /// Selects the most valuable slots. The others have no live task afterwards, so the selection
    /// is stable. `new_share` is how many slots with the target version to retain.
    pub(crate) fn select(
        spec: &Spec,
        tasks: &[&Task],
        new_share: Option<u32>,
        work: &mut Work<'_, '_>,
    ) -> Self {
        let (instances, cluster) = (spec.instances, work.cluster);
        let rank = |task: &&Task| Rank {
            value: TaskValue::for_task(task, cluster),
            version: VersionValue::Neutral,
            before: 0,
            age: match spec.selection {
                Selection::Highest => spec.autoscale.as_ref().map_or(0, |it| it.idleness_of(task)),
                Selection::Youngest => task.id,
                Selection::Oldest => u64::MAX - task.id,
            },
            slot: task.slot,
            agent: task.agent,
        };
        work.spend(tasks.len() / 2);
        let wanted = usize::try_from(instances).unwrap_or(usize::MAX);
        let by_slot = BySlot(tasks);
        let mut ranks: Vec<_> = by_slot.filter_map(|it| it.iter().map(rank).min()).collect();
        if ranks.len() > wanted {
            if let Some(share) = new_share {
                let target = TargetVersion::for_workload(&work.row).template_id;
                rank_versions(&mut ranks, tasks, target, (share, instances));
            }
            if let Some(attribute) = spec
                .group_by
                .as_ref()
                .filter(|_| ranks.len() <= MAX_BALANCED)
            {
                balance(&mut ranks, attribute, work);
            }
            ranks.select_nth_unstable(wanted);
            ranks.truncate(wanted);
        }
        let mut slots: Vec<u32> = ranks.into_iter().map(|rank| rank.slot).collect();
        slots.sort_unstable();
        if slots.last().is_none_or(|last| *last < instances) {
            return Self::contiguous(instances);
        }
        let free = (0..instances).filter(|slot| slots.binary_search(slot).is_err());
        let free: Vec<u32> = free.take(wanted - slots.len()).collect();
        slots.extend(free);
        slots.sort_unstable();
        Self { instances, slots }
    }

    /// Adds slots without a live task to the sorted `chosen`, until `count` desired slots are in
    /// it. A canary's share then grows with a scale-up without replacing any task.
    pub(crate) fn add_vacant(&self, chosen: &mut Vec<u32>, count: u32, tasks: &[&Task]) {
        let live = Vec::from_iter(tasks.iter().filter(|it| it.is_live()).map(|it| it.slot));
        let (present, others): (Vec<u32>, Vec<u32>) = self
            .slots()
            .partition(|it| chosen.binary_search(it).is_ok());
        let missing = usize::try_from(count)
            .unwrap_or(usize::MAX)
            .saturating_sub(present.len());
        chosen.extend(
            others
                .into_iter()
                .filter(|it| live.binary_search(it).is_err())
                .take(missing),
        );
        chosen.sort_unstable();
    }

    /// Whether there are gaps.
    pub(crate) fn has_gaps(&self) -> bool {
        !self.slots.is_empty()
    }

    /// The slots, in order.
    pub(crate) fn slots(&self) -> impl Iterator<Item = u32> {
        let first = if self.has_gaps() { 0 } else { self.instances };
        (0..first).chain(self.slots.iter().copied())
    }
}

/// A slot's retention rank. The lowest are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    value: TaskValue,
    version: VersionValue,
    /// The number of earlier slots with the same `groupBy` value.
    before: u32,
    age: u64,
    slot: u32,
    agent: u32,
}

/// The value of a slot to the rollout in progress, highest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum VersionValue {
    WithinShare,
    Neutral,
    BeyondShare,
}

/// Keeps a scale-down from undoing a rollout, or from raising the share of a canary.
fn rank_versions(
    ranks: &mut [Rank],
    tasks: &[&Task],
    template_id: u64,
    (share, instances): (u32, u32),
) {
    let new = tasks
        .iter()
        .filter(|it| it.template_id == template_id && !it.is_stop_asked);
    let new = Vec::from_iter(new.map(|it| it.slot));
    ranks.sort_unstable();
    let updated = ranks
        .iter_mut()
        .filter(|it| new.binary_search(&it.slot).is_ok());
    for (rank, index) in updated.zip(0_u32..) {
        rank.version = if index < share {
            VersionValue::WithinShare
        } else {
            VersionValue::BeyondShare
        };
        // Dropping a failing canary would restart its deadline in another slot.
        if index == 0 && share < instances {
            rank.value = TaskValue::Serves;
        }
    }
}

/// Ranks slots round-robin across the values of an attribute.
fn balance(ranks: &mut [Rank], attribute: &str, work: &mut Work<'_, '_>) {
    let mut values: BTreeMap<u32, Option<String>> = BTreeMap::new();
    let mut counts: BTreeMap<Option<String>, u32> = BTreeMap::new();
    ranks.sort_unstable();
    for rank in ranks.iter_mut() {
        let value = values.entry(rank.agent).or_insert_with(|| {
            let mut all = work.turn.read.attributes(rank.agent).into_iter();
            all.find_map(|(name, value)| (name == attribute).then_some(value))
        });
        let count = counts.entry(value.clone()).or_default();
        rank.before = *count;
        *count += 1;
    }
    work.spend(ranks.len() + 3 * values.len());
}

/// The value of keeping a task, highest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TaskValue {
    Serves,
    HasToMove,
    Starting,
    Failed,
    Stopped,
}

impl TaskValue {
    fn for_task(task: &Task, cluster: &Cluster) -> Self {
        if !task.is_live() {
            return if task.is_stop_asked {
                Self::Stopped
            } else {
                Self::Failed
            };
        }
        if !cluster.is_working(task) {
            Self::Starting
        } else if cluster.has_to_go(task) {
            Self::HasToMove
        } else {
            Self::Serves
        }
    }
}
