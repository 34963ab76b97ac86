//! Replaces the Mesos-DNS names and virtual IPs of imported apps, whose zones Kelson does not have.

use std::collections::BTreeMap;

use crate::text::{is_identifier, span};
use crate::tree::Node;
use crate::workload::{Application, Env};
use crate::yaml::Fields;

/// The namespace and name of the workload that each address leads to.
pub(crate) type Names = BTreeMap<String, (String, String)>;

/// Returns whether the string names an app.
fn translate(
    text: &mut String,
    home: &str,
    names: &Names,
    at: &Node,
    app: &mut Application,
) -> bool {
    let is_letter = |it: char| is_identifier(it) || it == '-' || it == '.';
    let original = std::mem::take(text);
    let mut rest = original.as_str();
    while !rest.is_empty() {
        let (gap, after) = span(rest, |it| !is_letter(it));
        let word;
        (word, rest) = span(after, is_letter);
        let old = word.trim_end_matches('.').to_ascii_lowercase();
        let Some((namespace, name)) = names.get(&old) else {
            if old.ends_with(".mesos") || old.ends_with(".thisdcos.directory") {
                app.action(at, "a Mesos name here is not in the input; change it to NAME.NAMESPACE.kelson.internal");
            }
            text.extend([gap, word]);
            continue;
        };
        let zone = Vec::from_iter(namespace.rsplit('/')).join(".");
        let new = if namespace == home {
            name.clone()
        } else {
            format!("{name}.{zone}.kelson.internal")
        };
        app.note(at, &format!("replaced the address {old} with {new}"));
        text.extend([gap, &new]);
    }
    *text != original
}

/// Covers the workloads from the index `first` on.
pub(crate) fn translate_all(names: &Names, first: usize, app: &mut Application) {
    let mut workloads = app.workloads.split_off(first);
    for workload in &mut workloads {
        let home = workload.namespace.clone();
        for task in workload.tasks() {
            let checks = task
                .health
                .iter_mut()
                .chain(&mut task.readiness)
                .flat_map(|it| &mut it.command);
            let mut is_client = false;
            for word in task.command.iter_mut().chain(&mut task.args).chain(checks) {
                is_client |= translate(word, &home, names, &task.at, app);
            }
            for variable in &mut task.env {
                if let Env::Template(text) = &mut variable.value {
                    is_client |= translate(text, &home, names, &variable.at, app);
                }
            }
            if is_client && task.image.is_none() {
                task.run.set("dns", "cluster");
            }
        }
    }
    app.workloads.extend(workloads);
}
