//! Resolves assigned devices through Container Device Interface specifications.
//!
//! A resource matches the class of a CDI kind, in the singular or plural: `gpus` matches
//! `nvidia.com/gpu`. A device ID matches the name of a CDI device.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use encoding_rs::UTF_8;
use kelson_model::agent::Devices;
use kelson_model::resources::GPUS;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::record::read_bounded;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Specification {
    kind: String,
    devices: Vec<Device>,
    #[serde(default)]
    container_edits: Edits,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Device {
    name: String,
    container_edits: Edits,
}

/// What devices add to a container.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Edits {
    pub(super) env: Vec<String>,
    pub(super) device_nodes: Vec<Node>,
    pub(super) mounts: Vec<Mount>,
    pub(super) hooks: Vec<Hook>,
    pub(super) additional_gids: Vec<u32>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Node {
    path: PathBuf,
    host_path: Option<PathBuf>,
    permissions: Option<String>,
    file_mode: Option<u32>,
    uid: Option<u32>,
    gid: Option<u32>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Mount {
    pub(super) host_path: PathBuf,
    pub(super) container_path: PathBuf,
    #[serde(rename = "type")]
    pub(super) kind: Option<String>,
    #[serde(default)]
    pub(super) options: Vec<String>,
}

/// Serializes as an OCI hook.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Hook {
    #[serde(skip_serializing)]
    pub(super) hook_name: String,
    path: PathBuf,
    args: Option<Vec<String>>,
    env: Option<Vec<String>>,
    timeout: Option<u32>,
}

impl Edits {
    fn add(&mut self, other: Self) {
        self.env.extend(other.env);
        self.device_nodes.extend(other.device_nodes);
        self.mounts.extend(other.mounts);
        self.hooks.extend(other.hooks);
        self.additional_gids.extend(other.additional_gids);
    }
}

impl Node {
    pub(super) fn new(host_path: PathBuf, path: PathBuf, permissions: Option<String>) -> Self {
        Self {
            path,
            host_path: Some(host_path),
            permissions,
            file_mode: None,
            uid: None,
            gid: None,
        }
    }

    /// The OCI device, owned by the container's user by default, and its cgroup rule.
    pub(super) fn to_oci(&self, uid: u32, gid: u32) -> Result<(Value, Value), String> {
        let host = self.host_path.as_ref().unwrap_or(&self.path);
        let file = fs::metadata(host)
            .map_err(|error| format!("CDI device {}: {error}", host.display()))?;
        let kind = match file.file_type() {
            it if it.is_char_device() => "c",
            it if it.is_block_device() => "b",
            _ => {
                return Err(format!(
                    "CDI device {} is not a device node",
                    host.display()
                ));
            }
        };
        let (major, minor) = (
            rustix::fs::major(file.rdev()),
            rustix::fs::minor(file.rdev()),
        );
        let device = json!({
            "path": self.path.to_str(), "type": kind, "major": major, "minor": minor,
            "fileMode": self.file_mode.unwrap_or(file.mode()) & 0o777,
            "uid": self.uid.unwrap_or(uid), "gid": self.gid.unwrap_or(gid),
        });
        let access = self.permissions.as_deref().unwrap_or("rwm");
        let rule =
            json!({"allow": true, "type": kind, "major": major, "minor": minor, "access": access});
        Ok((device, rule))
    }
}

/// Collects the edits for a task's devices. A resource other than `gpus` that has no specification
/// is taken to be logical, like a licence, and adds nothing.
pub(super) fn resolve(directories: &[PathBuf], assigned: &Devices) -> Result<Edits, String> {
    let (mut edits, mut used) = (Edits::default(), BTreeSet::new());
    if assigned.values().all(|ids| ids.is_empty()) {
        return Ok(edits);
    }
    let (specifications, invalid) = load(directories);
    for (resource, ids) in assigned {
        let matching = specifications.iter().enumerate().rev().filter(|(_, it)| {
            let class = it.kind.rsplit('/').next();
            class == Some(resource) || class == resource.strip_suffix('s')
        });
        let matching: Vec<_> = matching.collect();
        if matching.is_empty() && resource != GPUS && invalid.is_empty() {
            continue;
        }
        for id in ids {
            let found = matching.iter().find_map(|(index, it)| {
                Some((
                    *index,
                    *it,
                    it.devices.iter().find(|device| device.name == *id)?,
                ))
            });
            let (index, specification, device) = found.ok_or_else(|| match invalid.first() {
                Some(error) => format!("invalid CDI specification {error}"),
                None => format!("no CDI specification has the device \"{id}\" of \"{resource}\"; add one to /etc/cdi, for example with `nvidia-ctk cdi generate`"),
            })?;
            if used.insert(index) {
                edits.add(specification.container_edits.clone());
            }
            edits.add(device.container_edits.clone());
        }
    }
    Ok(edits)
}

/// The valid specifications in order of rising precedence, and the errors of the others.
fn load(directories: &[PathBuf]) -> (Vec<Specification>, Vec<String>) {
    let (mut valid, mut invalid) = (Vec::new(), Vec::new());
    for directory in directories {
        let files = fs::read_dir(directory)
            .into_iter()
            .flatten()
            .flatten()
            .map(|it| it.path());
        let files = files.filter(|it| {
            it.extension()
                .is_some_and(|it| it == "json" || it == "yaml")
        });
        for file in files.collect::<BTreeSet<_>>() {
            match read(&file) {
                Ok(specification) => valid.push(specification),
                Err(error) => invalid.push(error),
            }
        }
    }
    (valid, invalid)
}

fn read(file: &Path) -> Result<Specification, String> {
    let content = read_bounded(file)
        .map_err(|error| error.to_string())?
        .unwrap_or_default();
    let (text, encoding, is_malformed) = UTF_8.decode(&content);
    if is_malformed {
        return Err(format!("{}: invalid {}", file.display(), encoding.name()));
    }
    // JSON is YAML.
    serde_yaml::from_str(&text).map_err(|error| format!("{}: {error}", file.display()))
}
