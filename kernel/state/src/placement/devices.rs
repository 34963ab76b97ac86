//! Allocates an agent's devices, such as GPUs, to tasks.
//!
//! A resource may consist of individually identified devices. A task takes whole devices or a share
//! of one, never parts of two: a task that needs half a GPU cannot run on two quarters.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::agent::Devices;
use kelson_model::id::TaskId;
use kelson_model::object::Namespace;
use kelson_model::resources::{Amount, CustomResources, Resources};

use crate::record::{Agent, HeldDevice};
use crate::state::reserved_from;

/// The free share of each of an agent's devices, by resource and ID.
#[derive(Debug, Clone)]
pub struct FreeDevices<'a>(BTreeMap<&'a str, BTreeMap<&'a str, Amount>>);

impl<'a> FreeDevices<'a> {
    /// The shares that an agent's tasks leave free.
    pub fn new(agent: &'a Agent) -> Self {
        let mut free = Self(BTreeMap::new());
        for (resource, ids) in &agent.description.devices {
            let whole = ids.iter().map(|id| (id.as_str(), Amount::ONE));
            free.0.insert(resource, whole.collect());
        }
        for held in agent.used_devices.values() {
            free.take(held);
        }
        free
    }

    /// The free shares that are not reserved for other namespaces.
    pub fn available_to(agent: &'a Agent, namespace: Option<&Namespace>) -> Self {
        let mut free = Self::new(agent);
        if !free.0.is_empty() {
            free.exclude_reserved(&reserved_from(
                &agent.reservations,
                &agent.free(),
                namespace,
            ));
        }
        free
    }

    /// Excludes as many completely free devices as are reserved for others, from the end. Otherwise
    /// shares spread over all devices would leave them no whole one.
    pub(crate) fn exclude_reserved(&mut self, reserved: &Resources) {
        for (resource, ids) in &mut self.0 {
            let count = reserved.custom.get(resource).0 / Amount::ONE.0;
            let whole = ids.values_mut().rev().filter(|left| **left == Amount::ONE);
            let count = usize::try_from(count).unwrap_or(usize::MAX);
            whole.take(count).for_each(|left| *left = Amount(0));
        }
    }

    /// The free share of each device of a resource.
    pub fn amounts(&self, resource: &str) -> Vec<Amount> {
        let ids = self.0.get(resource).into_iter().flat_map(BTreeMap::values);
        ids.copied().collect()
    }

    /// The ids of these devices, in the same order.
    pub fn ids(&self, resource: &str) -> Vec<String> {
        let ids = self.0.get(resource).into_iter().flat_map(BTreeMap::keys);
        ids.map(|id| (*id).to_owned()).collect()
    }

    /// The largest free share of one device, per resource.
    pub(crate) fn largest(&self) -> CustomResources {
        let max = |ids: &BTreeMap<&str, Amount>| ids.values().copied().max().unwrap_or_default();
        let all = self.0.iter();
        all.map(|(name, ids)| (Arc::from(*name), max(ids)))
            .collect()
    }

    /// Subtracts the shares that a task holds.
    pub(crate) fn take(&mut self, held: &[HeldDevice]) {
        for device in held {
            let ids = self.0.get_mut(device.resource.as_str());
            if let Some(left) = ids.and_then(|ids| ids.get_mut(device.id.as_str())) {
                left.0 = left.0.saturating_sub(device.share.0);
            }
        }
    }

    /// Picks devices for a task. A share goes to the best-fitting device, which keeps whole ones
    /// free. A plain counted resource needs no devices.
    ///
    /// # Errors
    /// Names the resource for which no device fits.
    pub fn pick(&self, wanted: &Resources) -> Result<Vec<HeldDevice>, String> {
        let mut picked = Vec::new();
        for (resource, amount) in wanted.custom.iter() {
            let Some(ids) = self.0.get(&**resource) else {
                continue;
            };
            if !amount.is_device_amount() {
                let less = Amount(amount.0 - amount.0 % Amount::ONE.0);
                let more = Amount(less.0.saturating_add(Amount::ONE.0));
                return Err(format!(
                    "a task can use whole {resource} or a share of one, not {amount}: request {less} or {more}"
                ));
            }
            let share = amount.min(Amount::ONE);
            let enough = ids.iter().filter(|(_, left)| **left >= share);
            let mut enough: Vec<(Amount, &str)> = enough.map(|(id, left)| (*left, *id)).collect();
            enough.sort_unstable();
            let count = usize::try_from(amount.0.div_ceil(Amount::ONE.0)).unwrap_or(usize::MAX);
            if enough.len() < count {
                return Err(format!(
                    "the agent's {resource} with {share} free: {}, needed: {count}",
                    enough.len()
                ));
            }
            let best = enough.into_iter().take(count);
            picked.extend(best.map(|(_, id)| HeldDevice {
                resource: (**resource).to_owned(),
                id: id.to_owned(),
                share,
            }));
        }
        Ok(picked)
    }
}

/// The devices that a task was given, by the names of their resources.
pub(crate) fn devices_of(agent: &Agent, task: TaskId) -> Devices {
    let mut devices = Devices::new();
    let held = agent.used_devices.get(&task);
    for device in held.into_iter().flat_map(|held| held.iter()) {
        let ids = devices.entry(device.resource.clone()).or_default();
        ids.push(device.id.clone());
    }
    devices
}

/// Describes each device that is allocated beyond its capacity.
pub(crate) fn oversubscribed_devices(agent: &Agent) -> Vec<String> {
    let mut taken: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for device in agent.used_devices.values().flat_map(|held| held.iter()) {
        let name = (device.resource.as_str(), device.id.as_str());
        *taken.entry(name).or_default() += device.share.0;
    }
    let overfull = taken
        .into_iter()
        .filter(|(_, share)| *share > Amount::ONE.0);
    overfull
        .map(|((resource, id), share)| {
            let share = Amount(share);
            format!("{} gives {share} of {id}, one of its {resource}", agent.id)
        })
        .collect()
}
