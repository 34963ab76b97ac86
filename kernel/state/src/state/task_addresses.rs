//! Leases address blocks to agents, and assigns their addresses to containers.
//!
//! *Flow*: writes mark an agent as stale, and `lifecycle/task_network.rs` renews its lease at the
//! end of the entry. *Guarantees*: a block has one agent, and an address one group of tasks. Both
//! are allocated round-robin, so that reuse is late. Processes and simulated agents have no rows.

use core::net::IpAddr;

use imbl::{OrdMap, OrdSet};
use kelson_model::address_range::AddressRange;
use kelson_model::agent::AgentState;
use kelson_model::capability::Capability;
use kelson_model::cluster::CLUSTER;
use kelson_model::discovery::HOST_ID;
use kelson_model::id::{AgentId, Digest, TaskId, WorkloadId};
use kelson_model::object::ObjectKey;
use kelson_model::task_network::{Block, GROUP, NetworkSettings};

use super::{Records, State};
use crate::record::{Agent, BlockLease, TaskNetwork};

/// The right to update `block_leases` and `task_addresses`.
#[derive(Debug)]
pub struct Owner(());
const OWNER: Owner = Owner(());

/// With fewer free addresses an agent gets another block, whose routes then precede its tasks.
const MIN_FREE: usize = 16;
/// An agent returns an empty block if the others have this many free addresses.
const AMPLE_FREE: usize = 128;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct AddressIndex {
    holders: OrdSet<(IpAddr, TaskId)>,
    owners: OrdMap<Block, AgentId>,
    /// Empty between entries.
    stale: OrdSet<AgentId>,
    /// Whether a Cluster object was written. False between entries.
    are_settings_stale: bool,
}

impl AddressIndex {
    pub(super) fn from_records(records: &Records) -> Self {
        let leases = records.block_leases.iter();
        Self {
            holders: records
                .task_addresses
                .iter()
                .map(|(task, address)| (*address, *task))
                .collect(),
            owners: leases
                .flat_map(|(id, it)| it.blocks.iter().map(|block| (*block, *id)))
                .collect(),
            ..Self::default()
        }
    }
}

impl Agent {
    /// Whether it is a real agent whose containers can have task addresses.
    pub(crate) fn takes_blocks(&self) -> bool {
        let attributes = &self.description.attributes;
        self.state != AgentState::Gone
            && attributes.contains_key(HOST_ID)
            && attributes.contains_key(Capability::TASK_NETWORK.attribute)
            && !self.is_simulated()
    }
}

impl State {
    /// The stored record, or that of a cluster that never had task addresses.
    pub fn task_network(&self) -> TaskNetwork {
        self.task_network.unwrap_or_else(|| {
            let [.., a, b, c] = Digest::of(self.cluster.as_bytes()).number().to_be_bytes();
            let id = u32::from_be_bytes([0, a, b, c]);
            TaskNetwork {
                settings: NetworkSettings {
                    task_addresses: false,
                    ..NetworkSettings::default()
                },
                id,
                // Clusters on one host then rarely use the same block.
                next_block: id,
            }
        })
    }

    /// The settings of the task network that are in effect.
    pub fn network_settings(&self) -> NetworkSettings {
        self.task_network().settings
    }

    /// Whether new containers get task addresses.
    pub fn has_task_addresses(&self) -> bool {
        self.task_network
            .is_some_and(|it| it.settings.task_addresses)
    }

    /// The address of a live task.
    pub fn task_address(&self, task: TaskId) -> Option<IpAddr> {
        self.task_addresses.get(&task).copied()
    }

    /// The tasks that have an address: a main task and its sidecars.
    pub fn tasks_at(&self, address: IpAddr) -> impl Iterator<Item = TaskId> + '_ {
        self.holders(address, address).map(|it| it.1)
    }

    /// The blocks of an agent.
    pub fn blocks_of(&self, agent: AgentId) -> &[Block] {
        self.block_leases.get(&agent).map_or(&[], |it| &it.blocks)
    }

    fn holders(&self, first: IpAddr, last: IpAddr) -> impl Iterator<Item = &(IpAddr, TaskId)> {
        self.address_index
            .holders
            .range((first, TaskId(0))..=(last, TaskId(u64::MAX)))
    }

    pub(crate) fn has_tasks_in(&self, range: AddressRange) -> bool {
        let last = range.assignable().end.to_be_bytes();
        self.holders(range.parts().0.into(), last.into())
            .next()
            .is_some()
    }

    fn used_in(&self, block: Block) -> usize {
        let mut previous = None;
        let holders = self.holders(block.address(0), block.address(u8::MAX));
        holders
            .filter(|it| previous.replace(it.0) != Some(it.0))
            .count()
    }

    /// Whether a task has an address of an earlier setting.
    fn has_retired_addresses(&self) -> bool {
        let (network, holders) = (self.task_network(), &self.address_index.holders);
        let mut ends = holders.get_min().into_iter().chain(holders.get_max());
        ends.any(|it| !network.is_current(Block::of(it.0)))
    }

    pub(crate) fn put_task_network(&mut self, network: TaskNetwork) {
        self.records.task_network = Some(network);
        self.touch_all_leases();
        self.touch_all_services();
    }

    /// Marks the network settings as stale, if this object declares them.
    pub(super) fn touch_network_settings(&mut self, key: &ObjectKey) {
        self.address_index.are_settings_stale |= key.kind == CLUSTER;
    }

    pub(crate) fn touch_lease(&mut self, agent: AgentId) {
        if self.task_network.is_some() {
            self.address_index.stale.insert(agent);
        }
    }

    fn touch_all_leases(&mut self) {
        self.address_index.stale = self.agents.keys().copied().collect();
    }

    pub(crate) fn take_stale_lease(&mut self) -> Option<AgentId> {
        self.address_index.stale.remove_min()
    }

    pub(crate) fn take_stale_settings(&mut self) -> bool {
        std::mem::take(&mut self.address_index.are_settings_stale)
    }

    /// Leases and returns blocks as an agent needs them. Returns whether it lacks addresses.
    pub(crate) fn renew_lease(&mut self, agent: &Agent) -> bool {
        let (network, old) = (self.task_network(), self.blocks_of(agent.id).to_vec());
        let is_wanted = network.settings.task_addresses && agent.takes_blocks();
        let (mut current, mut retired): (Vec<Block>, Vec<Block>) = old
            .iter()
            .partition(|it| is_wanted && network.is_current(**it));
        // A node reaches the remaining tasks of an earlier setting from its own address there.
        let keeps_retired = agent.takes_blocks() && self.has_retired_addresses();
        retired.retain(|it| keeps_retired || self.used_in(*it) > 0);
        let size = Block::TASKS.len();
        let mut free: usize = current
            .iter()
            .map(|it| size.saturating_sub(self.used_in(*it)))
            .sum();
        let first = current.first().copied();
        current.retain(|it| {
            let is_spare =
                Some(*it) != first && free >= size + AMPLE_FREE && self.used_in(*it) == 0;
            free -= if is_spare { size } else { 0 };
            !is_spare
        });
        if is_wanted
            && free < MIN_FREE
            && let Some(block) = self.next_free_block()
        {
            current.push(block);
            free += size;
        }
        current.append(&mut retired);
        if current != old {
            self.put_blocks(agent.id, current);
        }
        is_wanted && free == 0
    }

    fn next_free_block(&mut self) -> Option<Block> {
        let network = self.records.task_network.as_mut()?;
        let (range, owners) = (network.settings.range, &self.address_index.owners);
        let indexes = (0..Block::count_in(range)).map(|it| network.next_block.wrapping_add(it));
        let (index, block) = indexes
            .map(|it| (it, Block::nth(range, it)))
            .find(|it| !owners.contains_key(&it.1))?;
        network.next_block = index.wrapping_add(1);
        Some(block)
    }

    fn put_blocks(&mut self, agent: AgentId, blocks: Vec<Block>) {
        let old = self
            .records
            .block_leases
            .write(OWNER)
            .remove(&agent)
            .unwrap_or_default();
        for returned in old.blocks.iter().filter(|it| !blocks.contains(it)) {
            self.address_index.owners.remove(returned);
            let waiting = Vec::from_iter(
                self.agents_with_conditions()
                    .filter(|it| it.lacks_addresses())
                    .map(|it| it.id),
            );
            self.address_index.stale.extend(waiting);
        }
        self.address_index
            .owners
            .extend(blocks.iter().map(|it| (*it, agent)));
        if !blocks.is_empty() {
            self.records.block_leases.write(OWNER).insert(
                agent,
                BlockLease {
                    blocks,
                    last: old.last,
                },
            );
        }
        self.touch_agent(agent);
    }

    /// The address for a new container: that of its group, or the next free one of its agent.
    ///
    /// # Errors
    /// None is free.
    pub(crate) fn pick_task_address(
        &mut self,
        agent: AgentId,
        workload: WorkloadId,
        group: Option<&String>,
    ) -> Result<Option<IpAddr>, String> {
        let Some(agent) = self
            .agents
            .get(&agent)
            .filter(|it| it.takes_blocks())
            .cloned()
        else {
            return Ok(None);
        };
        // A terminated task has no variables.
        if group.is_some()
            && let Some(peer) = self
                .tasks_on(agent.id)
                .find(|it| it.workload() == workload && it.variable(GROUP) == group)
        {
            return Ok(self.task_address(peer.id()));
        }
        if !self.has_task_addresses() {
            return Ok(None);
        }
        let address = self.next_free_address(agent.id).or_else(|| {
            self.renew_lease(&agent);
            self.next_free_address(agent.id)
        });
        let address = address.ok_or("no task address is free on the agent")?;
        if let Some(lease) = self.records.block_leases.write(OWNER).get_mut(&agent.id) {
            lease.last = Some(address);
        }
        Ok(Some(address))
    }

    /// An agent's free addresses, in the order of their next use.
    fn free_addresses(&self, agent: AgentId) -> impl Iterator<Item = IpAddr> + '_ {
        let network = self.task_network();
        let blocks = self
            .blocks_of(agent)
            .iter()
            .filter(move |it| network.is_current(**it));
        let all = blocks.flat_map(|block| Block::TASKS.map(move |it| block.address(it)));
        let last = self.block_leases.get(&agent).and_then(|it| it.last);
        let start = all
            .clone()
            .position(|it| Some(it) == last)
            .map_or(0, |it| it + 1);
        let rotated = all.clone().skip(start).chain(all.take(start));
        rotated.filter(move |it| self.tasks_at(*it).next().is_none())
    }

    fn next_free_address(&self, agent: AgentId) -> Option<IpAddr> {
        self.free_addresses(agent).next()
    }

    /// Gives an address to a task. After a restore, an unmanaged task brings its block along.
    pub(crate) fn hold_address(&mut self, agent: AgentId, task: TaskId, address: IpAddr) {
        self.records
            .task_addresses
            .write(OWNER)
            .insert(task, address);
        self.address_index.holders.insert((address, task));
        let block = Block::of(address);
        if !self.address_index.owners.contains_key(&block) && self.task_network().is_current(block)
        {
            self.put_blocks(agent, [self.blocks_of(agent), &[block]].concat());
        }
        self.touch_lease(agent);
    }

    pub(crate) fn release_address(&mut self, task: TaskId) {
        let Some(address) = self.task_address(task) else {
            return;
        };
        let had_retired = self.has_retired_addresses();
        self.records.task_addresses.write(OWNER).remove(&task);
        self.address_index.holders.remove(&(address, task));
        if had_retired && !self.has_retired_addresses() {
            self.touch_all_leases();
        } else if let Some(owner) = self.address_index.owners.get(&Block::of(address)) {
            self.touch_lease(*owner);
        }
    }

    /// Skips half of the free blocks and addresses, which lost entries would have used next.
    /// Agents then report those that are in use, with their unmanaged tasks.
    pub(super) fn skip_lost_addresses(&mut self) {
        let blocks = Block::count_in(self.network_settings().range) as usize;
        for _ in 0..blocks.saturating_sub(self.address_index.owners.len()) / 2 {
            self.next_free_block();
        }
        for (agent, lease) in OrdMap::clone(&self.block_leases) {
            let last = self
                .free_addresses(agent)
                .nth(self.free_addresses(agent).count() / 2);
            self.records
                .block_leases
                .write(OWNER)
                .insert(agent, BlockLease { last, ..lease });
        }
    }

    pub(super) fn broken_addresses(&self) -> Vec<String> {
        let (mut broken, index) = (Vec::new(), &self.address_index);
        if *index != AddressIndex::from_records(self) {
            broken.push("the index of task addresses does not match the records".to_owned());
        }
        if self
            .block_leases
            .values()
            .map(|it| it.blocks.len())
            .sum::<usize>()
            != index.owners.len()
        {
            broken.push("an address block is leased twice".to_owned());
        }
        for (id, address) in &self.task_addresses {
            let is_valid = match self.tasks.get(*id) {
                None => self.unknown_tasks.values().any(|it| it.contains_key(id)),
                Some(task) => {
                    let mut others = self
                        .tasks_at(*address)
                        .filter(|it| it != id)
                        .filter_map(|it| self.tasks.get(it));
                    let group = task.variable(GROUP);
                    !task.state().is_terminal()
                        && index.owners.get(&Block::of(*address)) == Some(&task.agent())
                        && others.all(|it| group.is_some() && it.variable(GROUP) == group)
                }
            };
            broken.extend((!is_valid).then(|| format!("{id} must not hold {address}")));
        }
        broken
    }
}
