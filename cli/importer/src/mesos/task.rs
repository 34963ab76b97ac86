//! What Marathon and Chronos share: resources, volumes, downloads and constraints.

use crate::text::{self, MI, base_name, quote};
use crate::tree::Node;
use crate::workload::{Application, Task, Workload};
use crate::yaml::{Fields, Yaml, map};

pub(super) fn mebibytes(node: &Node) -> Option<u64> {
    node.number()
        .map(|it| (it * MI as f64) as u64)
        .filter(|it| *it > 0)
}

pub(super) fn resources(node: &Node, task: &mut Task) {
    task.cpus = node.get("cpus").number();
    task.memory = mebibytes(&node.get("mem"));
    task.resources
        .set("disk", mebibytes(&node.get("disk")).map(text::size));
    task.resources
        .set("gpus", node.get("gpus").number().filter(|it| *it > 0.0));
}

pub(super) fn host_mount(host: &str, path: &str, is_read_only: bool, at: &Node, task: &mut Task) {
    if task.image.is_none() || !host.starts_with('/') || !path.starts_with('/') {
        at.reject("a host mount needs a container and absolute paths");
        return;
    }
    let trimmed = |it: &str| format!("/{}", it.trim_matches('/'));
    task.mounts.push(map! {"hostPath" => trimmed(host), "path" => trimmed(path), "readOnly" => is_read_only.then_some(true)});
}

/// A path in the Mesos sandbox, or an absolute one in a container.
pub(super) fn task_path(path: &str, task: &Task) -> String {
    match task.image {
        Some(_) if path.starts_with('/') => path.to_owned(),
        Some(_) => format!("/mnt/mesos/sandbox/{path}"),
        None => path.trim_start_matches('/').to_owned(),
    }
}

pub(super) fn volumes(container: &Node, task: &mut Task) {
    let all = container.get("volumes");
    let field = |node: &Node, key| node.get(key).peek().unwrap_or_default();
    let is_persistent = |name: &str| {
        all.items()
            .iter()
            .any(|it| it.get("persistent").exists() && field(it, "containerPath") == name)
    };
    let mut mapped = Vec::new();
    for node in all.items().iter().filter(|it| !it.get("secret").exists()) {
        let path = node.get("containerPath").text().unwrap_or_default();
        node.get("mode").is(&["RW"]);
        if node.get("persistent").exists() {
            // A second entry mounts the sandbox directory at its real path.
            let mounted = all.items().iter().find(|it| field(it, "hostPath") == path);
            let target = task_path(
                &mounted.map_or(path.clone(), |it| field(it, "containerPath")),
                task,
            );
            node.get("persistent.type").is(&["root"]);
            task.add_volume(
                &path,
                &target,
                mebibytes(&node.get("persistent.size")),
                node,
            );
        } else if let Some(host) = node.get("hostPath").text() {
            if !is_persistent(&host) {
                host_mount(&host, &path, node.get("mode").is(&["RO"]), node, task);
            } else if mapped.contains(&host) && task.image.is_none() {
                node.reject("a process has one mount point for a volume");
            } else if mapped.contains(&host) {
                let is_read_only = node.get("mode").is(&["RO"]);
                task.mounts.push(map! {"volume" => text::name(&host), "path" => task_path(&path, task), "readOnly" => is_read_only.then_some(true)});
            } else {
                mapped.push(host);
            }
        } else {
            node.reject("only host and local persistent volumes are converted");
        }
    }
}

/// `run.artifacts` needs a checksum, which Mesos lacks, so a process downloads in an init step.
pub(super) fn fetch(entries: &[Node], workload: &mut Workload, app: &mut Application) {
    let mut lines = Vec::new();
    for entry in entries {
        let Some(url) = entry.text().or_else(|| entry.get("uri").text()) else {
            continue;
        };
        if workload.main.image.is_some()
            || !["http://", "https://", "ftp://", "file://"]
                .iter()
                .any(|it| url.starts_with(it))
        {
            entry.reject("add it to run.artifacts, with an HTTP URL and its sha256");
            continue;
        }
        let named = entry.first(&["destPath", "outputFile"]).text();
        let file =
            named.unwrap_or_else(|| base_name(url.split('?').next().unwrap_or(&url)).to_owned());
        let is = |ends: &[&str]| ends.iter().any(|it| file.ends_with(it));
        let extracts = entry.get("extract").boolean() != Some(false);
        entry.get("cache").is(&["false"]);
        lines.push(format!(
            "curl -fsSL --create-dirs -o {} {}",
            quote(&file),
            quote(&url)
        ));
        if entry.get("executable").is_true() {
            lines.push(format!("chmod +x {}", quote(&file)));
        } else if extracts
            && is(&[
                ".tar", ".tgz", ".tar.gz", ".tbz2", ".tar.bz2", ".txz", ".tar.xz",
            ])
        {
            lines.push(format!("tar -xf {}", quote(&file)));
        } else if extracts && is(&[".zip"]) {
            lines.push(format!("unzip -oq {}", quote(&file)));
        }
        app.note(entry, "an init step downloads this with curl; use run.artifacts with a sha256 to verify and cache it");
    }
    if let Some(at) = entries.first().filter(|_| !lines.is_empty()) {
        let mut step = Task::new(at, "fetch");
        step.run_script(&lines.join(" && "));
        workload.init.push(step);
    }
}

/// A regular expression as a Kelson pattern, if it has only literals, `.*`, `|` and digit ranges.
fn pattern(regex: &str) -> Option<String> {
    let bare = regex.trim_start_matches('^').trim_end_matches('$');
    let bare = bare
        .strip_prefix('(')
        .and_then(|it| it.strip_suffix(')'))
        .unwrap_or(bare);
    let mut alternatives = Vec::new();
    for part in bare.split('|') {
        let part = part.replace(".*", "\0").replace("\\.", ".");
        let range = part
            .split_once('[')
            .and_then(|(before, rest)| Some((before, rest.split_once(']')?)));
        match range.map(|(before, (class, after))| (before, Vec::from_iter(class.chars()), after)) {
            Some((before, class, after)) => {
                let [first, '-', last] = class.as_slice() else {
                    return None;
                };
                alternatives.extend(
                    (*first..=*last)
                        .take(64)
                        .map(|it| format!("{before}{it}{after}")),
                );
            }
            None => alternatives.push(part),
        }
    }
    let joined = alternatives.join("|");
    (!joined.is_empty() && !joined.contains(|it| "[](){}+?*\\^$".contains(it)))
        .then(|| joined.replace('\0', "*"))
}

fn constraint(node: &Node) -> Option<Yaml> {
    let part = |index: usize, key| {
        node.items()
            .get(index)
            .cloned()
            .unwrap_or_else(|| node.get(key))
            .peek()
    };
    let (field, value) = (
        part(0, "fieldName")?,
        part(2, "value").filter(|it| !it.is_empty()),
    );
    let (operator, operand): (_, Yaml) =
        match (part(1, "operator")?.to_ascii_uppercase().as_str(), value) {
            ("UNIQUE", _) => ("unique", true.into()),
            ("CLUSTER", None) => ("cluster", true.into()),
            ("CLUSTER" | "IS" | "EQUALS", Some(value)) => ("is", value.into()),
            // Marathon's operand is the number of values, and Kelson's the allowed skew.
            ("GROUP_BY", _) => ("groupBy", 1u64.into()),
            ("MAX_PER", Some(value)) => ("maxPer", value.parse::<u64>().ok()?.into()),
            ("LIKE", Some(value)) => ("like", pattern(&value)?.into()),
            ("UNLIKE", Some(value)) => ("unlike", pattern(&value)?.into()),
            _ => return None,
        };
    let field = field.trim_start_matches('@');
    Some(
        map! {"attribute" => if field == "hostname" { "machine" } else { field }, operator => operand},
    )
}

pub(super) fn constraints(list: &Node, workload: &mut Workload) {
    for node in list.items() {
        match constraint(node) {
            Some(constraint) => {
                node.accept();
                workload.constraints.push(constraint);
            }
            None => node
                .reject("an unknown operator, or a regular expression that * and | cannot express"),
        }
    }
}
