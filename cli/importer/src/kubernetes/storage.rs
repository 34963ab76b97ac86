//! A pod's volumes: claims become volumes, and ConfigMaps and Secrets become files.

use kelson_model::interpolation::escape;

use super::container::Pod;
use super::objects::{accept_metadata, data};
use super::selector::has_text;
use super::variables::references;
use crate::text::{self, quantity};
use crate::tree::Node;
use crate::workload::{Application, Content, Task, Workload};
use crate::yaml::{Fields, Yaml, map};

/// A file of a volume, with its path in the volume and its further fields.
struct Entry {
    path: String,
    content: Content,
    fields: Yaml,
    at: Node,
}

fn claim_size(claim: &Node) -> Option<u64> {
    accept_metadata(&claim.get("metadata"));
    for key in ["apiVersion", "kind", "spec.accessModes"] {
        claim.get(key).accept();
    }
    claim.accept_defaults(&[("spec.volumeMode", "Filesystem")]);
    claim
        .get("spec.storageClassName")
        .reject("a volume is a directory on one node");
    claim
        .get("spec.resources.requests.storage")
        .read(quantity)
        .map(|it| it as u64)
}

fn claim(pod: &Pod<'_>, volume: &Node) -> Option<(String, Node)> {
    let name = volume.get("persistentVolumeClaim.claimName").text()?;
    let object = pod
        .objects
        .take("PersistentVolumeClaim", &pod.object.namespace, &name);
    Some((name, object.unwrap_or_default()))
}

/// A claim has data if it was created elsewhere, or names a volume or a snapshot.
fn hold_if_populated(pod: &Pod<'_>, name: &str, claim: &Node, at: &Node, app: &mut Application) {
    let sources = ["volumeName", "selector", "dataSource", "dataSourceRef"];
    let is_set = |key: &&str| has_text(&claim.get("spec").key(key), &|it| !it.is_empty());
    if !claim.exists() || sources.iter().any(is_set) {
        pod.hold(
            at,
            &format!(
                "claim {name} names existing data, but its volume starts empty; copy the data in"
            ),
            app,
        );
    }
}

/// Whether the pod writes to a claim that is not meant for several writers.
pub(super) fn has_exclusive_claim(pod: &Pod<'_>) -> bool {
    pod.spec.get("volumes").items().iter().any(|volume| {
        let modes = claim(pod, volume).map(|it| it.1.get("spec.accessModes").texts());
        modes.is_some_and(|all| !all.iter().any(|it| it.ends_with("Many")))
            && !volume.get("persistentVolumeClaim.readOnly").is_true()
    })
}

fn absolute(path: &str) -> String {
    let parts = path.split('/').filter(|it| !["", "."].contains(it));
    format!("/{}", Vec::from_iter(parts).join("/"))
}

/// Such files belong to root, and `fsGroup` can always read them.
fn permissions(pod: &Pod<'_>, item: &Node, volume: &Node) -> Yaml {
    let mode = |node: Node| {
        node.read(|it| match it.strip_prefix('0') {
            Some(octal) => u32::from_str_radix(octal.trim_start_matches('o'), 8).ok(),
            None => it.parse().ok(),
        })
    };
    let default = volume.children().find_map(|it| mode(it.get("defaultMode")));
    let for_group = if pod.spec.get("securityContext.fsGroup").exists() {
        0o440
    } else {
        0
    };
    let mode = mode(item.get("mode")).or(default).filter(|it| *it != 0o644);
    mode.map(|it| map! {"mode" => format!("{:04o}", (it | for_group) & 0o777), "owner" => "0"})
        .unwrap_or_default()
}

fn bytes(bytes: Vec<u8>) -> Content {
    Content::Bytes {
        bytes,
        is_executable: false,
    }
}

/// The files of one ConfigMap or Secret that are at or below the absolute path `part`.
fn keys(
    pod: &Pod<'_>,
    holder: &Node,
    volume: &Node,
    part: &str,
    app: &mut Application,
) -> Vec<Entry> {
    let (is_secret, source) = (
        holder.get("secret").exists(),
        holder.first(&["secret", "configMap"]),
    );
    let Some(name) = source.first(&["secretName", "name"]).text() else {
        return Vec::new();
    };
    let (kind, is_optional) = (
        if is_secret { "Secret" } else { "ConfigMap" },
        source.get("optional").is_true(),
    );
    let object = pod.objects.take(kind, &pod.object.namespace, &name);
    let (values, items) = (
        Vec::from_iter(object.iter().flat_map(data)),
        source.get("items"),
    );
    let item = |it: &Node| Some((it.get("key").text()?, it.get("path").text()?, it.clone()));
    let mut wanted = Vec::from_iter(items.items().iter().filter_map(item));
    if wanted.is_empty() {
        let mut all = Vec::from_iter(values.iter().map(|it| it.0.as_str()));
        all.extend(part.strip_prefix('/').filter(|_| object.is_none()));
        wanted.extend(
            all.into_iter()
                .map(|it| (it.to_owned(), it.to_owned(), Node::default())),
        );
    }
    if wanted.is_empty() && object.is_none() {
        pod.lacks(&format!("{kind} {name}"), &source, app);
    }
    let mut entries = Vec::new();
    for (key, path, item) in wanted.into_iter().filter(|it| below(&it.1, part).is_some()) {
        let found = values.iter().find(|it| it.0 == key);
        let content = match found {
            Some((_, at, Some(value))) if !is_secret || value.is_empty() => {
                at.accept();
                bytes(value.clone())
            }
            _ if is_secret && (found.is_some() || !is_optional) => {
                Content::Secret(pod.secret(&name, &key, &source, app))
            }
            _ => {
                pod.lacks(&format!("the key {key} of {kind} {name}"), &source, app);
                continue;
            }
        };
        let (fields, at) = (
            permissions(pod, &item, volume),
            found.map_or(&source, |it| &it.1).clone(),
        );
        entries.push(Entry {
            path,
            content,
            fields,
            at,
        });
    }
    entries
}

/// The rest of a path after `part`: empty, or with a leading slash.
fn below(path: &str, part: &str) -> Option<String> {
    let rest = absolute(path).strip_prefix(part)?.to_owned();
    (rest.is_empty() || rest.starts_with('/')).then_some(rest)
}

fn add_files(pod: &Pod<'_>, volume: &Node, mount: &Node, task: &mut Task, app: &mut Application) {
    let [path, part] =
        ["mountPath", "subPath"].map(|it| absolute(&mount.get(it).text().unwrap_or_default()));
    let (part, mut entries) = (part.trim_end_matches('/'), Vec::new());
    mount.get("readOnly").accept();
    if mount.get("subPathExpr").exists() {
        pod.hold(
            mount,
            "a variable cannot select a file of a ConfigMap or Secret; use subPath",
            app,
        );
    }
    for holder in volume
        .get("projected.sources")
        .items()
        .iter()
        .chain([volume])
    {
        holder
            .get("serviceAccountToken")
            .reject("Kelson issues no service account tokens");
        // The API server publishes this ConfigMap in every namespace.
        if holder.get("configMap.name").peek().as_deref() != Some("kube-root-ca.crt") {
            entries.extend(keys(pod, holder, volume, part, app));
        }
        for item in holder.get("downwardAPI.items").items() {
            if let Some((text, path)) = pod.downward(item, task).zip(item.get("path").text()) {
                let mut fields = permissions(pod, item, volume);
                fields.set("template", true);
                entries.push(Entry {
                    path,
                    content: bytes(text.into_bytes()),
                    fields,
                    at: item.clone(),
                });
            }
        }
    }
    if part.is_empty() {
        // The directory hides the image's files, such as a default site.
        task.mounts
            .push(map! {"tmpfs" => map! {"mode" => "0755"}, "path" => &path});
    }
    for entry in entries {
        if let Some(rest) = below(&entry.path, part) {
            task.add_file(&format!("{path}{rest}"), entry.content, &entry.at);
            if let Some(file) = task.files.last_mut() {
                file.fields = entry.fields;
            }
        }
    }
}

/// The fields that name a mount's source. `is_whole` says that it has one mount, without a subpath.
fn source(
    pod: &Pod<'_>,
    volume: &Node,
    name: &str,
    is_whole: bool,
    app: &mut Application,
) -> Option<Yaml> {
    if let Some((name, object)) = claim(pod, volume) {
        hold_if_populated(pod, &name, &object, volume, app);
        let name = app.share(&pod.object.namespace, &name, claim_size(&object), volume);
        let read_only = volume
            .get("persistentVolumeClaim.readOnly")
            .is_true()
            .then_some(true);
        return Some(map! {"sharedVolume" => name, "readOnly" => read_only});
    }
    if let Some(path) = volume.get("hostPath.path").text() {
        let kind = volume.get("hostPath.type");
        kind.is(&["Directory", "File", "Socket"]);
        let creates = !kind.exists() || kind.is(&["", "DirectoryOrCreate"]);
        return Some(map! {"hostPath" => absolute(&path), "create" => creates.then_some(true)});
    }
    let is_temporary = |key: &str| ["name", "emptyDir", "ephemeral"].contains(&key);
    if let Some((kind, _)) = volume
        .entries()
        .find(|it| it.1.exists() && !is_temporary(it.0))
    {
        pod.hold(volume, &format!("the {kind} volume {name} is not mounted, so its data would be missing or lost; mount it on the nodes, and use hostPath"), app);
        return None;
    }
    if is_whole && volume.get("emptyDir.medium").is(&["Memory"]) {
        let size = volume
            .get("emptyDir.sizeLimit")
            .read(quantity)
            .map(|it| text::size(it as u64));
        return Some(map! {"tmpfs" => map! {"size" => size, "mode" => "1777"}});
    }
    volume
        .get("emptyDir.medium")
        .reject("a directory with several mounts is on disk");
    Some(map! {"scratch" => text::name(name)})
}

/// Mounts the volumes. `nodes` are the containers in the order of [`Workload::tasks`].
pub(super) fn mount(pod: &Pod<'_>, nodes: &[Node], workload: &mut Workload, app: &mut Application) {
    let (volumes, claims) = (
        pod.spec.get("volumes"),
        pod.object.node.get("spec.volumeClaimTemplates"),
    );
    let mut rest = Vec::new();
    for (index, node) in nodes.iter().enumerate() {
        rest.extend(
            node.get("volumeMounts")
                .items()
                .iter()
                .map(|it| (index, it.clone())),
        );
        for device in node.get("volumeDevices").items() {
            pod.hold(
                device,
                "a volume cannot be a block device; use run.devices",
                app,
            );
        }
    }
    // A claim template replaces the volume of the same name.
    for volume in claims.items().iter().chain(volumes.items()) {
        let name = volume
            .first(&["name", "metadata.name"])
            .text()
            .unwrap_or_default();
        let mounts = Vec::from_iter(rest.extract_if(.., |it| it.1.get("name").is(&[&name])));
        let is_files = volume
            .first(&["configMap", "secret", "projected", "downwardAPI"])
            .exists();
        let source = match mounts.as_slice() {
            [] => {
                volume.accept();
                continue;
            }
            _ if is_files => None,
            _ if volume.get("metadata").exists() => {
                hold_if_populated(pod, &name, volume, volume, app);
                workload
                    .main
                    .add_volume(&name, "", claim_size(volume), volume);
                Some(map! {"volume" => text::name(&name)})
            }
            [(_, only)] => source(
                pod,
                volume,
                &name,
                !only.first(&["subPath", "subPathExpr"]).exists(),
                app,
            ),
            _ => source(pod, volume, &name, false, app),
        };
        for (index, mount) in mounts {
            let Some(task) = workload.tasks().nth(index) else {
                continue;
            };
            mount.accept_defaults(&[("mountPropagation", "None")]);
            if is_files {
                add_files(pod, volume, &mount, task, app);
            } else if let Some(mut fields) = source.clone() {
                let part = mount
                    .get("subPathExpr")
                    .text()
                    .map(|it| references(&it, task));
                let part = part
                    .or(mount.get("subPath").text().map(|it| escape(&it)))
                    .map(|it| absolute(&it));
                fields.extend(&map! {
                    "subPath" => part.as_deref().and_then(|it| it.strip_prefix('/')).filter(|it| !it.is_empty()),
                    "path" => mount.get("mountPath").text().map(|it| absolute(&it)),
                    "readOnly" => mount.get("readOnly").is_true().then_some(true),
                });
                task.mounts.push(fields);
            }
        }
    }
    for (_, mount) in rest {
        app.error(
            &mount,
            "the mount names no volume of the pod; add the volume, or correct the name",
        );
    }
}
