//! What the shim runs: the `launch` part of `spec.json`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::cgroup::{BindMount, TaskCgroups};
use crate::container::Container;
use crate::namespaces::Handle;
use crate::ports::PortGuard;
use crate::record::{LogLimit, SPEC, read_record};
use crate::sandbox::Sandbox;
use crate::secrets::SecretBundle;

/// Variables by name.
pub type Environment = BTreeMap<String, String>;

/// The part of a task's specification that the shim needs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The main program.
    #[serde(flatten)]
    pub main: Program,
    /// What runs before it, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub init: Vec<InitStep>,
    /// Where the programs are placed, empty without cgroups.
    pub groups: TaskCgroups,
    /// How much output is kept.
    pub logs: LogLimit,
    /// How ports are claimed; early agents omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ports: Option<PortGuard>,
    /// When the kernel's order came, in milliseconds since boot; early agents omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordered_at: Option<u64>,
    /// Whether the shim is given secrets.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_secrets: bool,
    /// The file of the host that the main program resolved to, for drift detection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub installed: Option<Installed>,
    /// What the shim needs from the order.
    #[serde(default, skip_serializing_if = "Supervision::is_unset")]
    pub supervision: Supervision,
    /// The binary that the command `kelson` falls back to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kelson: Option<PathBuf>,
    /// The descriptors that are queued on the channel, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<Handle>,
    /// Whether the agent maps the ports once they are claimed, before anything runs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_publishing: bool,
    /// The mounts that give a process cluster DNS.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resolver: Vec<BindMount>,
    /// The OOM score adjustment of a process that may exceed its memory request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oom_score: Option<u64>,
    /// What the task's status shows if the node cannot restrict its ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exposure: Option<String>,
    /// Whether the shim and its programs have the lowest CPU and I/O priority.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_low_priority: bool,
}

/// The main program or an init step.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Program {
    /// The command.
    pub program: String,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// Its variables, without secrets.
    pub environment: Environment,
    /// Relative to the work directory.
    pub directory: String,
    /// Its container, whose configuration merges the fields above with the image's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<Container>,
    /// The sandbox of a process that is isolated or has another user than the agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sandbox: Option<Sandbox>,
    /// The resource limits of a process.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rlimits: BTreeMap<String, u64>,
}

/// A program that must succeed before the next one starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InitStep {
    /// Its name in the manifest.
    pub name: String,
    /// What it runs.
    pub run: Program,
    /// Whether an earlier run of the task has finished it, so that it is skipped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_finished: bool,
}

/// The parts of the order that the shim acts on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Supervision {
    /// The host ports to claim, by name.
    pub ports: BTreeMap<String, u16>,
    /// The signal that the shim sends on SIGTERM, or when the task is fenced.
    pub stop_signal: i32,
    /// The grace period.
    pub grace_ms: u64,
    /// Whether the task is stopped when the agent's lease expires.
    pub is_fenced: bool,
}

impl Supervision {
    /// Whether a released agent wrote the specification.
    pub fn is_unset(&self) -> bool {
        self.stop_signal == 0
    }
}

/// An executable installed on the host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Installed {
    /// Its path with symbolic links unresolved, since their targets may change.
    pub path: PathBuf,
    /// The digest of its content.
    pub digest: String,
}

impl Spec {
    /// Reads the specification in a task's directory.
    pub fn read(directory: &Path) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Record {
            launch: Spec,
        }
        let record = read_record::<Record>(directory, SPEC).map_err(|error| error.to_string())?;
        Ok(record.ok_or_else(|| format!("{SPEC} is missing"))?.launch)
    }

    /// The program of an init step, or the main one.
    pub fn program(&self, step: Option<usize>) -> &Program {
        let step = step.and_then(|step| self.init.get(step));
        step.map_or(&self.main, |step| &step.run)
    }

    /// Whether it is a process whose shim has namespaces of its own: for cluster DNS, or to cut it
    /// off from the network.
    pub(crate) fn has_process_namespaces(&self) -> bool {
        !self.resolver.is_empty() || self.main.container.is_none() && !self.namespaces.is_empty()
    }

    /// What the task's status shows while the main program runs.
    pub fn warning(&self) -> Option<String> {
        let of_container = || self.main.container.as_ref()?.warning.clone();
        self.exposure.clone().or_else(of_container)
    }

    /// The secrets of that program.
    pub(crate) fn secrets(
        &self,
        directory: &Path,
        step: Option<usize>,
    ) -> Result<SecretBundle, String> {
        match self.has_secrets {
            true => Ok(SecretBundle::read(directory)?.for_step(step)),
            false => Ok(SecretBundle::default()),
        }
    }
}
