//! Turns samples of connection tracking into the load of services.
//!
//! Only logged connections count, since the agents of a host share its connection tracking. Each
//! counts once its handshake is complete, so those that network policy denies never do.

use std::collections::{BTreeMap, HashMap};
use std::mem::{replace, take};
use std::net::SocketAddrV4;

use kelson_agent_catalog::{Catalog, InFlight};
use kelson_agent_network::{Syn, TrackedFlow};

use super::monitor::Targets;

/// The default size of Linux's own table.
const MAX_CONNECTIONS: usize = 262_144;

#[derive(Default)]
pub(super) struct Connections {
    /// By client and virtual IP.
    known: HashMap<(SocketAddrV4, SocketAddrV4), Known>,
    /// The open connections of the last sample.
    in_flight: Vec<InFlight>,
}

#[derive(Default)]
struct Known {
    /// The connections between these ports that are not counted yet.
    begun: u64,
    /// Whether it is kept for another sample. One that was just logged can miss the current one.
    is_live: bool,
}

impl Connections {
    pub(super) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    pub(super) fn add(&mut self, syn: &Syn) {
        if self.known.len() < MAX_CONNECTIONS {
            let known = self.known.entry((syn.client, syn.dialed)).or_default();
            (known.begun, known.is_live) = (known.begun + 1, true);
        }
    }

    pub(super) fn forget(&mut self, syn: &Syn) {
        if let Some(known) = self.known.get_mut(&(syn.client, syn.dialed)) {
            known.begun = 0;
        }
    }

    /// With `adopts`, it also counts the open connections that were not logged.
    pub(super) fn sample(
        &mut self,
        flows: Vec<TrackedFlow>,
        adopts: bool,
        targets: &Targets,
        catalog: &Catalog,
    ) {
        let mut sums = BTreeMap::<_, (u64, u64)>::new();
        for flow in flows {
            let key = (flow.client, flow.dialed);
            if adopts && flow.is_open {
                self.known.entry(key).or_default();
            }
            // Linux can track a connection for days after its task has vanished.
            let target = targets
                .get(flow.dialed.ip())
                .filter(|it| !it.tasks.is_empty());
            let Some((known, target)) = self.known.get_mut(&key).zip(target) else {
                continue;
            };
            known.is_live |= flow.is_open || !flow.is_assured;
            if flow.is_assured {
                let (open, begun) = sums
                    .entry((&target.service, target.task_at(flow.reached)))
                    .or_default();
                *open += u64::from(flow.is_open);
                *begun += take(&mut known.begun);
            }
        }
        self.known.retain(|_, it| replace(&mut it.is_live, false));
        self.known.shrink_to(self.known.len() * 4);
        let sums = sums.into_iter().filter(|it| it.1 != (0, 0));
        self.in_flight = sums
            .map(|((service, task), (open, begun))| {
                catalog.meter(service).sample(task, open, begun)
            })
            .collect();
    }
}
