//! A pod's volumes: claims become volumes, and ConfigMaps and Secrets become files.

use super::container::{Pod, data};
use crate::text::{self, quantity};
use crate::tree::Node;
use crate::workload::{Application, Content, Origin, Task, Workload};
use crate::yaml::map;

fn claim_size(claim: &Node) -> Option<u64> {
    claim.get("spec.accessModes").items().iter().for_each(|it| {
        it.is(&["ReadWriteOnce", "ReadWriteOncePod"]);
    });
    claim
        .get("spec.resources.requests.storage")
        .read(quantity)
        .map(|it| it as u64)
}

/// Adds the keys of a ConfigMap or Secret as files.
fn project(pod: &Pod<'_>, holder: &Node, mount: &Node, task: &mut Task, app: &mut Application) {
    let is_secret = holder.get("secret").exists();
    let (kind, source) = if is_secret {
        ("Secret", holder.get("secret"))
    } else {
        ("ConfigMap", holder.get("configMap"))
    };
    let Some(name) = source.first(&["secretName", "name"]).text() else {
        return;
    };
    let (directory, only) = (
        mount.get("mountPath").text().unwrap_or_default(),
        mount.get("subPath").text(),
    );
    let directory = directory.trim_end_matches('/');
    mount.get("readOnly").accept();
    source.get("optional").accept();
    let entries = pod
        .objects
        .take(kind, &pod.object.namespace, &name)
        .map(|it| data(&it))
        .unwrap_or_default();
    let items = source.get("items");
    let mut keys = Vec::from_iter(
        items
            .items()
            .iter()
            .filter_map(|it| it.get("key").text().zip(it.get("path").text())),
    );
    if keys.is_empty() {
        keys = entries
            .iter()
            .map(|it| (it.0.clone(), it.0.clone()))
            .collect();
    }
    if keys.is_empty() {
        mount.reject(&format!("{kind} {name} is empty or not in the input"));
    }
    let mode = source
        .get("defaultMode")
        .read(|it| match it.strip_prefix('0') {
            Some(octal) => u32::from_str_radix(octal.trim_start_matches('o'), 8).ok(),
            None => it.parse().ok(),
        });
    if is_secret && mode.is_some_and(|it| ![0o644, 0o444].contains(&it)) {
        source
            .get("defaultMode")
            .reject("a secret file is readable by every user of the container, and not executable");
    }
    for (key, relative) in keys {
        let path = match &only {
            Some(only) if *only == relative => directory.to_owned(),
            Some(_) => continue,
            None => format!("{directory}/{relative}"),
        };
        if is_secret {
            task.add_file(
                &path,
                Content::Secret(pod.secret(&name, &key, mount, app)),
                mount,
            );
        } else if let Some((_, at, Some(bytes))) = entries.iter().find(|it| it.0 == key) {
            at.accept();
            let is_executable = mode.is_some_and(|it| it & 0o100 != 0);
            task.add_file(
                &path,
                Content::Bytes {
                    bytes: bytes.clone(),
                    is_executable,
                },
                at,
            );
        } else {
            mount.reject(&format!("{name} or its key {key} is not in the input"));
        }
    }
}

/// Whether the object runs several pods, which all mount the same claims.
fn is_replicated(pod: &Pod<'_>) -> bool {
    let spec = pod.object.node.first(&["spec.jobTemplate.spec", "spec"]);
    let counts = ["replicas", "parallelism", "completions"].map(|it| spec.get(it).peek());
    pod.kind == "Daemon" || counts.iter().flatten().any(|it| it != "0" && it != "1")
}

/// The size of the volume that replaces this one, or the reason why there is none.
fn persistent(
    pod: &Pod<'_>,
    volume: &Node,
    users: usize,
    app: &mut Application,
) -> Result<Option<u64>, &'static str> {
    if volume.get("metadata").exists() {
        return Ok(claim_size(volume));
    }
    if let Some(name) = volume.get("persistentVolumeClaim.claimName").text() {
        let claim = pod
            .objects
            .take("PersistentVolumeClaim", &pod.object.namespace, &name);
        // Its other users may be outside the input.
        let is_shared = claim.iter().any(|it| {
            it.get("spec.accessModes")
                .items()
                .iter()
                .any(|it| it.peek().is_some_and(|it| it.ends_with("Many")))
        });
        if is_shared {
            app.action(
                volume,
                &format!("claim {name} allows shared access, but each task gets its own volume"),
            );
        }
        return Ok(claim.and_then(|it| claim_size(&it)));
    }
    if volume
        .entries()
        .iter()
        .any(|it| it.0 != "name" && it.0 != "emptyDir")
    {
        return Err("this type of volume is not converted; use spec.volumes or a hostPath mount");
    }
    if users < 2 {
        return Err("an emptyDir of one container; the container's file system is writable");
    }
    app.note(
        volume,
        "a shared emptyDir became a volume, so its content outlives the task",
    );
    Ok(volume
        .get("emptyDir.sizeLimit")
        .read(quantity)
        .map(|it| it as u64))
}

/// Mounts the volumes. `nodes` are the containers in the order of [`Workload::tasks`].
pub(super) fn mount(pod: &Pod<'_>, nodes: &[Node], workload: &mut Workload, app: &mut Application) {
    let (volumes, claims) = (
        pod.spec.get("volumes"),
        pod.object.node.get("spec.volumeClaimTemplates"),
    );
    let sidecars = workload.sidecars.len();
    for volume in volumes.items().iter().chain(claims.items()) {
        let Some(name) = volume.first(&["name", "metadata.name"]).text() else {
            continue;
        };
        let is_claimed = claims
            .items()
            .iter()
            .any(|it| it.get("metadata.name").is(&[&name]));
        if is_claimed && !volume.get("metadata").exists() {
            volume.reject("the claim template of the same name replaces it");
            continue;
        }
        let mut mounts = Vec::new();
        for (index, node) in nodes.iter().enumerate() {
            let all = node.get("volumeMounts");
            let named = all.items().iter().filter(|it| it.get("name").is(&[&name]));
            mounts.extend(named.map(|it| (index, it.clone())));
        }
        let sources = volume.get("projected.sources");
        let holders = if sources.exists() {
            sources.items()
        } else {
            std::slice::from_ref(volume)
        };
        let is_files = holders
            .iter()
            .any(|it| it.first(&["configMap", "secret"]).exists());
        let host = volume.get("hostPath.path").text();
        if is_files || host.is_some() {
            for (index, mount) in &mounts {
                let Some(task) = workload.tasks().nth(*index) else {
                    continue;
                };
                holders
                    .iter()
                    .for_each(|it| project(pod, it, mount, task, app));
                if let Some(host) = &host {
                    let host = mount
                        .get("subPath")
                        .text()
                        .map_or(host.clone(), |it| format!("{host}/{it}"));
                    let read_only = mount.get("readOnly").is_true().then_some(true);
                    let trimmed = |it: String| {
                        if it.len() > 1 {
                            it.trim_end_matches('/').to_owned()
                        } else {
                            it
                        }
                    };
                    task.mounts.push(map! {"hostPath" => trimmed(host), "path" => mount.get("mountPath").text().map(trimmed), "readOnly" => read_only});
                }
            }
            continue;
        }
        let size = match persistent(pod, volume, mounts.len(), app) {
            Ok(size) => size,
            Err(reason) => {
                volume.reject(reason);
                mounts
                    .iter()
                    .for_each(|it| it.1.reject("its volume is not converted"));
                continue;
            }
        };
        // The main task owns every volume; init steps see it at the same path.
        let is_sidecar = |index: usize| (1..=sidecars).contains(&index);
        let owner = mounts
            .iter()
            .find(|it| !is_sidecar(it.0))
            .and_then(|it| it.1.get("mountPath").peek());
        let home = owner.unwrap_or_else(|| format!("/mnt/{name}"));
        let absolute = |path: &str| format!("/{}", path.trim_matches('/'));
        if !mounts.is_empty() {
            workload
                .main
                .add_volume(&name, &absolute(&home), size, volume);
            if let Some(claim) = volume.get("persistentVolumeClaim.claimName").peek() {
                workload.main.origins.push(Origin {
                    name: format!("claim {}/{claim}", pod.object.namespace),
                    path: absolute(&home),
                    is_copy: false,
                    is_replicated: is_replicated(pod),
                    at: volume.clone(),
                });
            }
        }
        for (index, mount) in &mounts {
            let path = mount.get("mountPath").text().unwrap_or_default();
            if let Some(task) = workload.tasks().nth(*index).filter(|_| is_sidecar(*index)) {
                let read_only = mount.get("readOnly").is_true().then_some(true);
                task.mounts.push(map! {"volume" => text::name(&name), "path" => absolute(&path), "readOnly" => read_only});
            } else if path != home {
                app.action(mount, &format!("volume {name} is at {home} here too, not at {path}; change the program's path"));
            }
        }
    }
}
