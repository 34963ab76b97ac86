//! Objects that are not deployed until the user accepts a difference from their source.

use std::collections::BTreeMap;

use crate::tree::Node;
use crate::workload::Application;
use crate::yaml::Fields;

/// A namespace and a name.
type Name = (String, String);
/// The reasons of each object.
pub(crate) type Pending = BTreeMap<Name, Vec<String>>;

/// A way in which an object would be less private, persistent or protected than its source.
pub(crate) struct Hold {
    pub(crate) object: Name,
    pub(crate) at: Node,
    pub(crate) reason: String,
}

/// Reports the holds, and extends them to the workloads and Routes that need a pending workload.
pub(crate) fn decide(app: &mut Application, accepted: &[String]) -> Pending {
    let mut pending = Pending::new();
    for Hold { object, at, reason } in std::mem::take(&mut app.holds) {
        let name = &object.1;
        if accepted.contains(name) {
            app.note(&at, &format!("accepted for {name}: {reason}"));
            continue;
        }
        let message = format!("{name} is not deployed without --accept {name}: {reason}");
        app.action(&at, &message);
        pending.entry(object).or_default().push(message);
    }
    let mut queue = Vec::from_iter(pending.keys().cloned());
    while let Some((namespace, name)) = queue.pop() {
        let Some(at) = app.find(&namespace, &name).map(|it| it.main.at.clone()) else {
            continue;
        };
        let workloads = app.workloads.iter().filter(|it| {
            it.dependencies
                .iter()
                .any(|it| it.name == name && it.namespace == namespace)
        });
        let routes = app.routes.iter().filter(|it| {
            it.namespace == namespace
                && it
                    .rules
                    .iter()
                    .chain([&it.fields])
                    .any(|it| it.mentions("service", &name))
        });
        let mut dependents =
            Vec::from_iter(workloads.map(|it| (it.namespace.clone(), it.name.clone())));
        dependents.extend(routes.map(|it| (it.namespace.clone(), it.name.clone())));
        dependents.retain(|it| !pending.contains_key(it));
        for object in dependents {
            let message = format!("{} is not deployed, because it needs {name}", object.1);
            app.action(&at, &message);
            pending.insert(object.clone(), vec![message]);
            queue.push(object);
        }
    }
    pending
}
