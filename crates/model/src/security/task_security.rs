//! `spec.security` of a Namespace: the restrictions on its tasks.
//!
//! A task must satisfy the rules of its namespace and of each ancestor, so a child namespace can
//! add restrictions but not remove any.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::grants::Grants;
use crate::template::{NetworkMode, Run, SandboxLevel, TaskTemplate};

/// Among the unenforced limits of a task, marks one that started as root before that was forbidden.
pub const RUNS_AS_ROOT: &str = "allowRoot: none";

/// The rules of one namespace. The default restricts nothing and grants nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct TaskSecurity {
    /// The minimum sandbox level.
    pub sandbox: SandboxLevel,
    /// Whether programs may run as user 0.
    pub allow_root: Option<bool>,
    /// Whether tasks may use the node's network, as every process does.
    pub allow_host_network: Option<bool>,
    /// Whether tasks may access paths of the node. A required sandbox turns the default off,
    /// because a mount of the agent's directory would defeat it.
    pub allow_host_paths: Option<bool>,
    /// The privileges that containers may ask for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grants: Option<Grants>,
    /// Public keys in PEM. If there are any, one of them must have signed each new image.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub image_keys: Vec<String>,
}

/// The `imageKeys` of one namespace.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRule {
    /// The namespace that has the rule.
    pub namespace: String,
    /// Public keys in PEM, of which one must have signed an image.
    pub keys: Vec<String>,
}

/// The base64 text of a single public key in PEM, without white space.
pub fn public_key_body(pem: &str) -> Option<String> {
    let body = pem.trim().strip_prefix("-----BEGIN PUBLIC KEY-----")?;
    let body = body.strip_suffix("-----END PUBLIC KEY-----")?;
    let body: String = body.split_whitespace().collect();
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/=".contains(c);
    (!body.is_empty() && body.len().is_multiple_of(4) && body.chars().all(is_base64))
        .then_some(body)
}

/// A rule that a template breaks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The namespace that has the rule.
    pub namespace: String,
    /// The JSON pointer, within the template, of the field to change.
    pub pointer: String,
    /// Completes "the namespace …".
    pub rule: String,
    /// How to comply.
    pub fix: &'static str,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "namespace \"{}\" {}", self.namespace, self.rule)
    }
}

impl TaskSecurity {
    /// Whether the agent must check the user: only it can resolve a name or an image's USER.
    pub fn forbids_root(&self) -> bool {
        self.allow_root == Some(false)
    }

    /// The signatures that these rules, which are those of `namespace`, require.
    pub fn key_rule(&self, namespace: &str) -> Option<KeyRule> {
        (!self.image_keys.is_empty()).then(|| KeyRule {
            namespace: namespace.to_owned(),
            keys: self.image_keys.clone(),
        })
    }

    /// Whether paths of the node are off limits.
    pub fn forbids_host_paths(&self) -> bool {
        !self
            .allow_host_paths
            .unwrap_or(self.sandbox != SandboxLevel::Isolated)
    }

    /// Checks a template against these rules, which are those of `namespace`.
    pub fn violations(&self, namespace: &str, template: &TaskTemplate) -> Vec<Violation> {
        const SANDBOX: &str = "requires a sandbox (security.sandbox)";
        const ROOT: &str = "forbids running as root (security.allowRoot)";
        const NETWORK: &str = "forbids host networking (security.allowHostNetwork)";
        const PATHS: &str = "forbids access to host paths (security.allowHostPaths)";
        const SIGNED: &str = "requires signed images (security.imageKeys)";
        const CLIENTS: &str = "restricts its tasks (security), and pip and conda run package code as the agent's user";

        let mut found = Vec::new();
        let mut report = |pointer: &str, rule: &str, fix| {
            found.push(Violation {
                namespace: namespace.to_owned(),
                pointer: pointer.to_owned(),
                rule: rule.to_owned(),
                fix,
            });
        };
        let is_process = template.run.image.is_none();
        let is_unconfined = is_process && !template.is_sandboxed_process();
        let needs_sandbox = self.sandbox == SandboxLevel::Isolated;
        let forbids_paths = self.forbids_host_paths();
        let forbids_network = self.allow_host_network == Some(false);
        let is_restricted =
            needs_sandbox || forbids_paths || forbids_network || self.forbids_root();
        if is_unconfined && (needs_sandbox || forbids_paths) {
            let rule = if needs_sandbox { SANDBOX } else { PATHS };
            report(
                "/run/sandbox",
                rule,
                "set `run.sandbox: isolated`, or use `run.image`",
            );
        }
        if forbids_network {
            if is_process {
                report(
                    "/run/image",
                    NETWORK,
                    "use `run.image`: a process always shares the node's network",
                );
            } else if template.run.network == Some(NetworkMode::Host) {
                report("/run/network", NETWORK, "remove `run.network`");
            }
        }
        for (at, run) in programs(template) {
            if !self.image_keys.is_empty() && run.image.is_none() {
                report(
                    &format!("{at}/image"),
                    SIGNED,
                    "use `run.image`: a process has no signature",
                );
            }
            // Without a user, an unconfined process has the agent's, which may be root.
            if self.forbids_root() && template.user_of(run).map_or(is_unconfined, is_root) {
                report(
                    &format!("{at}/user"),
                    ROOT,
                    "set `run.user` to a user other than root",
                );
            }
            for (index, dependency) in run.dependencies.iter().enumerate() {
                if is_restricted && dependency.client.runs_package_code() {
                    report(
                        &format!("{at}/dependencies/{index}/client"),
                        CLIENTS,
                        "use `run.image`, `run.artifacts`, or the client `maven` or `debian`",
                    );
                }
            }
            for (index, mount) in run.mounts.iter().enumerate() {
                if forbids_paths && mount.host_path.is_some() {
                    report(
                        &format!("{at}/mounts/{index}/hostPath"),
                        PATHS,
                        "replace the mount with `volumes`, `run.files` or `run.artifacts`",
                    );
                }
            }
        }
        found
    }
}

/// Each program of a template, with its JSON pointer.
pub(crate) fn programs(template: &TaskTemplate) -> impl Iterator<Item = (String, &Run)> {
    let steps = template.init.iter().enumerate();
    let steps = steps.map(|(index, step)| (format!("/init/{index}/run"), &step.run));
    std::iter::once(("/run".to_owned(), &template.run)).chain(steps)
}

fn is_root(user: &str) -> bool {
    let user = user.split_once(':').map_or(user, |(user, _)| user);
    user == "root" || user.parse() == Ok(0_u32)
}
