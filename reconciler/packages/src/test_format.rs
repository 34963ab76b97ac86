//! The PackageTest documents in `tests/`.

use std::collections::BTreeMap;

use kelson_model::object::{Namespace, is_valid_name};
use kelson_model::quantity::Millis;
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::decode_lossy;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::document::{Document, yaml};
use crate::drill_format::Drill;
use crate::error::Error;
use crate::options::{Values, fill, text_of, variables_in};
use crate::package::{DEV, Package};

const KIND: &str = "PackageTest";
/// Each agent takes a share of the test cluster's ports.
const MAX_AGENTS: u16 = 9;
/// With wider bounds, a drill would show nothing.
const MAX_PAUSE: Millis = Millis(120_000);
const MAX_LOSS_WINDOW: Millis = Millis(15_000);
const FORMAT: u16 = 2;
/// The node on which a drill runs its clients.
pub const CLIENT_NODE: &str = "client";

/// `spec` of a PackageTest.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PackageTest {
    /// `metadata.name`.
    #[serde(skip)]
    pub name: String,
    /// Its file in the package.
    #[serde(skip)]
    pub path: String,
    /// The version of the format.
    #[serde(default)]
    format: Option<u16>,
    /// The profile to install.
    #[serde(default = "dev")]
    pub profile: String,
    /// The number of agents.
    #[serde(default = "one")]
    pub agents: u16,
    /// The instance's namespace.
    #[serde(default = "Namespace::default_namespace")]
    pub namespace: Namespace,
    /// A folder in `tests/` with an earlier version of the package, which is installed instead.
    #[serde(default)]
    pub from: Option<String>,
    /// Options for the install.
    #[serde(default)]
    pub set: Values,
    /// The file in `tests/` with the client Job.
    #[serde(default)]
    pub client: Option<String>,
    /// The time limit of the install and of each step.
    #[serde(default = "five_minutes")]
    pub timeout: Millis,
    /// What to do once the instance is healthy.
    #[serde(default)]
    pub steps: Vec<Step>,
    /// The episodes that follow the steps, on separate hosts.
    #[serde(default)]
    pub drill: Option<Drill>,
}

fn dev() -> String {
    DEV.to_owned()
}

fn one() -> u16 {
    1
}

fn five_minutes() -> Millis {
    Millis(300_000)
}

/// One step of a test.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Step {
    /// Runs the client to success, with these further arguments.
    Check(Vec<Value>),
    /// Starts the client in the background.
    Start(Vec<Value>),
    /// Waits for the success of the clients in the background.
    Finish {},
    /// Sends SIGKILL to a replica's tasks.
    Kill(Replica),
    /// Sends SIGKILL to all tasks of this workload at once.
    KillAll(String),
    /// Replaces a replica's node with an empty one.
    Replace(Replica),
    /// Waits until all instances are healthy.
    Wait {},
    /// Changes options, and waits for the rollout.
    Upgrade(Values),
    /// Changes the profile, and waits for the rollout.
    Profile(String),
    /// Generates this secret again, and waits for the rollout.
    Rotate(String),
    /// Runs a plan of a Stateful to completion.
    Plan {
        /// `Stateful/NAME`.
        workload: String,
        /// The plan.
        name: String,
        /// Its parameters.
        #[serde(default)]
        parameters: BTreeMap<String, Value>,
    },
    /// Uninstalls, and installs again on the kept volumes.
    Reinstall {
        /// The slots whose volumes are deleted in between.
        #[serde(default, rename = "loseVolumes", skip_serializing_if = "Vec::is_empty")]
        lose_volumes: Vec<u32>,
        /// Whether the instance's secrets are deleted in between.
        #[serde(
            default,
            rename = "newSecrets",
            skip_serializing_if = "std::ops::Not::not"
        )]
        new_secrets: bool,
    },
    /// Runs a shell command to success.
    Shell(String),
}

/// Selects one replica of a workload.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Replica {
    /// `KIND/NAME`.
    pub workload: String,
    /// Its slot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<u32>,
    /// A subset, such as `primary`, whose first slot is meant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subset: Option<String>,
}

/// What `${SCRATCH}` and `${KELSON_ADDR}` stand for in the values of a test.
#[derive(Debug, Clone)]
pub struct TestEnvironment {
    /// A directory that all processes can write.
    pub scratch: String,
    /// The URL of the cluster's API.
    pub address: String,
}

impl TestEnvironment {
    /// A value as a user would type it, with both filled in.
    pub fn expand(&self, value: &Value) -> String {
        text_of(value)
            .replace("${SCRATCH}", &self.scratch)
            .replace("${KELSON_ADDR}", &self.address)
    }

    /// The same for options.
    pub fn settings(&self, set: &Values) -> Vec<(String, String)> {
        set.iter()
            .map(|(key, it)| (key.clone(), self.expand(it)))
            .collect()
    }
}

impl Step {
    fn is_check(&self) -> bool {
        matches!(self, Self::Check(_) | Self::Finish {})
    }
}

impl PackageTest {
    pub(crate) fn checks_after(&self, is_event: impl Fn(&Step) -> bool) -> bool {
        self.steps
            .iter()
            .skip_while(|it| !is_event(it))
            .any(Step::is_check)
    }

    /// An Overlay that runs the client as the Job `name`. `package` leads from the overlay's file
    /// to the package's folder.
    ///
    /// # Errors
    /// The client is not one Job.
    pub fn client_overlay(
        &self,
        (package, folder): (&Package, &str),
        (name, arguments): (&str, &[Value]),
        values: &Values,
        environment: &TestEnvironment,
    ) -> Result<String, Error> {
        let path = format!("tests/{}", self.client.as_deref().unwrap_or_default());
        let invalid = |faults| Error::invalid(format!("the client {path} is invalid"), faults);
        let bytes = package.files.get(&path).cloned().unwrap_or_default();
        let client = Document::read(&path, &bytes).map_err(invalid)?;
        if client.kind() != Some("Job") {
            return Err(invalid(vec![client.fault(
                "/kind",
                "a client must be a Job",
                "",
            )]));
        }
        // An overlay rejects unused variables, and comments use none.
        let text = client.value.to_string();
        let used = variables_in(&text).filter_map(|it| values.get_key_value(it));
        let mut operations = vec![json!({"op": "add", "path": "/metadata/name", "value": name})];
        if client.value.pointer("/spec/run/args").is_none() {
            operations.push(json!({"op": "add", "path": "/spec/run/args", "value": []}));
        }
        operations.extend(arguments.iter().map(|it| {
            json!({"op": "add", "path": "/spec/run/args/-", "value": fill(&environment.expand(it), values)})
        }));
        if self.drill.is_some() {
            // That node offers too little CPU for anything but the clients.
            let placement = json!({"constraints": [{"attribute": "machine", "is": CLIENT_NODE}]});
            if client.value.pointer("/spec/resources").is_none() {
                operations.push(json!({"op": "add", "path": "/spec/resources", "value": {}}));
            }
            operations.extend([
                json!({"op": "add", "path": "/spec/placement", "value": placement}),
                json!({"op": "add", "path": "/spec/resources/cpus", "value": "0.01"}),
            ]);
        }
        let overlay = json!({
            "apiVersion": "kelson/v1",
            "kind": "Overlay",
            "metadata": {"name": name},
            "spec": {
                "deploy": true,
                "bases": [format!("{folder}/{path}")],
                "namespace": self.namespace,
                "vars": BTreeMap::from_iter(used),
                "patches": [
                    {"target": {}, "merge": {"spec": {"run": {"env": {"SCRATCH": environment.scratch}}}}},
                    {"target": {}, "json": operations},
                ],
            },
        });
        Ok(yaml(&overlay) + "\n")
    }

    fn check_drill(&self, drill: &Drill, wrong: &mut impl FnMut(&str, &str)) {
        if self.client.is_none() {
            wrong("/spec/drill", "a drill needs `spec.client`");
        }
        if self.from.is_some() {
            wrong("/spec/from", "move this field to a test without `drill`");
        }
        for (field, value, most) in [
            ("maxPause", drill.max_pause, MAX_PAUSE),
            ("lossWindow", drill.loss_window, MAX_LOSS_WINDOW),
        ] {
            if value > most {
                let message = format!("`{field}` is at most {most}");
                wrong(&format!("/spec/drill/{field}"), &message);
            }
        }
        if drill.roles.is_empty() {
            wrong("/spec/drill/roles", "name at least one replica");
        }
        for (index, role) in drill.roles.iter().enumerate() {
            if role.slot.iter().count() + role.subset.iter().chain(&role.locate).count() != 1 {
                let at = format!("/spec/drill/roles/{index}");
                wrong(&at, "set exactly one of `slot`, `subset` and `locate`");
            }
        }
        if let Some(scale) = &drill.scale {
            if scale.agents > MAX_AGENTS {
                let message = format!("a drill adds at most {MAX_AGENTS} agents");
                wrong("/spec/drill/scale/agents", &message);
            }
            if scale.up.is_empty() || scale.down.is_empty() {
                wrong("/spec/drill/scale", "`up` and `down` must set an option");
            }
        }
    }

    fn faults(&self, package: &Package, document: &Document) -> Vec<Fault> {
        let mut faults = Vec::new();
        let mut wrong = |at: &str, message: &str| faults.push(document.fault(at, message, ""));
        if !is_valid_name(&self.name) {
            wrong("/metadata/name", "a name has 1 to 63 of a-z, 0-9 and -");
        }
        if !(1..=MAX_AGENTS).contains(&self.agents) {
            wrong(
                "/spec/agents",
                &format!("a test has 1 to {MAX_AGENTS} agents"),
            );
        }
        if let Some(client) = &self.client
            && !package.files.contains_key(&format!("tests/{client}"))
        {
            wrong("/spec/client", &format!("there is no tests/{client}"));
        }
        if let Some(from) = &self.from
            && !package
                .files
                .contains_key(&format!("tests/{from}/package.yaml"))
            && !package.lacks_earlier_version(self)
        {
            wrong(
                "/spec/from",
                &format!("there is no package in tests/{from}"),
            );
        }
        if self.format.is_some_and(|it| it != FORMAT) {
            let message = format!("only format {FORMAT} is supported; remove this field");
            wrong("/spec/format", &message);
        }
        match &self.drill {
            Some(drill) => self.check_drill(drill, &mut wrong),
            None if document.value.pointer("/spec/steps").is_none() => {
                wrong("/spec", "a test needs `steps` or `drill`");
            }
            None => {}
        }
        let mut started = None;
        for (index, step) in self.steps.iter().enumerate() {
            let at = format!("/spec/steps/{index}");
            match step {
                Step::Check(_) | Step::Start(_) if self.client.is_none() => {
                    wrong(&at, "this step needs `spec.client`");
                }
                Step::Kill(_) | Step::KillAll(_) | Step::Replace(_) | Step::Profile(_)
                    if self.drill.is_some() =>
                {
                    wrong(&at, "move this step to a test without `drill`");
                }
                Step::Start(_) => started = Some(at),
                Step::Finish {} if started.is_none() => wrong(&at, "no client was started"),
                Step::Finish {} => started = None,
                Step::Kill(it) | Step::Replace(it) if it.slot.is_some() == it.subset.is_some() => {
                    wrong(&at, "set exactly one of `slot` and `subset`");
                }
                Step::Upgrade(set) if set.is_empty() && self.from.is_none() => {
                    wrong(&at, "an upgrade must set an option");
                }
                _ => {}
            }
        }
        if let Some(at) = started {
            wrong(&at, "no later `finish` step waits for this client");
        }
        faults
    }
}

impl Package {
    /// Whether a test starts from an earlier version that is only in Kelson's source, not in the
    /// binary.
    pub fn lacks_earlier_version(&self, test: &PackageTest) -> bool {
        let path = (test.from.as_ref()).map(|it| format!("tests/{it}/package.yaml"));
        path.is_some_and(|it| self.omitted.contains_key(it.as_str()))
    }

    /// Its tests, in the order of their files.
    ///
    /// # Errors
    /// One is invalid.
    pub fn tests(&self) -> Result<Vec<PackageTest>, Error> {
        let (mut tests, mut faults) = (Vec::<PackageTest>::new(), Vec::new());
        for (path, bytes) in &self.files {
            let is_candidate = path.starts_with("tests/") && path.ends_with(".yaml");
            if !is_candidate || !decode_lossy(bytes).contains(KIND) {
                continue;
            }
            let read = Document::read(path, bytes).and_then(|document| {
                if document.kind() == Some("Job") {
                    return Ok(None);
                }
                let (name, mut test) = document.parse::<PackageTest>(KIND)?;
                (test.name, test.path) = (name, path.clone());
                faults.extend(test.faults(self, &document));
                if tests.iter().any(|it| it.name == test.name) {
                    faults.push(document.fault("/metadata/name", "another test has this name", ""));
                }
                Ok(Some(test))
            });
            match read {
                Ok(test) => tests.extend(test),
                Err(more) => faults.extend(more),
            }
        }
        match faults.is_empty() {
            true => Ok(tests),
            false => Err(Error::invalid(
                format!("the tests of {} are invalid", self.name),
                faults,
            )),
        }
    }
}
