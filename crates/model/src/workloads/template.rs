//! Task templates: the part of a workload's specification from which tasks are created.
//!
//! Templates are stored normalised, with all defaults filled in and all quantities canonical.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::capability::Capability;
use crate::id::Digest;
use crate::limits::Limits;
use crate::placement::Rules;
use crate::priority::Priority;
use crate::quantity::{Bytes, MilliCpus, Millis, ParseQuantityError};
use crate::resources::{CustomResources, Resources};
use crate::spec::find;
pub use crate::task_network::NetworkSpec;

pub use super::run::{
    Artifact, Dependency, DependencyClient, DnsMode, File, InitStep, NetworkMode, Run,
    SandboxLevel, Variable,
};
pub use super::run_options::{HostDevice, HostEntry, LinuxCapabilities, TaskCertificate, TaskHook};
pub use super::storage::{Mount, Tmpfs, VolumeSpec, parse_mode};

/// Everything that an agent needs to run one task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskTemplate {
    /// The program, its arguments, environment and files.
    pub run: Run,
    /// The resources that the task requests.
    #[serde(
        default = "default_resources",
        deserialize_with = "deserialize_partial_resources"
    )]
    pub resources: Resources,
    /// The ports that the task listens on.
    #[serde(default)]
    pub ports: Vec<Port>,
    /// The health check. Without one, a running task is healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Check>,
    /// The readiness check. Without one, readiness follows health or the default TCP check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readiness: Option<Check>,
    /// How the task is stopped.
    #[serde(default)]
    pub stop: Stop,
    /// The policy for an unreachable agent. Omitted when default, so that templates predating the
    /// field serialize unchanged.
    #[serde(default, skip_serializing_if = "Unreachable::is_default")]
    pub unreachable: Unreachable,
    /// Placement constraints and preferences. Omitted when default, as above.
    #[serde(default, skip_serializing_if = "Rules::is_default")]
    pub placement: Rules,
    /// The persistent volumes of the task's slot. Omitted when empty, as above.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<VolumeSpec>,
    /// The priority when capacity is short. Omitted when default, as above.
    #[serde(default, skip_serializing_if = "Priority::is_default")]
    pub priority: Priority,
    /// Steps that run to completion, in order, before the main program.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub init: Vec<InitStep>,
    /// DNS names and network policy.
    #[serde(default, skip_serializing_if = "NetworkSpec::is_default")]
    pub network: NetworkSpec,
    /// What the task may use beyond its request.
    #[serde(
        default,
        deserialize_with = "Limits::read",
        skip_serializing_if = "Limits::is_default"
    )]
    pub limits: Limits,
    /// Reports the role that the application has elected the task to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role_check: Option<Box<crate::roles::RoleCheck>>,
}

/// The resources of a task whose manifest specifies none.
pub fn default_resources() -> Resources {
    Resources::new(MilliCpus(100), Bytes(128 << 20), Bytes(0))
}

/// Fills in defaults, because a kind's schema may omit resources that its tasks never set.
fn deserialize_partial_resources<'de, D: serde::Deserializer<'de>>(
    from: D,
) -> Result<Resources, D::Error> {
    default_resources().deserialize_with_defaults(from)
}

/// A port that a task listens on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Port {
    /// `[a-z0-9-]`; the task finds the number in `PORT_<NAME>`.
    pub name: String,
    /// A fixed port number. If absent, the kernel picks one from the agent's range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// Where the program listens in its own network namespace; defaults to the host port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container_port: Option<u16>,
    /// Defaults to TCP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<Protocol>,
    /// The port at the service's virtual IPs; see [`Port::virtual_port`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_port: Option<u16>,
    /// Who is accepted at the host port; see [`Port::scope`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publish: Option<Publish>,
}

/// Who is accepted at a host port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Publish {
    /// The cluster's nodes and tasks.
    Cluster,
    /// Those, and clients of 127.0.0.1 on the task's node.
    Loopback,
    /// Any client that reaches the node.
    Node,
}

impl Port {
    /// Who is accepted at the host port. By default, only a fixed one is open to every host.
    pub fn scope(&self) -> Publish {
        let default = self.port.map_or(Publish::Cluster, |_| Publish::Node);
        self.publish.unwrap_or(default)
    }

    /// The port at the service's virtual IPs. A port without any fixed number has none.
    pub fn virtual_port(&self) -> Option<u16> {
        self.service_port.or(self.container_port).or(self.port)
    }
}

/// The transport protocol of a port.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum Protocol {
    /// TCP.
    #[default]
    Tcp,
    /// UDP.
    Udp,
}

/// A health or readiness check: one of `http`, `tcp`, `command`, `grpc` and `image`, plus timing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Check {
    /// GET; 200 to 399 is healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpCheck>,
    /// A connection that is accepted is healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tcp: Option<TcpCheck>,
    /// Exit status 0 is healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<CommandCheck>,
    /// The interval between probes. It is 100 ms until the first success.
    #[serde(default = "ten_seconds")]
    pub interval: Millis,
    /// The timeout of one probe.
    #[serde(default = "two_seconds")]
    pub timeout: Millis,
    /// The startup grace period. Failures do not count until it ends or a probe succeeds.
    #[serde(default = "thirty_seconds")]
    pub grace: Millis,
    /// After this many failures in a row, the task is unhealthy.
    #[serde(default = "three")]
    pub failures: u32,
    /// The status `SERVING` is healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grpc: Option<GrpcCheck>,
    /// Whether it is the image's HEALTHCHECK.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub image: bool,
    /// Whether it is `readiness: none`, which probes nothing and turns off the default check.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub none: bool,
}

impl Default for Check {
    fn default() -> Self {
        Self {
            http: None,
            tcp: None,
            command: None,
            grpc: None,
            image: false,
            none: false,
            interval: ten_seconds(),
            timeout: two_seconds(),
            grace: thirty_seconds(),
            failures: three(),
        }
    }
}

fn ten_seconds() -> Millis {
    Millis(10_000)
}
fn two_seconds() -> Millis {
    Millis(2000)
}
fn thirty_seconds() -> Millis {
    Millis(30_000)
}
fn three() -> u32 {
    3
}

/// An HTTP probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HttpCheck {
    /// The name of one of the task's ports.
    pub port: String,
    /// Begins with a slash.
    #[serde(default = "root_path")]
    pub path: String,
    /// Defaults to plain HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheme: Option<Scheme>,
    /// Request headers, which replace the default ones of the same name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
}

/// The protocol of an HTTP probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Scheme {
    /// Plain HTTP.
    #[default]
    Http,
    /// HTTP over TLS. The certificate is not verified.
    Https,
}

/// A probe that calls `grpc.health.v1.Health/Check`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct GrpcCheck {
    /// The name of one of the task's ports.
    pub port: String,
    /// The service to ask about; empty for the whole server.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub service: String,
}

fn root_path() -> String {
    "/".to_owned()
}

/// A TCP probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TcpCheck {
    /// The name of one of the task's ports.
    pub port: String,
}

/// A program as a probe, run in the task's directory with the task's environment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CommandCheck {
    /// A program, executed without a shell.
    pub command: String,
    /// As in `run.args`.
    #[serde(default)]
    pub args: Vec<String>,
}

/// How a task is stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Stop {
    /// The signal's name, `SIGTERM`.
    #[serde(default = "sigterm")]
    pub signal: String,
    /// The grace period, after which all of the task's processes are killed.
    #[serde(default = "ten_seconds")]
    pub grace: Millis,
    /// The longest wait for open connections before the signal; see [`TaskTemplate::drain`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<Millis>,
    /// Runs before the signal, within the grace period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pre_stop: Option<TaskHook>,
}

fn sigterm() -> String {
    "SIGTERM".to_owned()
}

impl Default for Stop {
    fn default() -> Self {
        Self {
            signal: sigterm(),
            grace: ten_seconds(),
            drain: None,
            pre_stop: None,
        }
    }
}

/// The policy for a task whose agent is unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Unreachable {
    /// When the task is replaced.
    #[serde(default)]
    pub replace_after: ReplaceAfter,
    /// Whether the task keeps running. Omitted when default, so that older templates serialize
    /// unchanged.
    #[serde(default, skip_serializing_if = "LeaseExpiryPolicy::is_default")]
    pub tasks: LeaseExpiryPolicy,
}

impl Unreachable {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// What happens to a task when its agent's lease expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum LeaseExpiryPolicy {
    /// It keeps running, and is adopted again when its agent reconnects.
    #[default]
    Keep,
    /// It is killed on its node before a replacement starts.
    Fence,
}

impl LeaseExpiryPolicy {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// How long an agent may be unreachable before its tasks are replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum ReplaceAfter {
    /// A fixed duration.
    Span(Millis),
    /// Indefinitely, until the agent returns or a user declares it gone.
    Never,
}

impl Default for ReplaceAfter {
    /// Long enough for a network recovery or an agent restart, and short enough for users to wait.
    fn default() -> Self {
        Self::Span(Millis(60_000))
    }
}

impl From<ReplaceAfter> for String {
    fn from(after: ReplaceAfter) -> Self {
        match after {
            ReplaceAfter::Span(span) => span.to_string(),
            ReplaceAfter::Never => "never".to_owned(),
        }
    }
}

impl TryFrom<String> for ReplaceAfter {
    type Error = ParseQuantityError;

    fn try_from(text: String) -> Result<Self, ParseQuantityError> {
        if text == "never" {
            return Ok(Self::Never);
        }
        text.parse().map(Self::Span)
    }
}

/// Maximum number of templates in one specification.
pub const MAX_TEMPLATES: usize = 64;

/// The pointer to the list, if a kind's template pointer ends in `/*`.
pub fn list_pointer(pointer: &str) -> Option<&str> {
    pointer.strip_suffix("/*")
}

/// The JSON pointers of a specification's templates, in the order in which launches index them. A
/// list pointer expands to one pointer per item, or to none if the list is absent. Returns at most
/// [`MAX_TEMPLATES`] + 1 pointers, so that callers can detect an excess.
pub fn template_pointers(pointers: &[String], spec: &serde_json::Value) -> Vec<String> {
    let expand = |pointer: &String| match list_pointer(pointer) {
        None => vec![pointer.clone()],
        Some(list) => {
            let items = find(spec, list).and_then(serde_json::Value::as_array);
            let count = items.map_or(0, Vec::len).min(MAX_TEMPLATES + 1);
            (0..count).map(|item| format!("{list}/{item}")).collect()
        }
    };
    let all = pointers.iter().flat_map(expand);
    all.take(MAX_TEMPLATES + 1).collect()
}

impl TaskTemplate {
    /// The programs in the order in which they run: the init steps, then the main one.
    pub fn runs(&self) -> impl Iterator<Item = &Run> {
        self.init.iter().map(|step| &step.run).chain([&self.run])
    }

    /// Its health and readiness checks.
    pub fn checks(&self) -> impl Iterator<Item = &Check> {
        self.health.iter().chain(&self.readiness)
    }

    /// The arguments of its checks and hooks, which run beside the main program.
    pub fn exec_arguments(&self) -> impl Iterator<Item = &String> {
        let checks = self
            .checks()
            .flat_map(|it| &it.command)
            .flat_map(|it| &it.args);
        let hooks = self.run.post_start.iter().chain(&self.stop.pre_stop);
        checks
            .chain(hooks.flat_map(|it| &it.args))
            .chain(self.role_check.iter().flat_map(|it| &it.args))
    }

    /// The files of all programs.
    pub fn files(&self) -> impl Iterator<Item = &File> {
        self.runs().flat_map(|run| &run.files)
    }

    /// The secrets of all programs, as in [`Run::secrets`].
    pub fn secrets(&self) -> impl Iterator<Item = (&str, Option<&Digest>)> {
        self.runs().flat_map(Run::secrets)
    }

    /// The user of one of its programs. A process init step defaults to the main program's.
    pub fn user_of<'a>(&'a self, run: &'a Run) -> Option<&'a str> {
        let inherited = self.run.user.as_deref().filter(|_| run.image.is_none());
        run.user.as_deref().or(inherited)
    }

    /// The resolver of one of its programs. An init step defaults to the main program's.
    pub fn dns_of(&self, run: &Run) -> DnsMode {
        run.dns.or(self.run.dns).unwrap_or(match run.image {
            Some(_) => DnsMode::Cluster,
            None => DnsMode::Host,
        })
    }

    /// The longest time between the removal of a task's endpoint and its stop signal.
    pub fn drain(&self) -> Millis {
        // The successor of a task with volumes cannot start meanwhile, so waiting is downtime.
        let default = if self.volumes.is_empty() { 5000 } else { 500 };
        self.stop.drain.unwrap_or(Millis(default))
    }

    /// Whether its programs run in the process sandbox.
    pub fn is_sandboxed_process(&self) -> bool {
        self.run.image.is_none() && self.run.sandbox == Some(SandboxLevel::Isolated)
    }

    /// Whether it is a container with a network namespace of its own, or of its group.
    pub fn has_private_network(&self) -> bool {
        self.run.image.is_some() && self.run.network != Some(NetworkMode::Host)
    }

    /// Whether DNS hands out the addresses of its tasks, which only the tunnel connects.
    pub fn publishes_task_addresses(&self) -> bool {
        (self.network.headless || self.network.resolvable_hostname) && self.has_private_network()
    }

    /// Whether a port is UDP and has the static number of a TCP port.
    pub fn shares_number(&self, port: &Port) -> bool {
        let is_udp = |it: &Port| it.protocol == Some(Protocol::Udp);
        port.port.is_some()
            && is_udp(port)
            && self
                .ports
                .iter()
                .any(|it| it.port == port.port && !is_udp(it))
    }

    /// The capabilities that its agent needs.
    pub fn capabilities(&self) -> impl Iterator<Item = Capability> {
        self.placement
            .constraints
            .iter()
            .filter_map(Capability::required_by)
    }

    /// Maximum number of volumes in one template.
    pub const MAX_VOLUMES: usize = 16;

    /// Parses the template at a JSON pointer of a normalised specification. For workloads, use
    /// [`crate::template_reader::TemplateReader`], which knows the kind's own fields.
    ///
    /// # Errors
    /// Names the invalid field. The rest of the specification is not validated.
    pub fn from_spec(spec: &serde_json::Value, pointer: &str) -> Result<Self, String> {
        let part = find(spec, pointer)
            .ok_or_else(|| format!("the specification has no value at '{pointer}'"))?;
        let template = Self::deserialize(part).map_err(|error| error.to_string())?;
        let run = &template.run;
        if run.command.is_empty() && run.image.is_none() && find(part, "/run/command").is_none() {
            return Err("missing field `command`".to_owned());
        }
        // Placement and namespace security take the driver from the main program.
        if template
            .runs()
            .any(|it| it.image.is_some() != run.image.is_some())
        {
            return Err("a task and its init steps must all have an image, or none".to_owned());
        }
        if template.resources.custom.iter().count() > CustomResources::MAX_NAMES {
            let most = CustomResources::MAX_NAMES;
            return Err(format!(
                "more than {most} resources besides cpus, memory and disk"
            ));
        }
        Ok(template)
    }

    /// A hash of the fields that a task is started with. Equal templates have equal ids, and ids
    /// are below 2^53 so that every guest language can represent them.
    ///
    /// Some fields are excluded and can change without replacing the task: the replacement delay
    /// (read when the agent is unreachable), placement preferences (read at placement), volume
    /// sizes (applied by the agent), priority (read at preemption), and aliases, `headless` and
    /// policy (applied by proxies), backups (run by the leader), and `copyImage: false` (read only
    /// for an empty volume).
    pub fn content_id(&self) -> u64 {
        let mut started = Self {
            unreachable: Unreachable {
                replace_after: ReplaceAfter::default(),
                ..self.unreachable
            },
            placement: Rules {
                across_versions: self.placement.across_versions,
                constraints: self.placement.constraints.clone(),
                ..Rules::default()
            },
            volumes: self.volumes.iter().map(VolumeSpec::as_started).collect(),
            priority: Priority::default(),
            network: NetworkSpec {
                resolvable_hostname: self.network.resolvable_hostname,
                publish_not_ready: self.network.publish_not_ready,
                kubernetes: self.network.kubernetes.clone(),
                ..NetworkSpec::default()
            },
            ..self.clone()
        };
        started.unset_declined_copies();
        let text = serde_json::to_vec(&started).unwrap_or_default();
        Digest::of(&text).number()
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_template_is_read_from_a_specification_with_other_fields() {
        let spec = serde_json::json!({"instances": 3, "run": {"command": "true"}});
        let template = TaskTemplate::from_spec(&spec, "").unwrap();
        assert_eq!(template.resources, default_resources());
        assert_eq!(template.stop.signal, "SIGTERM");
        let changed = serde_json::json!({"instances": 4, "run": {"command": "true"}});
        assert_eq!(
            template.content_id(),
            TaskTemplate::from_spec(&changed, "").unwrap().content_id()
        );
        assert!(template.content_id() < 1 << 53);
    }

    #[test]
    fn changing_replace_after_keeps_the_content_id() {
        let of = |unreachable: serde_json::Value| {
            let spec = serde_json::json!({"run": {"command": "true"}, "unreachable": unreachable});
            TaskTemplate::from_spec(&spec, "").unwrap()
        };
        let silent = serde_json::json!({"run": {"command": "true"}});
        let silent = TaskTemplate::from_spec(&silent, "").unwrap();
        let usual = of(serde_json::json!({"replaceAfter": "60s"}));
        assert_eq!(usual.content_id(), silent.content_id());
        let never = of(serde_json::json!({"replaceAfter": "never"}));
        assert_eq!(never.unreachable.replace_after, ReplaceAfter::Never);
        assert_eq!(never.content_id(), silent.content_id());
        let text = serde_json::to_string(&never).unwrap();
        assert_eq!(serde_json::from_str::<TaskTemplate>(&text).unwrap(), never);
        // Fencing is fixed when the task starts.
        let kept = of(serde_json::json!({"replaceAfter": "never", "tasks": "keep"}));
        assert_eq!(kept, never);
        let fenced = of(serde_json::json!({"tasks": "fence"}));
        assert_ne!(fenced.content_id(), silent.content_id());
        let text = serde_json::to_string(&fenced).unwrap();
        assert_eq!(serde_json::from_str::<TaskTemplate>(&text).unwrap(), fenced);
    }

    #[test]
    fn volume_path_affects_the_content_id_but_size_does_not() {
        let of = |size: &str, path: &str| {
            let volume = serde_json::json!({"name": "data", "size": size, "path": path});
            let spec = serde_json::json!({"run": {"command": "true"}, "volumes": [volume]});
            TaskTemplate::from_spec(&spec, "").unwrap()
        };
        let (small, large, moved) = (of("1Gi", "data"), of("2Gi", "data"), of("1Gi", "db"));
        assert_eq!(small.content_id(), large.content_id());
        assert_ne!(small.content_id(), moved.content_id());
        let text = serde_json::to_string(&large).unwrap();
        assert_eq!(serde_json::from_str::<TaskTemplate>(&text).unwrap(), large);
    }

    #[test]
    fn changing_priority_keeps_the_content_id() {
        let of = |priority: i32| {
            let spec = serde_json::json!({"run": {"command": "true"}, "priority": priority});
            TaskTemplate::from_spec(&spec, "")
        };
        let (plain, urgent) = (of(0).unwrap(), of(100).unwrap());
        assert!(plain.priority < urgent.priority);
        assert_eq!(plain.content_id(), urgent.content_id());
        let text = serde_json::to_string(&plain).unwrap();
        assert!(!text.contains("priority"), "{text}");
        assert!(of(1001).unwrap_err().contains("is not a priority"));
    }

    #[test]
    fn the_number_of_custom_resources_is_limited() {
        let with = |count: u32| {
            let amounts = (0..count).map(|at| (format!("r{at}"), "1"));
            let common = ["cpus", "memory", "disk"].map(|name| (name.to_owned(), "0"));
            let resources: serde_json::Value = amounts.chain(common).collect();
            let spec = serde_json::json!({"run": {"command": "true"}, "resources": resources});
            TaskTemplate::from_spec(&spec, "").map(drop)
        };
        assert_eq!(with(16), Ok(()));
        assert!(with(17).unwrap_err().contains("more than 16 resources"));
    }

    #[test]
    fn an_unknown_run_field_is_rejected() {
        let spec = serde_json::json!({"run": {"command": "true", "shell": true}});
        assert!(
            TaskTemplate::from_spec(&spec, "")
                .unwrap_err()
                .contains("shell")
        );
    }

    #[test]
    fn a_template_list_expands_to_its_items_up_to_the_limit() {
        let pointers = ["", "/gates/*", "/sidecars/*"].map(str::to_owned);
        let one = serde_json::json!({"run": {"command": "true"}});
        let spec = |sidecars: usize| serde_json::json!({"run": {"command": "true"}, "sidecars": vec![&one; sidecars]});
        assert_eq!(
            template_pointers(&pointers, &spec(2)),
            ["", "/sidecars/0", "/sidecars/1"]
        );
        let refused = |sidecars: usize| {
            let spec = spec(sidecars);
            let kind = serde_json::json!({"kind": "Any", "schema": {}, "templates": pointers});
            let kind = serde_json::from_value(kind).unwrap();
            let reader = crate::template_reader::TemplateReader::newest(Some(&kind));
            let mut all = reader.read(&spec).into_iter();
            all.find_map(Result::err).map(|(place, _)| place)
        };
        assert_eq!(refused(MAX_TEMPLATES - 1), None);
        assert_eq!(refused(2 * MAX_TEMPLATES).unwrap(), "/sidecars/63");
    }
}
