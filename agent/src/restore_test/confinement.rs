//! Derives the order of a restore test's copy from that of the original task.
//!
//! *Guarantees*: the copy has a network namespace with only loopback, a sandbox or a container, and
//! scratch volumes in place of all others. It gets no device, no added capability, and no host path
//! through which it could write or connect. Its shim stops it if the agent is gone.
//!
//! *Caveats*: a socket that appears in a read-only host path after the start is not noticed.

use std::fs;
use std::path::{Path, PathBuf};

use kelson_agent_core::{CopyOf, TaskOrder};
use kelson_model::grants::is_default_capability;
use kelson_model::id::TaskId;
use kelson_model::quantity::Millis;
use kelson_model::template::{LeaseExpiryPolicy, NetworkMode, SandboxLevel};
use kelson_restic::TaskCopy;

use crate::volumes::Volumes;

/// The ID of the copy. An agent runs one test at a time.
pub(super) const COPY: TaskId = kelson_agent_proxy::vip::OFFLINE_TASK;
/// A larger tree is not searched for sockets, and so is not mounted.
const MAX_SEARCHED_ENTRIES: usize = 100_000;
/// Its data is discarded, so it need not stop cleanly.
const STOP_GRACE: Millis = Millis(1000);

/// Turns an order into that of its copy. Volume number `n` becomes scratch volume `n`. Blocks.
pub(super) fn confine(
    mut order: TaskOrder,
    copy: &TaskCopy,
    is_default_isolated: bool,
) -> TaskOrder {
    let (is_container, template) = (order.is_container(), &mut order.template);
    let is_isolated = template
        .run
        .sandbox
        .map_or(is_default_isolated, |it| it == SandboxLevel::Isolated);
    order.copy_of = Some(CopyOf {
        task: copy.task,
        address: copy.address,
        uses_host_programs: !is_container && !is_isolated,
        is_low_priority: copy.is_low_priority,
    });
    match is_container {
        true => template.run.network = Some(NetworkMode::Private),
        false => template.run.sandbox = Some(SandboxLevel::Isolated),
    }
    (template.unreachable.tasks, template.stop.grace) = (LeaseExpiryPolicy::Fence, STOP_GRACE);
    let steps = template.init.iter_mut().map(|it| &mut it.run);
    for run in steps.chain([&mut template.run]) {
        run.devices.clear();
        run.capabilities.add.retain(|it| is_default_capability(it));
        run.mounts.retain(|mount| {
            let path = mount.host_path.as_deref().map(Path::new);
            path.is_none_or(|it| mount.read_only && is_inert(it))
        });
    }
    for (volume, number) in order.volumes.iter_mut().zip(0..) {
        volume.label.id = Volumes::scratch_id(number);
        (volume.label.is_enforced, volume.is_new) = (false, true);
    }
    order.devices.clear();
    (order.task, order.task_address, order.restart) = (COPY, None, None);
    order
}

/// What the copy of a task without a sandbox must see of the node to run a program, or the programs
/// in a directory: the directory above `bin`, or else the path itself. Blocks.
pub(crate) fn installation_of(path: &Path, agent: &Path) -> Option<PathBuf> {
    let is_system = |it: &Path| {
        ["/usr", "/bin", "/sbin"]
            .iter()
            .any(|top| it.starts_with(top))
    };
    if !path.is_absolute() || is_system(path) {
        return None;
    }
    let bin = path.ancestors().take(2).find(|it| it.ends_with("bin"));
    let mut candidates = bin.and_then(Path::parent).into_iter().chain([path]);
    let is_apart = |it: &Path| !agent.starts_with(it) && !it.starts_with(agent);
    let found = candidates.find(|it| is_apart(it) && is_inert(it));
    found.map(Path::to_owned)
}

/// Whether a tree has only files, directories and links. A read-only mount would still let the copy
/// connect to a socket, or write to a pipe or a device.
fn is_inert(root: &Path) -> bool {
    let Ok(metadata) = fs::metadata(root) else {
        return false;
    };
    let (mut pending, mut left) = (
        vec![(root.to_owned(), metadata.file_type())],
        MAX_SEARCHED_ENTRIES,
    );
    while let Some((path, kind)) = pending.pop() {
        if kind.is_file() || kind.is_symlink() {
            continue;
        }
        let Some(entries) = kind.is_dir().then(|| fs::read_dir(path).ok()).flatten() else {
            return false;
        };
        for entry in entries {
            let found = entry.and_then(|it| Ok((it.path(), it.file_type()?)));
            let (Ok(found), Some(rest)) = (found, left.checked_sub(1)) else {
                return false;
            };
            pending.push(found);
            left = rest;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::net::Ipv4Addr;
    use std::os::unix::net::UnixListener;

    use serde_json::json;

    use super::*;

    #[test]
    fn a_copy_keeps_nothing_that_leads_to_the_node() {
        let host = tempfile::tempdir().unwrap();
        let [plain, live] = ["plain", "live"].map(|it| host.path().join(it));
        fs::create_dir(&plain).unwrap();
        fs::create_dir_all(live.join("run")).unwrap();
        let _server = UnixListener::bind(live.join("run/db.sock")).unwrap();
        let run = json!({
            "image": "db", "network": "host", "devices": [{"hostPath": "/dev/fuse"}],
            "capabilities": {"add": ["SYS_ADMIN", "ALL", "CHOWN"]},
            "mounts": [
                {"hostPath": plain, "path": "/kept", "readOnly": true},
                {"hostPath": plain, "path": "/writable"},
                {"hostPath": live, "path": "/socket", "readOnly": true},
            ],
        });
        let order = json!({
            "task": 7, "generation": 1, "name": "db.0", "namespace": "default", "kind": "Service",
            "workload": "db", "ports": {}, "enforceDrift": false, "taskAddress": "10.0.0.7",
            "environment": {kelson_model::task_network::GROUP: "0"},
            "template": {"run": run, "init": [{"name": "first", "run": run}]},
        });
        let copy = TaskCopy {
            task: TaskId(7),
            address: Ipv4Addr::LOCALHOST,
            spec: Default::default(),
            has_peers: false,
            has_passed: false,
            is_low_priority: true,
        };
        let order = confine(serde_json::from_value(order).unwrap(), &copy, true);
        assert!(order.has_private_network());
        assert_eq!(
            (order.task, order.group(), order.task_address),
            (COPY, None, None)
        );
        assert_eq!(order.template.runs().count(), 2);
        for run in order.template.runs() {
            assert_eq!(
                Vec::from_iter(run.mounts.iter().map(|it| &it.path)),
                ["/kept"]
            );
            assert_eq!(run.capabilities.add, ["CHOWN"]);
            assert!(run.devices.is_empty());
        }
    }
}
