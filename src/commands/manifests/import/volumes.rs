//! Compares the volumes of an import with those of the manifests that it replaces.
//!
//! *Guarantees*: no volume is removed, and no mounted path gets other storage, unless the user
//! names the volume. The manifests are the only record, so any release may have written them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Result;
use kelson_importer::{Level, MAX_FILE_BYTES};
use serde_json::Value;

use super::changes::{Changes, Layout};
use super::declared::{documents, items, key, text};
use super::report::Report;
use crate::files;

/// The mount of the empty Volume that keeps a Compose project on one node.
const PLACEMENT: &str = "/.kelson-node";

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Storage {
    /// The kind of the object that owns it; empty for a host path.
    kind: String,
    namespace: String,
    /// A Volume's name, `WORKLOAD/VOLUME` or a host path.
    name: String,
}

#[derive(Clone)]
struct Mount {
    file: String,
    workload: String,
    aliases: Vec<Value>,
    /// Empty for a volume that is only declared.
    path: String,
    storage: Storage,
    sub_path: String,
    /// Whether it backs the image's `VOLUME` paths, which Compose drops with their service.
    is_implicit: bool,
}

impl Mount {
    fn succeeds(&self, old: &Self) -> bool {
        self.workload == old.workload || self.aliases.iter().any(|it| *it == old.workload)
    }
}

/// The items of all `mounts` and `volumes`, in tasks of any kind.
fn entries(value: &Value) -> Vec<&Value> {
    match value {
        Value::Array(all) => all.iter().flat_map(entries).collect(),
        Value::Object(fields) => {
            let own = items(value, "/mounts")
                .iter()
                .chain(items(value, "/volumes"));
            own.chain(fields.values().flat_map(entries)).collect()
        }
        _ => Vec::new(),
    }
}

fn mounts(file: &str, manifest: &Value) -> Vec<Mount> {
    let [kind, namespace, workload] = key(manifest);
    let mount = |entry: &Value| {
        let (kind, name) = if let Some(name) = text(entry, "/sharedVolume") {
            ("Volume", name.to_owned())
        } else if let Some(path) = text(entry, "/hostPath") {
            ("", path.to_owned())
        } else {
            let name = text(entry, "/volume").or(text(entry, "/name"))?;
            (kind, format!("{workload}/{name}"))
        };
        let [path, sub_path] = ["/path", "/subPath"].map(|it| text(entry, it).unwrap_or_default());
        (path != PLACEMENT).then(|| Mount {
            file: file.to_owned(),
            workload: workload.to_owned(),
            aliases: items(manifest, "/spec/network/aliases").to_vec(),
            path: path.trim_end_matches('/').to_owned(),
            storage: Storage {
                kind: kind.to_owned(),
                namespace: namespace.to_owned(),
                name,
            },
            sub_path: sub_path.to_owned(),
            is_implicit: entry.get("imageVolumes").is_some(),
        })
    };
    entries(manifest).into_iter().filter_map(mount).collect()
}

/// The mounts of the manifests in the directories that the import changes.
fn existing(
    layout: &Layout,
    directory: &Path,
    changes: &Changes,
    report: &mut Report,
) -> Result<Vec<Mount>> {
    let changed = changes
        .writes
        .iter()
        .map(|it| &it.path)
        .chain(&changes.removals);
    let mut directories = BTreeSet::from([PathBuf::new()]);
    directories.extend(changed.filter_map(|it| {
        Some(
            Path::new(it)
                .strip_prefix(directory)
                .ok()?
                .parent()?
                .to_owned(),
        )
    }));
    directories.retain(|it| !it.starts_with("files"));
    // A vendored import may follow a plain one.
    let all = directories
        .iter()
        .flat_map(|it| [directory.join(it), layout.out.join(it)]);
    let mut found = Vec::new();
    for directory in BTreeSet::from_iter(all.filter(|it| layout.top.join(it).is_dir())) {
        for entry in layout.top.join(&directory).read_dir()? {
            let file = directory.join(entry?.file_name()).display().to_string();
            let path = layout.top.join(&file);
            if !file.ends_with(".yaml") || !path.is_file() {
                continue;
            }
            match files::read_bounded(&path, MAX_FILE_BYTES)
                .ok()
                .and_then(|it| documents(&it))
            {
                Some(all) => found.extend(all.iter().flat_map(|it| mounts(&file, it))),
                None if changes.touches(&file) => {
                    let message =
                        "was not readable, so its volumes were not compared; check `kelson plan`";
                    report.add(Level::Action, &file, message.to_owned());
                }
                None => {}
            }
        }
    }
    Ok(found)
}

/// Reports new volumes, and an error for each replaced one that is not in `accepted`.
pub(super) fn compare(
    layout: &Layout,
    directory: &Path,
    changes: &Changes,
    accepted: &[String],
    report: &mut Report,
) -> Result<()> {
    let before = existing(layout, directory, changes, report)?;
    let written = Vec::from_iter(
        changes
            .manifests(directory)
            .flat_map(|(file, it)| mounts(file, &it)),
    );
    let untouched = before.iter().filter(|it| !changes.touches(&it.file));
    let remaining = BTreeSet::from_iter(untouched.chain(&written).map(|it| &it.storage));
    let mut reported = BTreeSet::new();
    for old in &before {
        let mut successors = Vec::from_iter(written.iter().filter(|it| it.succeeds(old)));
        let matters = !old.is_implicit || !successors.is_empty();
        successors.retain(|it| {
            it.path == old.path
                && !it.path.is_empty()
                && it.storage.namespace == old.storage.namespace
        });
        let is_kept = |it: &&Mount| {
            (it.storage == old.storage && it.sub_path == old.sub_path)
                || (it.storage.kind.is_empty() && old.storage.kind.is_empty())
        };
        let name = &old.storage.name;
        let change = match successors.first() {
            Some(new) if !successors.iter().any(is_kept) => {
                format!(
                    "{} of {} no longer has the data of {name}",
                    old.path, new.workload
                )
            }
            _ if matters && !old.storage.kind.is_empty() && !remaining.contains(&old.storage) => {
                format!("nothing mounts the data of {name}")
            }
            _ => continue,
        };
        let (level, advice) = if accepted.contains(name) {
            (Level::Action, "copy what you need from its node".to_owned())
        } else {
            (
                Level::Error,
                format!(
                    "keep its name and path in the source, or back it up and pass --replace-volume {name}"
                ),
            )
        };
        if reported.insert(&old.storage) {
            report.add(
                level,
                &old.file,
                format!("with this import, {change}; {advice}"),
            );
        }
    }
    let mut known = BTreeSet::from_iter(before.iter().map(|it| &it.storage));
    for it in &written {
        if !it.is_implicit && !it.storage.kind.is_empty() && known.insert(&it.storage) {
            report.add(
                Level::Note,
                &it.file,
                format!("volume {} is new", it.storage.name),
            );
        }
    }
    Ok(())
}
