//! Resolves the kernel's order for a task into a launch plan for this agent.

use std::collections::BTreeMap;

use kelson_model::agent::Devices;
use kelson_model::id::{Digest, TaskId};
use kelson_model::priority::Priority;
use kelson_model::quantity::Millis;
use kelson_model::restart::RestartPolicy;
use kelson_model::template::{Check, CommandCheck, Scheme, TaskHook, TaskTemplate};
use kelson_model::volume::{VOLUME, VolumeLabel};
use serde::{Deserialize, Serialize};

use crate::environment::{Environment, EnvironmentInputs, InterpolateError};
use crate::health_state::ProbeTiming;
use crate::signal::{SignalError, parse_signal};
use crate::step::{StepPlan, arguments};

/// The kernel's order to run one task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskOrder {
    /// The task.
    pub task: TaskId,
    /// The generation of the assignment.
    pub generation: u64,
    /// `web.2`: its workload and its slot.
    pub name: String,
    /// Its namespace, `shop/checkout`.
    pub namespace: String,
    /// The workload's kind, such as `Service`, for display.
    pub kind: String,
    /// The workload's name, for display.
    pub workload: String,
    /// The workload's generation; absent in the records of earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload_generation: Option<u64>,
    /// What to run.
    pub template: TaskTemplate,
    /// Port numbers by name.
    pub ports: BTreeMap<String, u16>,
    /// Its address on the task network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task_address: Option<core::net::IpAddr>,
    /// Variables that override the template's.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub environment: Environment,
    /// Its devices, by the names of their resources.
    #[serde(default, skip_serializing_if = "Devices::is_empty")]
    pub devices: Devices,
    /// Whether manual changes to its limits are reverted.
    pub enforce_drift: bool,
    /// The volumes that the template asks for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<VolumeOrder>,
    /// Whether its namespace forbids running as root.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forbids_root: bool,
    /// Its priority, capped by its namespace.
    #[serde(default, skip_serializing_if = "Priority::is_default")]
    pub priority: Priority,
    /// The port of its default readiness check, which applies if it has no other check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readiness_port: Option<String>,
    /// The permission to restart it in place, which is stored apart because it can be revoked.
    #[serde(skip)]
    pub restart: Option<RestartPolicy>,
    /// Present for the copy of a task in a restore test, which has no network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_of: Option<CopyOf>,
}

/// The original of a restore test's copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CopyOf {
    /// Its ID.
    pub task: TaskId,
    /// The address of its node, which the copy has on its loopback interface.
    pub address: core::net::Ipv4Addr,
    /// Whether it is a process without a sandbox, whose programs may be anywhere on the node.
    pub uses_host_programs: bool,
    /// Whether the copy has the lowest CPU and I/O priority.
    pub is_low_priority: bool,
}

/// A volume assigned to a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeOrder {
    /// The volume's identity and owner.
    pub label: VolumeLabel,
    /// Whether the agent creates it if it is missing. Otherwise a missing volume fails the task.
    pub is_new: bool,
}

/// An order is invalid, so retrying cannot help.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LaunchError {
    /// The command is empty or contains a NUL.
    #[error("run.command is not a valid executable name")]
    Program,
    /// Too many arguments or files, or a NUL in one.
    #[error("{0}")]
    Arguments(String),
    /// A field could not be interpolated.
    #[error("run.{place}: {source}")]
    Interpolate {
        /// The field, such as `args[2]`.
        place: String,
        /// What is wrong with it.
        #[source]
        source: InterpolateError,
    },
    /// An init step is invalid.
    #[error("init step \"{0}\": {1}")]
    Step(String, Box<LaunchError>),
    /// The stop signal is unknown.
    #[error("stop.signal: {0}")]
    Signal(#[from] SignalError),
    /// A check is not exactly one of http, tcp, command and grpc, or names an unknown port.
    #[error("{0}")]
    Check(String),
    /// A path escapes the task's directory.
    #[error("'{0}' is outside the task's directory")]
    Path(String),
    /// A volume cannot be attached in the task's directory.
    #[error("the volume '{name}': {why}")]
    Volume {
        /// Its name in the template.
        name: String,
        /// The reason.
        why: &'static str,
    },
}

/// A fully resolved task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LaunchPlan {
    /// The main program.
    pub main: StepPlan,
    /// The steps that run before it.
    pub init: Vec<StepPlan>,
    /// Its volumes, which outlive it.
    pub volumes: Vec<PlannedVolume>,
    /// The signal that asks it to stop.
    pub stop_signal: i32,
    /// The post-start hook.
    pub post_start: Option<HookAction>,
    /// The pre-stop hook.
    pub pre_stop: Option<HookAction>,
    /// The health check.
    pub health: Option<Probe>,
    /// The readiness check. Without one, readiness follows health.
    pub readiness: Option<Probe>,
    /// The role check.
    pub role: Option<Probe>,
}

impl LaunchPlan {
    /// The programs in the order in which they run.
    pub fn steps(&self) -> impl Iterator<Item = &StepPlan> {
        self.init.iter().chain([&self.main])
    }
}

/// A file to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedFile {
    /// Inside the work directory, or anywhere in a container.
    pub path: String,
    /// Its content.
    pub content: FileContent,
    /// Whether `${NAME}` is replaced.
    pub is_template: bool,
}

/// The source of a file's content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileContent {
    /// Inline text.
    Text(String),
    /// The blob of this digest.
    Blob(Digest),
    /// The value of the secret of this name.
    Secret(String),
}

/// A volume to attach.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedVolume {
    /// The assigned volume.
    pub order: VolumeOrder,
    /// Inside the work directory, or anywhere in a container.
    pub path: String,
}

/// A check, resolved for one task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    /// The probe's mechanism.
    pub kind: ProbeKind,
    /// Its interval, timeout and thresholds.
    pub timing: ProbeTiming,
}

/// What a hook does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HookAction {
    /// Runs a command or sends a request, once.
    Probe(ProbeKind),
    /// Waits.
    Sleep(Millis),
}

/// What a probe does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeKind {
    /// A GET request, which succeeds with a status from 200 to 399.
    Http {
        /// On the task's address.
        port: u16,
        /// Begins with a slash.
        path: String,
        /// Whether it uses TLS.
        scheme: Scheme,
        /// Headers that replace or extend the default ones.
        headers: BTreeMap<String, String>,
    },
    /// Succeeds if the gRPC health status is `SERVING`.
    Grpc {
        /// On the task's address.
        port: u16,
        /// Empty for the whole server.
        service: String,
    },
    /// Succeeds if the connection is accepted.
    Tcp {
        /// On the task's address.
        port: u16,
    },
    /// Succeeds with exit status 0.
    Command {
        /// A program, never a shell.
        program: String,
        /// Its arguments.
        arguments: Vec<String>,
    },
}

impl TaskOrder {
    /// Resolves the environment, every `${NAME}`, the checks and the stop signal.
    ///
    /// # Errors
    /// Names the invalid field. The task then fails without being started.
    pub fn plan_launch(
        &self,
        host: &str,
        home: &str,
        path: &str,
        socket: Option<&str>,
    ) -> Result<LaunchPlan, LaunchError> {
        self.plan_launch_on(host, host, None, home, path, socket)
    }

    /// Like [`Self::plan_launch`], for a task that binds another address than its peers dial, on a
    /// node that may have a zone.
    ///
    /// # Errors
    /// The same.
    pub fn plan_launch_on(
        &self,
        bound: &str,
        host: &str,
        zone: Option<&str>,
        home: &str,
        path: &str,
        socket: Option<&str>,
    ) -> Result<LaunchPlan, LaunchError> {
        let inputs = EnvironmentInputs {
            task: self.task,
            slot: self.slot(),
            namespace: &self.namespace,
            host,
            home,
            path,
            socket,
            ports: &self.ports,
            devices: &self.devices,
        };
        let mut base = inputs.environment(&[("HOST".to_owned(), bound.to_owned())].into());
        base.extend(zone.map(|it| ("KELSON_ZONE".to_owned(), it.to_owned())));
        self.adapt_to_container(host, &mut base);
        let (init, main) = self.plan_steps(&base)?;
        let environment = &main.environment;
        Ok(LaunchPlan {
            volumes: self.plan_volumes(init.iter().chain([&main]).flat_map(|it| &it.files))?,
            stop_signal: parse_signal(&self.template.stop.signal)?,
            post_start: self.hook(
                "postStart",
                self.template.run.post_start.as_ref(),
                environment,
            )?,
            pre_stop: self.hook("preStop", self.template.stop.pre_stop.as_ref(), environment)?,
            health: self.probe("health", self.template.health.as_ref(), environment)?,
            readiness: self.probe("readiness", self.template.readiness.as_ref(), environment)?,
            role: self.probe(
                "roleCheck",
                self.template
                    .role_check
                    .as_deref()
                    .map(Check::from)
                    .as_ref(),
                environment,
            )?,
            main,
            init,
        })
    }

    /// The task under which the kernel knows its secrets and its certificate.
    pub fn original(&self) -> TaskId {
        self.copy_of.map_or(self.task, |it| it.task)
    }

    /// The TCP check of [`Self::readiness_port`].
    pub fn default_readiness(&self) -> Option<Probe> {
        let port = *self.ports.get(self.readiness_port.as_ref()?)?;
        Some(Probe {
            kind: ProbeKind::Tcp { port },
            timing: ProbeTiming::from(&Check::default()),
        })
    }

    /// The task's slot, parsed from the suffix of its name.
    fn slot(&self) -> Option<u32> {
        self.name.rsplit_once('.')?.1.parse().ok()
    }

    /// The volumes of its slot, which no other task may use meanwhile.
    pub fn slot_volumes(&self) -> impl Iterator<Item = &VolumeOrder> {
        self.volumes.iter().filter(|it| !self.is_shared(it))
    }

    /// The Volume of this name, if it is assigned.
    pub fn shared_volume(&self, name: &str) -> Option<&VolumeOrder> {
        self.volumes
            .iter()
            .find(|it| self.is_shared(it) && it.label.name == name)
    }

    /// A framework may have a kind Volume of its own, with ordinary slots.
    fn is_shared(&self, volume: &VolumeOrder) -> bool {
        volume.label.object.kind == VOLUME && self.kind != VOLUME
    }

    fn plan_volumes<'a>(
        &self,
        files: impl Iterator<Item = &'a PlannedFile> + Clone,
    ) -> Result<Vec<PlannedVolume>, LaunchError> {
        let mut out: Vec<PlannedVolume> = Vec::new();
        let own = self.template.volumes.iter().map(|it| {
            (
                &it.name,
                &it.path,
                self.slot_volumes()
                    .find(|order| order.label.name == it.name),
            )
        });
        // A process has a Volume in its directory, like a volume of its slot.
        let mounts = self.template.runs().flat_map(|it| &it.mounts);
        let shared = mounts.filter(|_| !self.is_container()).filter_map(|it| {
            let name = it.shared_volume.as_ref()?;
            Some((name, &it.path, self.shared_volume(name)))
        });
        for (name, path, order) in own.chain(shared).filter(|it| !it.1.is_empty()) {
            let wrong = |why| LaunchError::Volume {
                name: name.clone(),
                why,
            };
            let path = self.plan_path(path)?;
            if out
                .iter()
                .any(|it| it.path == path && Some(&it.order) == order)
            {
                continue;
            }
            let files = files.clone().map(|file| &file.path);
            let mut taken = files.chain(out.iter().map(|volume| &volume.path));
            if !self.is_container() && (path == "." || taken.any(|it| paths_overlap(it, &path))) {
                return Err(wrong(
                    "its path overlaps the task's directory, a file or another volume",
                ));
            }
            out.push(PlannedVolume {
                order: order
                    .ok_or_else(|| wrong("it was not assigned to the task"))?
                    .clone(),
                path,
            });
        }
        Ok(out)
    }

    fn hook(
        &self,
        field: &str,
        hook: Option<&TaskHook>,
        environment: &Environment,
    ) -> Result<Option<HookAction>, LaunchError> {
        if let Some(delay) = hook.and_then(|it| it.sleep) {
            return Ok(Some(HookAction::Sleep(delay)));
        }
        let check = hook.cloned().map(|it| Check {
            command: it.command.map(|command| CommandCheck {
                command,
                args: it.args,
            }),
            http: it.http,
            ..Check::default()
        });
        Ok(self
            .probe(field, check.as_ref(), environment)?
            .map(|it| HookAction::Probe(it.kind)))
    }

    /// The image's HEALTHCHECK is unknown here. The agent adds it after the pull.
    fn probe(
        &self,
        field: &str,
        check: Option<&Check>,
        environment: &Environment,
    ) -> Result<Option<Probe>, LaunchError> {
        let Some(check) = check.filter(|it| !it.image && !it.none) else {
            return Ok(None);
        };
        let port = |name: &str| {
            self.ports.get(name).copied().ok_or_else(|| {
                LaunchError::Check(format!("{field}: the task has no port '{name}'"))
            })
        };
        let kind = match (&check.http, &check.tcp, &check.command, &check.grpc) {
            (Some(http), None, None, None) => {
                if !http.path.starts_with('/')
                    || http.path.contains(|c: char| c.is_control() || c == ' ')
                {
                    return Err(LaunchError::Check(format!(
                        "{field}: the path must begin with '/' and contain no spaces"
                    )));
                }
                ProbeKind::Http {
                    port: port(&http.port)?,
                    path: http.path.clone(),
                    scheme: http.scheme.unwrap_or_default(),
                    headers: http.headers.clone(),
                }
            }
            (None, None, None, Some(grpc)) => ProbeKind::Grpc {
                port: port(&grpc.port)?,
                service: grpc.service.clone(),
            },
            (None, Some(tcp), None, None) => ProbeKind::Tcp {
                port: port(&tcp.port)?,
            },
            (None, None, Some(CommandCheck { command, args }), None) => ProbeKind::Command {
                program: command.clone(),
                arguments: arguments(
                    &format!("{field}.command.args"),
                    args,
                    &self.template.run,
                    environment,
                )?,
            },
            _ => {
                return Err(LaunchError::Check(format!(
                    "{field} must be exactly one of http, tcp, command and grpc"
                )));
            }
        };
        Ok(Some(Probe {
            kind,
            timing: ProbeTiming::from(check),
        }))
    }
}

/// Whether the paths are equal or one is inside the other.
fn paths_overlap(one: &str, other: &str) -> bool {
    let (short, long) = if one.len() < other.len() {
        (one, other)
    } else {
        (other, one)
    };
    let rest = long.strip_prefix(short);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
    use kelson_model::id::VolumeId;
    use kelson_model::object::{Namespace, ObjectKey};
    use kelson_model::quantity::Bytes;

    use super::*;

    fn order(template: serde_json::Value) -> TaskOrder {
        TaskOrder {
            task: TaskId(1),
            generation: 1,
            name: "web.0".to_owned(),
            namespace: "default".to_owned(),
            kind: "Service".to_owned(),
            workload: "web".to_owned(),
            template: TaskTemplate::from_spec(&template, "").unwrap(),
            ports: [("http".to_owned(), 20_000)].into_iter().collect(),
            environment: Environment::new(),
            devices: Devices::new(),
            enforce_drift: true,
            forbids_root: false,
            workload_generation: None,
            task_address: None,
            readiness_port: None,
            copy_of: None,
            priority: Default::default(),
            restart: None,
            volumes: vec![VolumeOrder {
                label: VolumeLabel {
                    id: VolumeId(3),
                    object: ObjectKey::new("Service", Namespace::default_namespace(), "web"),
                    slot: 0,
                    name: "data".to_owned(),
                    size: Bytes(1),
                    is_enforced: false,
                },
                is_new: false,
            }],
        }
    }

    fn plan(template: serde_json::Value) -> Result<LaunchPlan, LaunchError> {
        order(template).plan_launch("127.0.0.1", "/d", "/bin", None)
    }

    #[test]
    fn launch_variables_override_the_template_and_expand_in_arguments() {
        let mut order = order(serde_json::json!({
            "run": {"command": "x", "args": ["${RANK}/${KELSON_SLOT}"], "env": {"RANK": "none", "A": "a"}},
        }));
        order.environment = [("RANK".to_owned(), "3".to_owned())].into();
        let plan = order.plan_launch("127.0.0.1", "/d", "/bin", None).unwrap();
        assert_eq!(plan.main.arguments, ["3/0"]);
        assert_eq!(
            (
                &*plan.main.environment["RANK"],
                &*plan.main.environment["A"]
            ),
            ("3", "a")
        );
    }

    #[test]
    fn arguments_and_checks_are_resolved() {
        let plan = plan(serde_json::json!({
            "run": {"command": "server", "args": ["--port", "${PORT_HTTP}", "$$x"], "workdir": "./a//b",
                    "files": [{"path": "a/b/c", "content": "x"}]},
            "health": {"http": {"port": "http", "path": "/up"}},
            "readiness": {"command": {"command": "test", "args": ["${PORT}"]}},
            "stop": {"signal": "SIGINT"},
        }))
        .unwrap();
        assert_eq!(plan.main.arguments, ["--port", "20000", "$x"]);
        assert_eq!(plan.main.directory, "a/b");
        assert_eq!(plan.stop_signal, 2);
        assert_eq!(
            plan.health.unwrap().kind,
            ProbeKind::Http {
                port: 20_000,
                path: "/up".to_owned(),
                scheme: Scheme::Http,
                headers: BTreeMap::new(),
            }
        );
        assert_eq!(
            plan.readiness.unwrap().kind,
            ProbeKind::Command {
                program: "test".to_owned(),
                arguments: vec!["20000".to_owned()]
            }
        );
    }

    #[test]
    fn escaping_paths_are_rejected() {
        for path in ["/etc/passwd", "../x", "a/../../x", "a/..", ""] {
            let template = serde_json::json!({"run": {"command": "x", "files": [{"path": path, "content": ""}]}});
            assert!(
                matches!(plan(template), Err(LaunchError::Path(_))),
                "{path}"
            );
            let template = serde_json::json!({"run": {"command": "x", "workdir": path}});
            assert!(
                matches!(plan(template), Err(LaunchError::Path(_))),
                "{path}"
            );
        }
    }

    #[test]
    fn a_volume_path_must_not_overlap_another_path() {
        let plan = |name: &str, path: &str| {
            plan(serde_json::json!({
                "run": {"command": "x", "files": [{"path": "etc/app.conf", "content": ""}]},
                "volumes": [{"name": name, "size": "1Gi", "path": path}],
            }))
        };
        let planned = plan("data", "./var//data").unwrap().volumes;
        let places = planned.iter().map(|one| (one.order.label.id, &*one.path));
        let places: Vec<(VolumeId, &str)> = places.collect();
        assert_eq!(places, [(VolumeId(3), "var/data")]);
        for path in [".", "etc", "etc/app.conf", "etc/app.conf/x"] {
            let error = plan("data", path).unwrap_err().to_string();
            assert!(
                error.contains("'data': its path overlaps"),
                "{path}: {error}"
            );
        }
        assert!(plan("data", "etc/app").is_ok());
        let error = plan("other", "var").unwrap_err().to_string();
        assert!(
            error.contains("'other': it was not assigned to the task"),
            "{error}"
        );
        let outside = plan("data", "../data");
        assert!(matches!(outside, Err(LaunchError::Path(_))));
    }

    #[test]
    fn errors_name_the_invalid_field() {
        let say = |template| plan(template).unwrap_err().to_string();
        assert!(say(serde_json::json!({"run": {"command": ""}})).contains("run.command"));
        assert!(
            say(serde_json::json!({"run": {"command": "x", "args": ["a", "${NO}"]}}))
                .contains("args[1]")
        );
        assert!(
            say(serde_json::json!({"run": {"command": "x"}, "health": {"tcp": {"port": "no"}}}))
                .contains("'no'")
        );
        assert!(
            say(serde_json::json!({"run": {"command": "x"}, "health": {}})).contains("exactly one")
        );
        assert!(
            say(serde_json::json!({"run": {"command": "x"}, "stop": {"signal": "SIGX"}}))
                .contains("stop.signal")
        );
    }
}
