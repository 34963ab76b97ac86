//! The `run` section of a task template: a program and its environment.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::de::value::MapAccessDeserializer;
use serde::{Deserialize, Serialize};

use super::run_options::{HostDevice, HostEntry, LinuxCapabilities, TaskCertificate, TaskHook};
use super::storage::Mount;
use crate::id::Digest;
use crate::interpolation::names;
use crate::quantity::Bytes;
use crate::secret::SecretRef;

/// A program, executed without a shell.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Run {
    /// A program, found on PATH or relative to `workdir`. Empty: the image's ENTRYPOINT.
    #[serde(default)]
    pub command: String,
    /// Arguments; `${NAME}` is taken from the task's environment, `$$` is a dollar.
    #[serde(default)]
    pub args: Vec<String>,
    /// Added to the task's environment, last.
    #[serde(default)]
    pub env: BTreeMap<String, Variable>,
    /// Inside the task's directory, or anywhere in a container.
    #[serde(default = "default_workdir")]
    pub workdir: String,
    /// Files written to the task's directory before the program starts.
    #[serde(default)]
    pub files: Vec<File>,
    /// An OCI image reference, which makes the task a container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// The digest that `image` resolved to; filled in by the reconciler.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_digest: Option<Digest>,
    /// Registry credentials: a Docker `config.json`, or `REGISTRY user:password`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pull_secret: Option<SecretRef>,
    /// `USER` or `USER:GROUP`, each a name or a number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Downloads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub artifacts: Vec<Artifact>,
    /// The network of a container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<NetworkMode>,
    /// The sandbox level of a process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sandbox: Option<SandboxLevel>,
    /// Soft and hard resource limits, by the lowercase name without `RLIMIT_`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rlimits: BTreeMap<String, u64>,
    /// Volumes, host paths and temporary file systems.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<Mount>,
    /// The resolver. Defaults to the cluster's in a container, and to the host's in a process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<DnsMode>,
    /// Packages that the agent installs from lockfiles.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dependencies: Vec<Dependency>,
    /// Changes to the default Linux capabilities.
    #[serde(default, skip_serializing_if = "LinuxCapabilities::is_empty")]
    pub capabilities: LinuxCapabilities,
    /// Namespaced kernel parameters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sysctls: BTreeMap<String, String>,
    /// Devices of the node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<HostDevice>,
    /// Whether the root file system is read-only.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only_root: bool,
    /// Whether setuid programs and file capabilities are ineffective.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_new_privileges: bool,
    /// The size of `/dev/shm`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shm_size: Option<Bytes>,
    /// The host name, in the syntax of `args`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// Further lines of `/etc/hosts`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub extra_hosts: Vec<HostEntry>,
    /// Supplementary groups, as names or numbers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// Whether PID 1 is an init that reaps orphans and forwards signals.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub init: bool,
    /// Whether the standard input stays open.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stdin: bool,
    /// Whether the standard input is a terminal.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tty: bool,
    /// Whether the agent sets `HOST`, `PORT` and `PORT_<NAME>`. Defaults to true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port_variables: Option<bool>,
    /// Whether arguments may expand secret variables.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub secret_args: bool,
    /// Runs after each start, before the task is ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub post_start: Option<TaskHook>,
    /// A supplementary group that gets the program's writable volumes and its files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fs_group: Option<u32>,
    /// A certificate for the task's names. Read it with [`Self::certificate`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<TaskCertificate>,
}

impl Run {
    /// The certificate that it asks for. An empty path asks for none.
    pub fn certificate(&self) -> Option<&TaskCertificate> {
        self.certificate.as_ref().filter(|it| !it.path.is_empty())
    }

    /// Whether a string expands a variable that is a secret or is composed with one.
    pub fn expands_secret(&self, text: &str) -> bool {
        let is_secret = |name: &str| matches!(self.env.get(name), Some(Variable::Secret(_)));
        names(text).any(|name| match self.env.get(name) {
            Some(Variable::Template { template }) => names(template).any(is_secret),
            Some(Variable::Secret(_)) => true,
            Some(Variable::Text(_)) | None => false,
        })
    }

    /// The referenced secrets, each with the digest of its file if pinned.
    pub fn secrets(&self) -> impl Iterator<Item = (&str, Option<&Digest>)> {
        let variables = self.env.values().filter_map(|variable| match variable {
            Variable::Text(_) | Variable::Template { .. } => None,
            Variable::Secret(secret) => Some((&*secret.secret_ref, secret.digest.as_ref())),
        });
        let files = self.files.iter();
        let registry = self.pull_secret.iter();
        variables
            .chain(files.filter_map(|it| Some((it.secret_ref.as_deref()?, it.digest.as_ref()))))
            .chain(registry.map(|it| (&*it.secret_ref, it.digest.as_ref())))
    }
}

/// The value of a task's environment variable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Variable {
    /// A literal string.
    Text(String),
    /// The value of a secret.
    Secret(SecretRef),
    /// A string in which the agent expands `${NAME}`.
    Template {
        /// The string, in the syntax of `run.args`.
        template: String,
    },
}

/// A [`Variable`] that is written as a mapping.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct VariableFields {
    secret_ref: Option<String>,
    digest: Option<Digest>,
    template: Option<String>,
}

impl<'de> Deserialize<'de> for Variable {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct VariableVisitor;
        impl<'de> serde::de::Visitor<'de> for VariableVisitor {
            type Value = Variable;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a string, a secretRef or a template")
            }

            fn visit_str<E>(self, text: &str) -> Result<Variable, E> {
                Ok(Variable::Text(text.to_owned()))
            }

            fn visit_map<A: serde::de::MapAccess<'de>>(self, map: A) -> Result<Variable, A::Error> {
                let fields = VariableFields::deserialize(MapAccessDeserializer::new(map))?;
                match (fields.secret_ref, fields.digest, fields.template) {
                    (Some(secret_ref), digest, None) => {
                        Ok(Variable::Secret(SecretRef { secret_ref, digest }))
                    }
                    (None, None, Some(template)) => Ok(Variable::Template { template }),
                    _ => Err(serde::de::Error::custom(
                        "expected either `secretRef` or `template`",
                    )),
                }
            }
        }
        from.deserialize_any(VariableVisitor)
    }
}

fn default_workdir() -> String {
    ".".to_owned()
}

/// A file of a task: inline `content`, a blob of the commit named by `source` and pinned by
/// `digest`, or the value of a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct File {
    /// The destination: inside the task's directory, or anywhere in a container.
    pub path: String,
    /// The source file in the same commit, for display.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The content, if the manifest gives it inline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
    /// The secret whose value it holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_ref: Option<String>,
    /// The blob that holds the content of `source`, or the file of the secret; filled in by the
    /// reconciler.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<Digest>,
    /// Whether `${NAME}` is replaced from the task's environment.
    #[serde(default)]
    pub template: bool,
    /// Its octal mode in a container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
    /// `USER` or `USER:GROUP` in a container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Whether it is copied into the volume at its path, instead of being mounted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub seed: bool,
}

/// A program that must succeed before the main one starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct InitStep {
    /// Unique in its template.
    pub name: String,
    /// The program. It has the network and the sandbox level of its task.
    pub run: Run,
}

/// A file that the agent downloads before the program starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Artifact {
    /// An HTTP or HTTPS URL.
    pub url: String,
    /// The SHA-256 of the download, in hexadecimal.
    pub sha256: String,
    /// The destination: a file, or a directory with `extract`.
    pub path: String,
    /// Whether the download is an archive to unpack.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub extract: bool,
    /// Whether the file is made executable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub executable: bool,
}

/// Packages that the agent installs with a package manager before the program starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Dependency {
    /// The package manager.
    pub client: DependencyClient,
    /// The `path` of the item of `files` that lists the packages.
    pub lockfile: String,
    /// The directory in which the program finds them.
    pub path: String,
}

/// A package manager of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DependencyClient {
    /// Maven.
    Maven,
    /// pip.
    Pip,
    /// micromamba, mamba or conda, with the channel conda-forge.
    Conda,
    /// APT.
    Debian,
}

impl DependencyClient {
    /// Every client.
    pub const ALL: [Self; 4] = [Self::Maven, Self::Pip, Self::Conda, Self::Debian];

    /// Its name in manifests.
    pub fn name(self) -> &'static str {
        match self {
            Self::Maven => "maven",
            Self::Pip => "pip",
            Self::Conda => "conda",
            Self::Debian => "debian",
        }
    }

    /// Whether an installation can execute code of a package, as the agent's user.
    pub fn runs_package_code(self) -> bool {
        match self {
            Self::Pip | Self::Conda => true,
            Self::Maven | Self::Debian => false,
        }
    }
}

impl fmt::Display for DependencyClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for DependencyClient {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|it| it.name() == text);
        found.ok_or("expected maven, pip, conda or debian")
    }
}

/// The network of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum NetworkMode {
    /// Its own network namespace, with port mapping.
    #[default]
    Private,
    /// The node's network.
    Host,
}

/// The resolver that a task uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DnsMode {
    /// The agent's DNS server, with the task's namespace in the search path.
    Cluster,
    /// The node's resolvers.
    Host,
}

/// How a task is separated from its node and from other tasks, weakest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SandboxLevel {
    /// Only by cgroup limits and file permissions.
    #[default]
    None,
    /// By its own file system view and process tree. Every container has this level.
    Isolated,
}
