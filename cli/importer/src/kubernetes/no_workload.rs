//! Explains why an input has no workload.

use super::objects::WORKLOADS;
use crate::Level;
use crate::input::NO_KIND;
use crate::tree::Node;
use crate::workload::Application;

const MAX_OBJECTS: usize = 10;

/// Reports the objects whose `kind` is missing or is not a workload's.
pub(crate) fn explain_no_workload(documents: &[Node], app: &mut Application) {
    for skipped in app.findings.iter_mut().filter(|it| it.message == NO_KIND) {
        skipped.level = Level::Error;
    }
    let mut objects = Vec::from_iter(documents.iter().flat_map(
        |it| match it.get("items").items() {
            [] => vec![it.clone()],
            items => items.to_vec(),
        },
    ));
    let has_pods = |it: &Node| {
        it.first(&["spec.template", "spec.jobTemplate", "spec.containers"])
            .exists()
    };
    if objects.iter().any(has_pods) {
        objects.retain(has_pods);
    }
    for object in objects.iter().take(MAX_OBJECTS) {
        let kind = object.get("kind");
        match kind.peek() {
            None => app.error(object, NO_KIND),
            Some(name) if WORKLOADS.contains(&name.as_str()) => {}
            Some(name) => {
                let known = WORKLOADS.join(", ");
                app.error(
                    &kind,
                    &format!("`kind: {name}` is not one of the workload kinds: {known}"),
                );
            }
        }
    }
}
