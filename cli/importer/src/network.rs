//! Makes each alias and service port lead to one place.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::task_network::is_valid_alias;

use crate::workload::{Application, Workload};

const MAX_ALIASES: usize = 16;

/// Moves a default service port that another port has.
fn deduplicate(workload: &mut Workload, app: &mut Application) {
    let mut taken = BTreeSet::from_iter(
        workload
            .ports()
            .filter_map(|it| Some((it.service?, it.is_udp))),
    );
    for task in workload.tasks() {
        for port in task.ports.iter_mut().filter(|it| it.service.is_none()) {
            if let Some(number) = port.served().filter(|it| !taken.insert((*it, port.is_udp))) {
                port.service = (40000..).find(|it| taken.insert((*it, port.is_udp)));
                let message = format!(
                    "port {} got another servicePort, because {number} is taken",
                    port.name
                );
                app.note(&task.at, &message);
            }
        }
    }
}

pub(crate) fn connect(app: &mut Application) {
    let mut workloads = std::mem::take(&mut app.workloads);
    let mut owners = BTreeMap::from_iter(
        workloads
            .iter()
            .map(|it| ((it.namespace.clone(), it.name.clone()), it.name.clone())),
    );
    for workload in &mut workloads {
        deduplicate(workload, app);
        let name = workload.name.clone();
        for alias in std::mem::take(&mut workload.aliases) {
            let key = (workload.namespace.clone(), alias.clone());
            let problem = match owners.get(&key) {
                Some(owner) if *owner == name => continue,
                Some(owner) => format!("it leads to {owner}"),
                None if !is_valid_alias(&alias) => {
                    "it is not a DNS name of at most 63 characters".to_owned()
                }
                None if workload.aliases.len() == MAX_ALIASES => {
                    format!("a workload has at most {MAX_ALIASES} aliases")
                }
                None => {
                    owners.insert(key, name.clone());
                    workload.aliases.push(alias);
                    continue;
                }
            };
            let message = format!(
                "the name {alias} does not lead to {name}: {problem}; make its clients use {name}"
            );
            app.action(&workload.main.at, &message);
        }
    }
    app.workloads = workloads;
}
