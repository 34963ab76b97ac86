//! Chooses the port of a task's default readiness check.
//!
//! It is derived when a task is assigned and never stored, so it is no part of the task's version.

use std::collections::BTreeSet;

use kelson_model::object::ObjectKey;
use kelson_model::restart::RestartRule;
use kelson_model::route::ROUTE;
use kelson_model::template::Protocol;

use super::{State, find_template};
use crate::tasks::TaskRef;

impl State {
    /// The port that must accept connections before a task without a check is ready: the first that
    /// a Route uses, or else the only TCP port of a server. A check from the image may not exist,
    /// so the agent decides about that.
    pub fn default_readiness_port(&self, task: TaskRef<'_>) -> Option<String> {
        let object = self.object_of(task.workload())?;
        let template = find_template(object, task)?;
        let tcp = template.ports.iter();
        let tcp = Vec::from_iter(tcp.filter(|it| it.protocol != Some(Protocol::Udp)));
        if tcp.is_empty() || template.checks().any(|it| !it.image) {
            return None;
        }
        // A kind names its servers by restarting them in place. Its other tasks run to completion.
        let kind = self.template_reader(&object.key).kind?;
        if let Some(rule) = RestartRule::of(kind).ok()? {
            let generation = object.generation_of(task.generation());
            let spec = generation.map_or(&object.spec, |it| &it.spec).value();
            if !rule.selects(kind, &spec, usize::try_from(task.template()).ok()?) {
                return None;
            }
            if let [only] = tcp.as_slice() {
                return Some(only.name.clone());
            }
        }
        let routed = self.routed_ports(&object.key);
        let port = tcp.into_iter().find(|it| routed.contains(&it.name))?;
        Some(port.name.clone())
    }

    /// The names of a workload's ports that Routes use.
    fn routed_ports(&self, workload: &ObjectKey) -> BTreeSet<String> {
        let first = ObjectKey::new(ROUTE, workload.namespace.clone(), "");
        let routes = self
            .objects
            .range(first..)
            .take_while(|(key, _)| key.kind == ROUTE && key.namespace == workload.namespace);
        let mut ports = BTreeSet::new();
        for route in routes.filter_map(|(_, it)| self.route(it)) {
            let own = route
                .backends()
                .filter(|(_, it)| it.service == workload.name);
            ports.extend(own.map(|(_, it)| it.port));
        }
        ports
    }
}
