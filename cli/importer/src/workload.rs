//! The model that every source format is converted to.
//!
//! Commands and variables are Kelson templates: `${NAME}` is a variable and `$$` is a dollar sign.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::interpolation::escape;

use crate::pending::Hold;
use crate::tree::Node;
use crate::yaml::Yaml;
use crate::{Build, Finding, Level, Options, Secret, text};

const MAX_WORKLOADS: usize = 2000;

#[derive(Clone)]
pub(crate) enum Env {
    Template(String),
    Secret(String),
}

#[derive(Clone)]
pub(crate) struct Variable {
    pub(crate) name: String,
    pub(crate) value: Env,
    pub(crate) at: Node,
}

#[derive(Default, Clone)]
pub(crate) struct Port {
    pub(crate) name: String,
    pub(crate) container: Option<u16>,
    pub(crate) host: Option<u16>,
    pub(crate) service: Option<u16>,
    pub(crate) is_udp: bool,
    /// The source gives it no host port.
    pub(crate) is_unpublished: bool,
    /// Absent if the source does not say who can connect.
    pub(crate) publish: Option<kelson_model::template::Publish>,
}

impl Port {
    /// The port at the virtual IP.
    pub(crate) fn served(&self) -> Option<u16> {
        self.service.or(self.container).or(self.host)
    }
}

#[derive(Clone)]
pub(crate) enum Content {
    Bytes { bytes: Vec<u8>, is_executable: bool },
    Secret(String),
}

pub(crate) struct File {
    pub(crate) path: String,
    pub(crate) content: Content,
    /// The mount point of the copied directory that holds the file.
    pub(crate) directory: Option<String>,
    /// The target of its bind mount, and the one copy of the source that all services use.
    pub(crate) mount: Option<(String, String)>,
    /// Further fields, such as `mode`.
    pub(crate) fields: Yaml,
    pub(crate) at: Node,
}

#[derive(Clone)]
pub(crate) struct Volume {
    pub(crate) name: String,
    pub(crate) path: String,
    pub(crate) size: Option<u64>,
    pub(crate) fields: Yaml,
    pub(crate) at: Node,
}

#[derive(Default, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) pids: Option<u64>,
    pub(crate) cpus: Option<f64>,
    pub(crate) memory: Option<u64>,
}

#[derive(Default, Clone)]
pub(crate) struct Check {
    /// Empty unless this is a command check.
    pub(crate) command: Vec<String>,
    /// Secret values that were substituted into the command.
    pub(crate) secrets: Vec<String>,
    pub(crate) fields: Yaml,
}

#[derive(Default)]
pub(crate) struct Task {
    pub(crate) at: Node,
    pub(crate) name: String,
    pub(crate) image: Option<String>,
    /// The program and its first arguments. Empty for the image's entrypoint.
    pub(crate) command: Vec<String>,
    pub(crate) args: Vec<String>,
    /// Secret values that were substituted into the command and arguments.
    pub(crate) secrets: Vec<String>,
    pub(crate) env: Vec<Variable>,
    pub(crate) files: Vec<File>,
    pub(crate) mounts: Vec<Yaml>,
    pub(crate) volumes: Vec<Volume>,
    pub(crate) ports: Vec<Port>,
    pub(crate) has_host_network: bool,
    /// The reservation, as `memory` is.
    pub(crate) cpus: Option<f64>,
    pub(crate) memory: Option<u64>,
    /// Absent under Mesos, which enforces the reservation and sets `PORT` as Kelson does.
    pub(crate) limits: Option<Limits>,
    /// `preStop` and `postStart`.
    pub(crate) hooks: Vec<(&'static str, Check)>,
    pub(crate) health: Option<Check>,
    pub(crate) readiness: Option<Check>,
    /// Further fields of `resources`, of `run`, and of the task template.
    pub(crate) resources: Yaml,
    pub(crate) run: Yaml,
    pub(crate) fields: Yaml,
}

impl Task {
    pub(crate) fn new(at: &Node, name: &str) -> Self {
        Self {
            at: at.clone(),
            name: text::name(name),
            ..Self::default()
        }
    }

    pub(crate) fn has_private_network(&self) -> bool {
        self.image.is_some() && !self.has_host_network
    }

    pub(crate) fn variable(&self, name: &str) -> Option<&Env> {
        self.env
            .iter()
            .find(|it| it.name == name)
            .map(|it| &it.value)
    }

    pub(crate) fn set_variable(&mut self, name: &str, value: Env, at: &Node) {
        self.env.retain(|it| it.name != name);
        let (name, at) = (name.to_owned(), at.clone());
        self.env.push(Variable { name, value, at });
    }

    pub(crate) fn set_literal(&mut self, name: &str, value: &str, at: &Node) {
        self.set_variable(name, Env::Template(escape(value)), at);
    }

    /// Adds a port under a free name, and returns that name.
    pub(crate) fn add_port(&mut self, mut port: Port) -> String {
        if port.name.is_empty() {
            let protocol = if port.is_udp { "udp" } else { "tcp" };
            port.name = match port.container.or(port.host) {
                Some(80) if !port.is_udp => "http".to_owned(),
                Some(443) if !port.is_udp => "https".to_owned(),
                Some(number) => format!("{protocol}-{number}"),
                None => format!("port{}", self.ports.len()),
            };
        }
        let is_taken = |name: &str| self.ports.iter().any(|it| it.name == name);
        let name = text::unique(&text::name(&port.name), is_taken);
        port.name.clone_from(&name);
        self.ports.push(port);
        name
    }

    /// The port on which the program listens at this number, which is added if necessary.
    pub(crate) fn listen(&mut self, number: u16, is_udp: bool, name: &str) -> Option<&mut Port> {
        let matches = |it: &Port| it.container.or(it.host) == Some(number) && it.is_udp == is_udp;
        if !self.ports.iter().any(matches) {
            let is_private = self.has_private_network();
            self.add_port(Port {
                name: name.to_owned(),
                container: is_private.then_some(number),
                host: (!is_private).then_some(number),
                is_udp,
                ..Port::default()
            });
        }
        self.ports.iter_mut().find(|it| matches(it))
    }

    pub(crate) fn add_volume(&mut self, name: &str, path: &str, size: Option<u64>, at: &Node) {
        let is_taken = |name: &str| self.volumes.iter().any(|it| it.name == name);
        let name = text::unique(&text::name(name), is_taken);
        let (path, at) = (path.trim_end_matches('/').to_owned(), at.clone());
        self.volumes.push(Volume {
            name,
            path,
            size,
            fields: Yaml::Null,
            at,
        });
    }

    pub(crate) fn add_file(&mut self, path: &str, content: Content, at: &Node) {
        let (path, at) = (path.to_owned(), at.clone());
        self.files.retain(|it| it.path != path);
        self.files.push(File {
            path,
            content,
            directory: None,
            mount: None,
            fields: Yaml::Null,
            at,
        });
    }

    /// Runs a script with the shell.
    pub(crate) fn run_script(&mut self, script: &str) {
        self.command = shell(script);
    }
}

pub(crate) fn shell(script: &str) -> Vec<String> {
    vec!["/bin/sh".to_owned(), "-c".to_owned(), escape(script)]
}

pub(crate) fn literals(words: &[String]) -> Vec<String> {
    words.iter().map(|it| escape(it)).collect()
}

pub(crate) struct Dependency {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) needs_health: bool,
    pub(crate) at: Node,
}

#[derive(Default)]
pub(crate) struct Workload {
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    pub(crate) namespace: String,
    pub(crate) instances: Option<u64>,
    pub(crate) aliases: Vec<String>,
    /// Further fields of `network`.
    pub(crate) network: Yaml,
    pub(crate) dependencies: Vec<Dependency>,
    pub(crate) main: Task,
    pub(crate) sidecars: Vec<Task>,
    pub(crate) init: Vec<Task>,
    pub(crate) constraints: Vec<Yaml>,
    /// Further fields of `spec`.
    pub(crate) fields: Yaml,
}

impl Workload {
    pub(crate) fn new(kind: &'static str, namespace: &str, main: Task) -> Self {
        let (name, namespace) = (main.name.clone(), namespace.to_owned());
        Self {
            kind,
            name,
            namespace,
            main,
            ..Self::default()
        }
    }

    pub(crate) fn alias(&mut self, name: &str) {
        self.aliases.push(name.to_ascii_lowercase());
    }

    pub(crate) fn tasks(&mut self) -> impl Iterator<Item = &mut Task> {
        let others = self.sidecars.iter_mut().chain(&mut self.init);
        std::iter::once(&mut self.main).chain(others)
    }

    pub(crate) fn ports(&self) -> impl Iterator<Item = &Port> {
        self.main
            .ports
            .iter()
            .chain(self.sidecars.iter().flat_map(|it| &it.ports))
    }
}

/// An object of the kind Volume.
pub(crate) struct SharedVolume {
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// Its name in the source.
    key: String,
    /// The Compose project that it belongs to.
    pub(crate) project: Option<String>,
    pub(crate) size: Option<u64>,
}

pub(crate) struct Route {
    pub(crate) name: String,
    pub(crate) namespace: String,
    pub(crate) host: String,
    pub(crate) rules: Vec<Yaml>,
    pub(crate) tls: Option<Yaml>,
    pub(crate) pool: Option<String>,
    /// Further fields of `spec`.
    pub(crate) fields: Yaml,
}

#[derive(Default)]
pub(crate) struct Application {
    pub(crate) namespace: String,
    pub(crate) workloads: Vec<Workload>,
    pub(crate) routes: Vec<Route>,
    pub(crate) volumes: Vec<SharedVolume>,
    /// The variable that a secret came from, by its namespace and name.
    pub(crate) secret_variables: BTreeMap<(String, String), String>,
    pub(crate) holds: Vec<Hold>,
    pub(crate) grants: BTreeSet<(String, &'static str, String)>,
    pub(crate) builds: Vec<Build>,
    pub(crate) secrets: Vec<Secret>,
    /// Secret values that are no secret of their own, but may be copied anywhere in the input.
    pub(crate) passwords: Vec<String>,
    pub(crate) findings: Vec<Finding>,
}

impl Application {
    pub(crate) fn new(options: &Options) -> Self {
        let namespace = options.namespace.as_deref().unwrap_or("default").to_owned();
        Self {
            namespace,
            ..Self::default()
        }
    }

    pub(crate) fn about_file(&mut self, level: Level, file: &str, line: usize, message: &str) {
        let (file, message) = (file.to_owned(), message.to_owned());
        self.findings.push(Finding {
            level,
            file,
            line,
            field: String::new(),
            message,
        });
    }

    pub(crate) fn add(&mut self, level: Level, at: &Node, message: &str) {
        self.about_file(level, at.file(), at.line(), message);
    }

    pub(crate) fn note(&mut self, at: &Node, message: &str) {
        self.add(Level::Note, at, message);
    }

    pub(crate) fn action(&mut self, at: &Node, message: &str) {
        self.add(Level::Action, at, message);
    }

    /// Keeps a workload or Route from being deployed until the user accepts the difference.
    pub(crate) fn hold(&mut self, namespace: &str, name: &str, at: &Node, reason: &str) {
        self.holds.push(Hold {
            object: (namespace.to_owned(), name.to_owned()),
            at: at.clone(),
            reason: reason.to_owned(),
        });
    }

    /// Declares a Volume once for each `key`, and returns its name.
    pub(crate) fn share(
        &mut self,
        namespace: &str,
        key: &str,
        size: Option<u64>,
        at: &Node,
    ) -> String {
        let known = || self.volumes.iter().filter(|it| it.namespace == namespace);
        if let Some(volume) = known().find(|it| it.key == key) {
            return volume.name.clone();
        }
        let name = text::unique(&text::name(key), |name| known().any(|it| it.name == name));
        if size.is_none() {
            self.note(at, &format!("Volume {name} has no size; reserved 1Gi"));
        }
        self.volumes.push(SharedVolume {
            namespace: namespace.to_owned(),
            name: name.clone(),
            key: key.to_owned(),
            project: None,
            size,
        });
        name
    }

    /// Records a privilege that the Namespace must grant.
    pub(crate) fn grant(&mut self, namespace: &str, list: &'static str, value: &str, at: &Node) {
        if self
            .grants
            .insert((namespace.to_owned(), list, value.to_owned()))
        {
            self.action(
                at,
                &format!("the Namespace {namespace} must list {value} in security.grants.{list}"),
            );
        }
    }

    pub(crate) fn error(&mut self, at: &Node, message: &str) {
        self.add(Level::Error, at, message);
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.findings.iter().any(|it| it.level == Level::Error)
    }

    /// Rejects too many workloads before any is converted.
    pub(crate) fn has_capacity(&mut self, count: usize, at: &Node) -> bool {
        let fits = self.workloads.len() + count <= MAX_WORKLOADS;
        if !fits {
            self.error(
                at,
                "the input has more than 2,000 workloads; import it in parts",
            );
        }
        fits
    }

    pub(crate) fn find(&self, namespace: &str, name: &str) -> Option<&Workload> {
        self.workloads
            .iter()
            .find(|it| it.name == name && it.namespace == namespace)
    }

    /// Adds a workload. Names are unique across kinds, because they are DNS names.
    pub(crate) fn push(&mut self, workload: Workload) {
        if let Some(other) = self.find(&workload.namespace, &workload.name) {
            let (name, position) = (&workload.name, other.main.at.position());
            let message = format!(
                "the name {name} is also used at {position}; rename one, or import them separately"
            );
            self.error(&workload.main.at, &message);
        } else {
            self.workloads.push(workload);
        }
    }

    /// Registers a secret and returns its name. The same name and value are one secret.
    pub(crate) fn secret(
        &mut self,
        namespace: &str,
        name: &str,
        value: Option<Vec<u8>>,
        at: &Node,
    ) -> String {
        let named = |name: &str| {
            self.secrets
                .iter()
                .find(|it| it.namespace == namespace && it.name == name)
        };
        let name = text::unique(&text::name(name), |it| {
            named(it).is_some_and(|it| it.value != value)
        });
        if named(&name).is_none() {
            let (namespace, name) = (namespace.to_owned(), name.clone());
            self.secrets.push(Secret {
                namespace,
                name,
                value,
                origin: at.position(),
            });
        }
        name
    }
}
