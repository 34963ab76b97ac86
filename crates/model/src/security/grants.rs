//! `spec.security.grants` of a Namespace: container privileges that are denied by default.
//!
//! Only a top-level namespace, which cluster administrators own, can grant one. A descendant
//! inherits its grants, and can only narrow them.

use serde::{Deserialize, Serialize};

use crate::object::Namespace;
use crate::task_security::{TaskSecurity, Violation, programs};
use crate::template::{Run, TaskTemplate};

/// Stands for every capability.
pub const ALL: &str = "ALL";
/// The Linux capabilities, indexed by their numbers.
pub const CAPABILITIES: &[&str] = &[
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "KILL",
    "SETGID",
    "SETUID",
    "SETPCAP",
    "LINUX_IMMUTABLE",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_ADMIN",
    "NET_RAW",
    "IPC_LOCK",
    "IPC_OWNER",
    "SYS_MODULE",
    "SYS_RAWIO",
    "SYS_CHROOT",
    "SYS_PTRACE",
    "SYS_PACCT",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_NICE",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "MKNOD",
    "LEASE",
    "AUDIT_WRITE",
    "AUDIT_CONTROL",
    "SETFCAP",
    "MAC_OVERRIDE",
    "MAC_ADMIN",
    "SYSLOG",
    "WAKE_ALARM",
    "BLOCK_SUSPEND",
    "AUDIT_READ",
    "PERFMON",
    "BPF",
    "CHECKPOINT_RESTORE",
];
const DEFAULT_CAPABILITIES: &[&str] = &[
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];
const SAFE_SYSCTLS: &[&str] = &[
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
];

/// Whether a container has this capability unless it drops it.
pub fn is_default_capability(name: &str) -> bool {
    DEFAULT_CAPABILITIES.contains(&name)
}

/// Whether a sysctl cannot affect other tasks, and so needs no grant.
pub fn is_safe_sysctl(name: &str) -> bool {
    SAFE_SYSCTLS.contains(&name)
}

/// Whether a sysctl belongs to a container's network or IPC namespace.
pub fn is_namespaced_sysctl(name: &str) -> bool {
    let prefixes = ["net.", "kernel.shm", "kernel.msg", "fs.mqueue."];
    name == "kernel.sem" || prefixes.iter().any(|it| name.starts_with(it))
}

/// What a namespace grants. A trailing `*` in an entry matches any suffix.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Grants {
    /// Capabilities beyond the default set.
    pub capabilities: Vec<String>,
    /// Unsafe sysctls.
    pub sysctls: Vec<String>,
    /// Paths of devices. A directory covers those below it.
    pub devices: Vec<String>,
}

impl Grants {
    /// What a program needs and is not granted: the field and the name.
    fn missing<'a>(&self, run: &'a Run) -> Vec<(&'static str, &'a str)> {
        let mut found = Vec::new();
        if !run.capabilities.add.is_empty() && !covers(&self.capabilities, ALL) {
            let added = run
                .capabilities
                .effective()
                .filter(|it| !is_default_capability(it));
            for name in added.filter(|it| !covers(&self.capabilities, it)) {
                found.push(("capabilities", name));
            }
        }
        for name in run.sysctls.keys() {
            if !is_safe_sysctl(name) && !covers(&self.sysctls, name) {
                found.push(("sysctls", name.as_str()));
            }
        }
        for device in &run.devices {
            if !covers(&self.devices, &device.host_path) {
                found.push(("devices", device.host_path.as_str()));
            }
        }
        found
    }
}

fn covers(entries: &[String], name: &str) -> bool {
    let matches = |entry: &String| match entry.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => {
            !entry.is_empty()
                && name
                    .strip_prefix(entry.trim_end_matches('/'))
                    .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        }
    };
    !name.contains("..") && entries.iter().any(matches)
}

/// The privileges that a template needs and its namespace lacks. `rules` looks up a namespace.
pub fn missing_grants<'a>(
    namespace: &Namespace,
    rules: impl Fn(&str) -> Option<&'a TaskSecurity>,
    template: &TaskTemplate,
) -> Vec<Violation> {
    let (nothing, mut found) = (Grants::default(), Vec::new());
    if template.runs().all(|it| nothing.missing(it).is_empty()) {
        return found;
    }
    for path in namespace.ancestors() {
        let declared = rules(path).and_then(|it| it.grants.as_ref());
        let Some(grants) = declared.or((!path.contains('/')).then_some(&nothing)) else {
            continue;
        };
        for (at, run) in programs(template) {
            found.extend(grants.missing(run).into_iter().map(|(field, name)| Violation {
                namespace: path.to_owned(),
                pointer: format!("{at}/{field}"),
                rule: format!("does not grant \"{name}\" (security.grants.{field})"),
                fix: "remove it, or have an administrator add it to `security.grants` of that Namespace",
            }));
        }
    }
    found
}
