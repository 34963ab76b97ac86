//! The volumes and mounts of a task template.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::backup_spec::BackupSpec;
use crate::quantity::Bytes;
use crate::template::TaskTemplate;

/// A persistent directory. Each slot has its own, on the agent where it first ran.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct VolumeSpec {
    /// `[a-z0-9-]`; unique within the template.
    pub name: String,
    /// The reserved disk space. The volume can grow but never shrinks.
    pub size: Bytes,
    /// Where every program of the task has it. Empty: only where a mount names it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// Whether it starts as the main image's directory at `path`. By default, it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_image: Option<bool>,
    /// Whether it stores each VOLUME of the main image that has no mount.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub image_volumes: bool,
    /// How it is backed up. Only the kernel reads this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Box<BackupSpec>>,
    /// Whether a new volume cannot exceed its size.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub enforce_size: bool,
}

impl VolumeSpec {
    /// Without the fields that change under a running task.
    pub(super) fn as_started(&self) -> Self {
        Self {
            size: Bytes(0),
            backup: None,
            ..self.clone()
        }
    }
}

/// A mount of exactly one of `host_path`, `volume`, `shared_volume`, `scratch` and `tmpfs`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Mount {
    /// An absolute path on the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_path: Option<String>,
    /// A volume of the group's main task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<String>,
    /// The mount point.
    pub path: String,
    /// Whether writes are rejected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// A Volume of the task's namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_volume: Option<String>,
    /// A temporary directory that the programs of an instance share by name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scratch: Option<String>,
    /// A file system in memory, for this program alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tmpfs: Option<Tmpfs>,
    /// The file or directory of the source to mount; `${NAME}` is expanded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sub_path: Option<String>,
    /// Whether an empty source starts as the image's directory at `path`. By default, a volume does
    /// and a scratch directory does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_image: Option<bool>,
    /// Whether a missing `host_path` is created as a directory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub create: bool,
}

/// The options of a tmpfs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Tmpfs {
    /// Its capacity. Its content also counts against the task's memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<Bytes>,
    /// The octal mode of its root; 1777 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
}

/// Parses a file mode of three or four octal digits.
pub fn parse_mode(text: &str) -> Option<u32> {
    let is_valid = matches!(text.len(), 3 | 4) && !text.starts_with('+');
    u32::from_str_radix(text, 8).ok().filter(|_| is_valid)
}

impl TaskTemplate {
    /// The template that an agent receives. An older one would reject `backup`.
    pub fn without_backups(self: &Arc<Self>) -> Arc<Self> {
        let mut template = Arc::clone(self);
        if self.volumes.iter().any(|it| it.backup.is_some()) {
            for volume in &mut Arc::make_mut(&mut template).volumes {
                volume.backup = None;
            }
        }
        template
    }

    /// Removes each `copyImage: false`, which cluster version 4 does not store.
    pub(super) fn unset_declined_copies(&mut self) {
        let steps = self.init.iter_mut().map(|it| &mut it.run);
        let mounts = steps.chain([&mut self.run]).flat_map(|it| &mut it.mounts);
        let of_volumes = self.volumes.iter_mut().map(|it| &mut it.copy_image);
        for copy in mounts.map(|it| &mut it.copy_image).chain(of_volumes) {
            copy.take_if(|it| !*it);
        }
    }

    /// The names of the Volumes that its programs mount, with repetitions.
    pub fn shared_volumes(&self) -> impl Iterator<Item = &str> {
        let mounts = self.runs().flat_map(|run| &run.mounts);
        mounts.filter_map(|it| it.shared_volume.as_deref())
    }

    /// Whether a volume of its slot or a shared Volume binds its tasks to one agent.
    pub fn has_local_data(&self) -> bool {
        !self.volumes.is_empty() || self.shared_volumes().next().is_some()
    }

    /// Whether a volume of a container has no path, or contains a file or another volume. Older
    /// agents reject both, and no new field reveals either.
    pub fn has_nested_or_unmounted_volume(&self) -> bool {
        fn parts(path: &str) -> Vec<&str> {
            path.split('/')
                .filter(|it| !matches!(*it, "" | "."))
                .collect()
        }
        self.run.image.is_some()
            && self.volumes.iter().any(|volume| {
                let others = self.volumes.iter().filter(|it| it.name != volume.name);
                let mut paths = others
                    .map(|it| &it.path)
                    .chain(self.files().map(|it| &it.path));
                let own = parts(&volume.path);
                volume.path.is_empty()
                    || paths.any(|it| it.starts_with('/') && parts(it).starts_with(&own))
            })
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn declining_the_copy_of_an_image_replaces_no_task() {
        let id = |copy: Option<bool>| {
            let mount = json!({"volume": "a", "path": "/b", "copyImage": copy});
            let volume = json!({"name": "a", "size": "1Mi", "path": "/a", "copyImage": copy});
            let spec = json!({"run": {"image": "a", "mounts": [mount]}, "volumes": [volume]});
            TaskTemplate::from_spec(&spec, "").unwrap().content_id()
        };
        assert_eq!(id(Some(false)), id(None));
        assert_ne!(id(Some(true)), id(None));
    }
}
