//! Whether and how this host can run containers.

use std::path::{Path, PathBuf};

use kelson_agent_network::Subnet;
use rustix::fs::{Access, access};

use super::rootless::IdMap;
use crate::isolation::Isolation;

/// How an agent runs containers.
#[derive(Debug, Clone)]
pub struct ContainerSettings {
    /// The name or path of the OCI runtime, or `none`. By default runc, then crun.
    pub runtime: Option<String>,
    /// The addresses of containers.
    pub subnet: Subnet,
    /// The directories of CDI specifications. Later ones take precedence.
    pub cdi_dirs: Vec<PathBuf>,
}

impl Default for ContainerSettings {
    fn default() -> Self {
        Self {
            runtime: None,
            subnet: Subnet::default(),
            cdi_dirs: vec!["/etc/cdi".into(), "/var/run/cdi".into()],
        }
    }
}

/// A usable OCI runtime.
#[derive(Debug)]
pub(super) struct Runtime {
    pub(super) binary: PathBuf,
    pub(super) name: String,
    /// Whether the host has only cgroup v2.
    pub(super) is_unified: bool,
    /// Present if the agent is not root.
    pub(super) rootless: Option<IdMap>,
}

impl Runtime {
    /// The error says what is missing.
    pub(super) fn detect(wanted: Option<&str>, isolation: &Isolation) -> Result<Self, String> {
        let binary = match wanted {
            Some("none") => return Err("it was started with --container-runtime none".to_owned()),
            Some(name) => find_program(name)
                .ok_or_else(|| format!("--container-runtime \"{name}\" was not found"))?,
            None => find_program("runc")
                .or_else(|| find_program("crun"))
                .ok_or("it has no OCI runtime; install runc or crun and restart it")?,
        };
        let name = binary.file_name().unwrap_or_default().display().to_string();
        let is_unified = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
        if name == "crun" && !is_unified {
            return Err("crun needs cgroup v2; install runc".to_owned());
        }
        let rootless = match rustix::process::geteuid().is_root() {
            true if isolation.can_bind && isolation.can_kill_cgroup() => {
                kelson_agent_network::check().map_err(|error| error.to_string())?;
                None
            }
            true => {
                return Err(
                    "it runs as root without permission to mount or to create cgroups".to_owned(),
                );
            }
            false if find_program("slirp4netns").is_none() => {
                return Err("rootless networking needs slirp4netns; install it".to_owned());
            }
            false => Some(IdMap::detect().map_err(|error| {
                let fix = crate::apparmor_remedy();
                let fix = fix
                    .as_deref()
                    .unwrap_or("enable unprivileged user namespaces or run it as root");
                format!("it cannot create a user namespace ({error}); {fix}")
            })?),
        };
        Ok(Self {
            binary,
            name,
            is_unified,
            rootless,
        })
    }

    /// Whether root is the only user in containers, because there are no subordinate IDs.
    pub(super) fn has_one_user(&self) -> bool {
        self.rootless.as_ref().is_some_and(IdMap::is_single)
    }
}

/// Finds a program by path, on `PATH`, or where distributions install it for root.
pub(crate) fn find_program(name: &str) -> Option<PathBuf> {
    let is_program = |it: &PathBuf| it.is_file() && access(it, Access::EXEC_OK).is_ok();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]);
    let found = match name.contains('/') {
        true => Some(PathBuf::from(name)).filter(is_program),
        false => directories
            .map(|directory| directory.join(name))
            .find(is_program),
    };
    std::path::absolute(found?).ok()
}
