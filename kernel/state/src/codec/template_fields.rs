//! The cluster version that each field of a task template needs.
//!
//! Every struct below [`TaskTemplate`] is destructured here without `..`, and every enum is matched
//! without a wildcard, so a new field or variant does not compile until it is listed. Pass it to
//! [`Used::note`] with the version that introduces it. `field: _` is only for a field that is as
//! old as its parent.

use kelson_model::placement::{Constraint, Rules, Strategy};
use kelson_model::resources::Resources;
use kelson_model::secret::{SECRET_REF, SecretRef};
use kelson_model::template::{
    Check, CommandCheck, File, HttpCheck, LeaseEnd, Port, ReplaceAfter, Run, Stop, TaskTemplate,
    TcpCheck, Unreachable, Variable, VolumeWish,
};
use serde_json::Value;

/// The resources that every cluster version has.
const ALWAYS: [&str; 3] = ["cpus", "memory", "disk"];

/// Returns the first field that the template at `pointer` sets and `version` lacks, with the
/// version that it needs.
pub(super) fn newer_field<'a>(
    spec: &'a Value,
    pointer: &str,
    version: u32,
) -> Option<(&'a str, u32)> {
    let mut used = Used(Vec::new());
    used.template(&TaskTemplate::from_spec(spec, pointer).ok()?);
    // Names come from the JSON: an older member rejects an unknown one even if its amount is zero.
    let resources = spec
        .pointer(pointer)
        .and_then(|it| it.get("resources")?.as_object());
    for (name, _) in resources.into_iter().flatten() {
        used.note(name, 2, !ALWAYS.contains(&name.as_str()));
    }
    used.0.into_iter().find(|(_, since)| *since > version)
}

/// The versioned fields that a template sets.
struct Used<'a>(Vec<(&'a str, u32)>);

impl<'a> Used<'a> {
    fn note(&mut self, field: &'a str, since: u32, is_set: bool) {
        if is_set {
            self.0.push((field, since));
        }
    }

    fn template(&mut self, template: &TaskTemplate) {
        let TaskTemplate {
            run,
            resources,
            ports,
            health,
            readiness,
            stop,
            unreachable,
            placement,
            volumes,
            priority,
        } = template;
        self.placement(placement);
        self.note("volumes", 2, !volumes.is_empty());
        self.run(run);
        self.note("priority", 2, !priority.is_default());

        let Resources {
            cpus: _,
            memory: _,
            disk: _,
            others: _,
        } = resources;
        let Stop {
            signal: _,
            grace: _,
        } = stop;
        let Unreachable {
            replace_after: ReplaceAfter::Span(_) | ReplaceAfter::Never,
            tasks: LeaseEnd::Keep | LeaseEnd::Fence,
        } = unreachable;
        for port in ports {
            let Port { name: _, port: _ } = port;
        }
        for volume in volumes {
            let VolumeWish {
                name: _,
                size: _,
                path: _,
            } = volume;
        }
        for check in health.iter().chain(readiness) {
            let Check {
                http,
                tcp,
                command,
                interval: _,
                timeout: _,
                grace: _,
                failures: _,
            } = check;
            let (None | Some(HttpCheck { port: _, path: _ })) = http;
            let (None | Some(TcpCheck { port: _ })) = tcp;
            let (None
            | Some(CommandCheck {
                command: _,
                args: _,
            })) = command;
        }
    }

    fn placement(&mut self, rules: &Rules) {
        self.note("placement", 2, !rules.is_default());
        let Rules {
            strategy: Strategy::Spread | Strategy::Pack,
            constraints,
            preferences,
        } = rules;
        for constraint in constraints.iter().chain(preferences) {
            let Constraint {
                attribute: _,
                is: _,
                like: _,
                unlike: _,
                unique: _,
                max_per: _,
                cluster: _,
                group_by: _,
                with: _,
                without: _,
            } = constraint;
        }
    }

    fn run(&mut self, run: &Run) {
        let Run {
            command: _,
            args: _,
            env,
            workdir: _,
            files,
        } = run;
        for variable in env.values() {
            match variable {
                Variable::Text(_) => {}
                Variable::Secret(SecretRef {
                    secret_ref: _,
                    digest: _,
                }) => self.note(SECRET_REF, 2, true),
            }
        }
        for file in files {
            let File {
                path: _,
                source: _,
                content: _,
                secret_ref,
                digest: _,
                template: _,
            } = file;
            self.note(SECRET_REF, 2, secret_ref.is_some());
        }
    }
}
