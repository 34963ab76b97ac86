//! Reports the objects that an application depends on and that have no counterpart.

use super::objects::Objects;
use super::workloads::Converted;
use crate::workload::Application;

/// Parts of the names of custom kinds that keep clients out.
const PROTECTIVE: [&str; 4] = [
    "NetworkPolicy",
    "Authorization",
    "Authentication",
    "SecurityGroup",
];

pub(super) fn report(objects: &Objects, all: &[Converted<'_>], app: &mut Application) {
    for object in objects
        .0
        .iter()
        .filter(|it| it.is_custom() && !super::gateway::is_converted(it))
    {
        let (kind, name) = (&object.kind, &object.name);
        if PROTECTIVE.iter().any(|it| kind.contains(it)) {
            let is_global = ["Global", "Cluster", "Admin"]
                .iter()
                .any(|it| kind.contains(it));
            for (it, _) in all
                .iter()
                .filter(|it| is_global || it.0.namespace == object.namespace)
            {
                let reason = format!(
                    "{kind} {name} may protect it, and is not converted; write a NetworkPolicy or network.allowFrom"
                );
                app.hold(&it.namespace, &it.name, &object.node, &reason);
            }
        } else if !object.group().starts_with("monitoring.") {
            app.action(
                &object.node,
                &format!(
                    "{kind} {name} needs a Kubernetes controller; provide what it would create"
                ),
            );
        }
    }
}
