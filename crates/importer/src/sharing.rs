//! Reports storage that was shared in the source system, since a volume belongs to one task.

use std::collections::BTreeMap;

use crate::workload::{Application, Origin};

/// The remedy for storage that is no longer shared.
pub(crate) const ADVICE: &str = "use a sidecar or a hostPath mount to share data";
const MAX_LISTED: usize = 5;

pub(crate) fn report(app: &mut Application) {
    let mut groups: BTreeMap<String, Vec<(String, Origin)>> = BTreeMap::new();
    for workload in &mut app.workloads {
        for origin in std::mem::take(&mut workload.main.origins) {
            let prefix = if origin.is_replicated {
                "the instances of "
            } else {
                ""
            };
            let user = format!("{prefix}{}:{}", workload.name, origin.path);
            groups
                .entry(origin.name.clone())
                .or_default()
                .push((user, origin));
        }
    }
    for (name, group) in groups {
        let is_shared = group.len() > 1 || group.iter().any(|it| it.1.is_replicated);
        if !is_shared || group.iter().all(|it| it.1.is_copy) {
            continue;
        }
        let mut users = Vec::from_iter(group.iter().take(MAX_LISTED).map(|it| it.0.as_str()));
        users.extend((group.len() > MAX_LISTED).then_some("others"));
        let message = format!(
            "{name} was shared by {}, which no longer see each other's writes; {ADVICE}",
            users.join(" and ")
        );
        for (_, origin) in &group {
            app.action(&origin.at, &message);
        }
    }
}
