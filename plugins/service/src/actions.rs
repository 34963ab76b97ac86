//! Launches a Service's actions: one-off tasks, run as gates or manually, that receive the
//! addresses of its instances.

use kelson_sdk::{KillReason, Span, Task, TaskState, Work};

use crate::manifest::{self, Manifest};

/// Maximum number of the Service's ports passed to an action.
const MAX_PORTS: usize = 8;
/// Maximum number of instances passed, and of bytes across all ports.
const MAX_TARGETS: usize = 64;
const MAX_TARGET_BYTES: usize = 1800;
/// Maximum length of a quoted exit reason.
const MAX_EXIT_CHARS: usize = 200;

/// One of `actions`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Action {
    pub(crate) name: String,
    /// Its index among the actions, and among the templates.
    pub(crate) place: u32,
    template: u32,
    pub(crate) timeout: Span,
    /// The names in its `run.env`, which a user may override.
    pub(crate) parameters: Vec<String>,
    /// The names of the Service's ports.
    ports: Vec<String>,
}

impl Action {
    /// The actions of a manifest.
    pub(crate) fn all(manifest: &Manifest) -> Vec<Self> {
        let read = |(action, place): (&manifest::Action, u32)| Self {
            name: action.name.clone(),
            place,
            template: 1 + manifest.lineup.count + place,
            timeout: action.timeout,
            parameters: action.task.variables.clone(),
            ports: ports(manifest).map(str::to_owned).collect(),
        };
        manifest.actions.iter().zip(0..).map(read).collect()
    }

    /// Launches it in a slot against the `targets` instances, or declares demand for it.
    pub(crate) fn start<'t>(
        &self,
        work: &mut Work<'_, '_>,
        (generation, slot): (u64, u32),
        targets: impl Iterator<Item = &'t Task>,
        parameters: &[(String, String)],
    ) {
        let offer = work.offers_for(generation, self.template, None).next();
        let is_launched = offer.is_some_and(|offer| {
            let given = self.variables(work, targets);
            let all = given.iter().chain(parameters);
            let all: Vec<(&str, &str)> = all.map(|(name, it)| (&**name, &**it)).collect();
            work.launch_together(&[(slot, offer)], &all)
        });
        if !is_launched {
            work.demand(generation, self.template, None, 1);
        }
    }

    /// For each port, the address of the first healthy instance and a list of as many as fit.
    fn variables<'t>(
        &self,
        work: &Work<'_, '_>,
        targets: impl Iterator<Item = &'t Task>,
    ) -> Vec<(String, String)> {
        let targets = targets.filter(|it| it.is_live() && work.cluster.is_working(it));
        let targets: Vec<u64> = targets.map(|task| task.id).take(MAX_TARGETS).collect();
        let endpoints = work.turn.read.endpoints(&targets);
        let mut variables = Vec::new();
        for port in &self.ports {
            let named = endpoints.iter().filter(|it| it.name == *port);
            let addresses = named.map(|it| match it.address.contains(':') {
                true => format!("[{}]:{}", it.address, it.port),
                false => format!("{}:{}", it.address, it.port),
            });
            let mut bytes = 0;
            let fits = |place: &String| {
                // The first address appears in both variables.
                bytes += place.len() * if bytes == 0 { 2 } else { 1 } + 1;
                bytes <= MAX_TARGET_BYTES / self.ports.len()
            };
            let addresses: Vec<String> = addresses.take_while(fits).collect();
            let values = [
                addresses.first().cloned().unwrap_or_default(),
                addresses.join(","),
            ];
            variables.extend(names_of(port).into_iter().zip(values));
        }
        variables
    }
}

fn ports(manifest: &Manifest) -> impl Iterator<Item = &str> {
    manifest
        .task
        .ports
        .iter()
        .take(MAX_PORTS)
        .map(|it| &*it.name)
}

fn names_of(port: &str) -> [String; 2] {
    let port = port.to_ascii_uppercase().replace('-', "_");
    [format!("TARGET_{port}"), format!("TARGETS_{port}")]
}

/// The names of the variables that actions receive.
pub(crate) fn variable_names(manifest: &Manifest) -> Vec<String> {
    ports(manifest).flat_map(names_of).collect()
}

/// Stops an action's task that takes too long to start or to run.
pub(crate) fn enforce_timeout(work: &mut Work<'_, '_>, task: &Task, timeout: Span) {
    if task.is_live() && work.has_passed(timeout, task.state_since) {
        work.kill(task.id, KillReason::Unhealthy);
    }
}

/// Describes the exit of an action's task: `web.900000 exited with status 1`.
pub(crate) fn describe_exit(work: &Work<'_, '_>, task: &Task, timeout: Span) -> String {
    let how = match (task.state, task.exit_code) {
        (TaskState::Finished, _) => "finished".to_owned(),
        (TaskState::Killed, _) if !task.is_ended_by_hand && !task.is_agent_lost => {
            format!("did not finish within {timeout}")
        }
        (TaskState::Failed, Some(code)) if !task.is_out_of_memory => {
            format!("exited with status {code}")
        }
        _ => {
            let end = work.turn.read.end_of(task.id).unwrap_or_default();
            format!(
                "ended: {}",
                end.chars().take(MAX_EXIT_CHARS).collect::<String>()
            )
        }
    };
    format!("{}.{} {how}", work.name(), task.slot)
}
