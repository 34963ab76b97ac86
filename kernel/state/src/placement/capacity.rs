//! The free capacity of one agent, and how many tasks of a template fit into it.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::agent::PortRange;
use kelson_model::id::AgentId;
use kelson_model::namespace::Reservation;
use kelson_model::object::Namespace;
use kelson_model::resources::{Amount, Others, Resources};
use kelson_model::template::TaskTemplate;
use kelson_model::time::ClusterTime;

use super::devices::FreeDevices;
use super::matchers::attribute;
use crate::record::{Agent, HeldDevice};
use crate::state::{kept_from, note_use};

/// So many bytes of memory are as much as a thousandth of a cpu: 4 GiB go with one.
const MEMORY_OF_A_MILLI_CPU: u64 = (4 << 30) / 1000;

/// An agent among others: how many preferences it meets, how much it has left, and which it is. The
/// best comes last, and of equal ones the oldest.
pub type Place = (u32, u64, Reverse<AgentId>);

/// What one agent has left.
#[derive(Debug, Clone)]
pub struct Room {
    /// The agent that has this capacity.
    pub agent: Arc<Agent>,
    free: Resources,
    free_ports: u32,
    /// Ports asked for by their number that are kept for others.
    kept_ports: BTreeSet<u16>,
    /// Devices that are kept for others.
    kept_devices: Vec<HeldDevice>,
    /// The most that is free of one device of each sort, whatever is kept: whoever needs more is
    /// turned away at a glance.
    largest: Others,
    /// What is reserved there, with what of that is taken.
    reservations: Vec<Reservation>,
}

impl Room {
    /// What the tasks of an agent leave.
    pub fn of(agent: Arc<Agent>) -> Self {
        Self {
            free: agent.free(),
            free_ports: agent.free_ports(),
            kept_ports: BTreeSet::new(),
            kept_devices: Vec::new(),
            largest: FreeDevices::of(&agent).largest(),
            reservations: agent.reservations.clone(),
            agent,
        }
    }

    /// What an agent would have without any tasks.
    pub fn of_empty(agent: &Agent) -> Self {
        let mut empty = Agent {
            used: Resources::default(),
            used_ports: Default::default(),
            used_devices: Default::default(),
            ..agent.clone()
        };
        for one in &mut empty.reservations {
            one.used = Resources::default();
        }
        Self::of(Arc::new(empty))
    }

    /// The agent's sort key in the allocator's index.
    #[inline]
    pub fn place(&self) -> Place {
        (0, amount(&self.open_to(None)), Reverse(self.agent.id))
    }

    /// What tasks of a namespace may take; where none is named, what those of any may.
    #[inline]
    pub fn open_to(&self, namespace: Option<&Namespace>) -> Cow<'_, Resources> {
        if self.reservations.is_empty() {
            return Cow::Borrowed(&self.free);
        }
        let kept = kept_from(&self.reservations, &self.free, namespace);
        Cow::Owned(self.free.minus(&kept))
    }

    /// How much is left for tasks of a namespace.
    pub fn left_for(&self, namespace: &Namespace) -> u32 {
        u32::try_from(amount(&self.open_to(Some(namespace)))).unwrap_or(u32::MAX)
    }

    /// Whether there is more for tasks of a namespace than for those of any.
    #[inline]
    pub fn keeps_for(&self, namespace: &Namespace) -> bool {
        self.open_to(Some(namespace)) != self.open_to(None)
    }

    /// How many tasks of this size in a namespace take some of what is kept for them.
    pub fn count_kept(&self, wanted: &Resources, namespace: &Namespace) -> u32 {
        if self.reservations.is_empty() {
            return 0;
        }
        let kept = self.open_to(Some(namespace)).minus(&self.open_to(None));
        let parts = kept.parts_of(wanted).filter(|(_, wanted)| *wanted > 0);
        let counts = parts.map(|(kept, wanted)| kept.div_ceil(wanted));
        u32::try_from(counts.max().unwrap_or(0)).unwrap_or(u32::MAX)
    }

    /// The value of an attribute of the agent.
    #[inline]
    pub fn attribute(&self, name: &str) -> Option<&str> {
        attribute(&self.agent, name)
    }

    /// Whether there is room for these in a namespace, whatever else is asked for.
    #[inline]
    pub fn has_resources(&self, wanted: &Resources, namespace: &Namespace) -> bool {
        self.open_to(Some(namespace)).fits(wanted)
    }

    /// For how many tasks of this size in a namespace there would be room beside what `stays`, up
    /// to `most`; none where there is room for one as it is.
    pub fn could_have(
        &self,
        wanted: &Resources,
        most: u32,
        namespace: &Namespace,
        stays: &Resources,
    ) -> u32 {
        if self.has_resources(wanted, namespace) {
            return 0;
        }
        let all = self.agent.most_for(namespace).minus(stays);
        u32::try_from(all.count_of(wanted, most.into())).unwrap_or(most)
    }

    /// Takes all that is left for tasks of a namespace; what is reserved for others stays theirs.
    pub fn close(&mut self, namespace: &Namespace) {
        self.free = kept_from(&self.reservations, &self.free, Some(namespace));
        self.reservations
            .retain(|one| !namespace.is_within(&one.namespace));
    }

    /// For how many tasks of this shape in a namespace there is room, up to `most`.
    pub fn count_of(&self, template: &TaskTemplate, most: u32, namespace: &Namespace) -> u32 {
        let is_too_small = |(name, largest): (&Arc<str>, Amount)| {
            largest < template.resources.others.of(name).min(Amount::ONE)
        };
        if self.largest.iter().any(is_too_small) {
            return 0;
        }
        let open = self.open_to(Some(namespace));
        let by_amount = open.count_of(&template.resources, most.into());
        let most = u32::try_from(by_amount).unwrap_or(most);
        let given = self.pick_devices(&template.resources, most, namespace);
        let most = most.min(given.map_or(u32::MAX, |(count, _)| count));
        if most == 0 || template.ports.is_empty() {
            return most;
        }
        let is_used = |port: u16| {
            self.agent.used_ports.contains_key(&port) || self.kept_ports.contains(&port)
        };
        let range = self.agent.description.ports;
        if !has_free_ports(template, range, self.free_ports, is_used) {
            return 0;
        }
        if template.ports.iter().any(|port| port.port.is_some()) {
            return 1;
        }
        let each = u32::try_from(template.ports.len()).unwrap_or(u32::MAX);
        most.min(self.free_ports / each)
    }

    /// Whether nothing is known against a task of this shape: the machine starts tasks, and has its
    /// ports without one that something else there was seen to use.
    pub fn is_clear_for(&self, template: &TaskTemplate, now: ClusterTime) -> bool {
        let agent = &self.agent;
        if agent.unfit_until > now {
            return false;
        }
        if template.ports.is_empty() || agent.taken_ports.is_empty() {
            return true;
        }
        let seen = agent.taken_ports.iter();
        let is_strange =
            |port: &u16, until: &ClusterTime| *until > now && !agent.used_ports.contains_key(port);
        let strange: BTreeSet<u16> = seen
            .filter(|(port, until)| is_strange(port, until))
            .map(|(port, _)| *port)
            .collect();
        let count = u32::try_from(strange.len()).unwrap_or(u32::MAX);
        let clear = self.free_ports.saturating_sub(count);
        has_free_ports(template, agent.description.ports, clear, |port| {
            strange.contains(&port)
        })
    }

    /// The devices that tasks of this shape would be given, and for how many of `most` there are
    /// some; nothing where they need none.
    fn pick_devices(
        &self,
        wanted: &Resources,
        most: u32,
        namespace: &Namespace,
    ) -> Option<(u32, Vec<HeldDevice>)> {
        // In this order: few tasks need devices, and the agent's record lies elsewhere.
        if wanted.others.is_empty() || self.agent.description.devices.is_empty() {
            return None;
        }
        let mut free = FreeDevices::of(&self.agent);
        free.take(&self.kept_devices);
        free.keep(&kept_from(&self.reservations, &self.free, Some(namespace)));
        let mut given = Vec::new();
        for count in 0..most {
            let Ok(picked) = free.pick(wanted) else {
                return Some((count, given));
            };
            free.take(&picked);
            given.extend(picked);
        }
        Some((most, given))
    }

    /// Takes what so many tasks of this shape in a namespace take.
    pub fn take(&mut self, template: &TaskTemplate, count: u32, namespace: &Namespace) {
        let given = self.pick_devices(&template.resources, count, namespace);
        self.kept_devices
            .extend(given.into_iter().flat_map(|(_, given)| given));
        let taken = template.resources.times(count.into());
        self.free = self.free.minus(&taken);
        note_use(&mut self.reservations, namespace, |used| used.plus(&taken));
        let range = self.agent.description.ports;
        for port in &template.ports {
            self.kept_ports.extend(port.port);
            if is_of_range(port.port, range) {
                self.free_ports = self.free_ports.saturating_sub(count);
            }
        }
    }
}

/// How much there is, by whichever of cpus and memory is scarcer. Whatever fits into something has
/// no more than it.
#[inline]
pub fn amount(resources: &Resources) -> u64 {
    let by_memory = resources.memory.0 / MEMORY_OF_A_MILLI_CPU;
    resources.cpus.0.min(by_memory)
}

/// Whether an agent has the ports that a template asks for; `is_used` says which are held already.
pub fn has_free_ports(
    template: &TaskTemplate,
    range: PortRange,
    free_ports: u32,
    is_used: impl Fn(u16) -> bool,
) -> bool {
    let of_range = template
        .ports
        .iter()
        .filter(|port| is_of_range(port.port, range))
        .count();
    let fixed_are_free = template
        .ports
        .iter()
        .filter_map(|port| port.port)
        .all(|port| !is_used(port));
    u32::try_from(of_range).is_ok_and(|of_range| of_range <= free_ports) && fixed_are_free
}

/// Whether a port that is asked for takes one of the agent's range: a number in it, or whichever is
/// free.
fn is_of_range(port: Option<u16>, range: PortRange) -> bool {
    port.is_none_or(|number| (range.first..=range.last).contains(&number))
}
