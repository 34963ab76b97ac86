//! The objects whose behaviour changes when a cluster of the last release is upgraded.
//!
//! Each release replaces [`CHANGES`] with the breaking changes of its changelog that depend on what
//! an object specifies.

use std::collections::BTreeSet;

use kelson_model::code::Code;
use kelson_model::declared::{ApplyMode, ApprovalMode, ENVIRONMENT, Tenancy, source_name};
use kelson_model::object::ObjectKey;
use kelson_model::route::RouteSpec;
use kelson_model::source::Fault;
use kelson_model::template::{Check, Protocol, TaskTemplate};
use kelson_reconciler_core::manifest::{Kinds, Location};
use serde_json::{Value, json};

use crate::{Draft, Mirror};

/// The cluster version from which all of [`CHANGES`] are in effect.
const SINCE: u32 = 5;

/// A stored object, with what the conditions need.
struct Subject<'a> {
    key: &'a ObjectKey,
    spec: Value,
    templates: Vec<TaskTemplate>,
    route: Option<RouteSpec>,
    is_routed: bool,
    wave: i32,
    is_rolled_back: bool,
    /// Whether it reads the repository of a Source that has gates.
    has_gated_parent: bool,
    /// What its source may do.
    tenancy: Option<Tenancy>,
}

impl Subject<'_> {
    fn is(&self, kind: &str) -> bool {
        self.key.kind == kind
    }

    fn has(&self, pointer: &str) -> bool {
        self.spec.pointer(pointer).is_some()
    }

    fn equals(&self, pointer: &str, value: &Value) -> bool {
        self.spec.pointer(pointer) == Some(value)
    }

    fn any_task(&self, test: impl Fn(&TaskTemplate) -> bool) -> bool {
        self.templates.iter().any(test)
    }

    /// Whether a `backup` that is on, as it is written, meets a condition.
    fn any_backup(&self, test: impl Fn(&Value) -> bool) -> bool {
        let mut pending = vec![&self.spec];
        while let Some(value) = pending.pop() {
            let is_on = |it: &&Value| it.get("store").is_some_and(|store| store != "");
            if value.get("backup").filter(is_on).is_some_and(&test) {
                return true;
            }
            pending.extend(value.as_array().into_iter().flatten());
            pending.extend(value.as_object().into_iter().flat_map(|it| it.values()));
        }
        false
    }

    fn is_long_running(&self) -> bool {
        ["Service", "Daemon", "Stateful"].contains(&self.key.kind.as_str())
    }

    fn git_url(&self) -> Option<&str> {
        let url = self.spec.pointer("/git/url").filter(|_| self.is("Source"));
        url?.as_str()
    }
}

/// What changes, the step to take, and the objects that it applies to.
type Change = (&'static str, &'static str, fn(&Subject<'_>) -> bool);

const CHANGES: &[Change] = &[
    (
        "a wave waits only for the objects that a revision changes",
        "to wait for an unchanged object, name it in `dependsOn`",
        |it| it.wave != 0,
    ),
    (
        "a Service that is rolled back automatically runs the number of instances in git",
        "check `instances` in its manifest",
        |it| it.is("Service") && it.is_rolled_back,
    ),
    (
        "dynamic ports accept connections only from the cluster",
        "for clients outside the cluster, add a Route or set `publish: node`",
        |it| {
            it.any_task(|task| {
                let mut ports = task.ports.iter();
                ports.any(|port| port.port.is_none() && port.publish.is_none())
            })
        },
    ),
    (
        "processes are isolated from their next start, unless their agent sets --default-sandbox",
        "mount the host paths that they need with `sandbox: isolated`, or set `sandbox: none`",
        |it| it.any_task(|task| task.run.image.is_none() && task.run.sandbox.is_none()),
    ),
    (
        "`hostPath` and `sandbox: none` are rejected in a source that is limited to namespaces",
        "set `may.hostAccess: true` on the source after the upgrade; its tasks keep running",
        |it| {
            let mut tenancy = it.tenancy.iter();
            tenancy.any(|may| it.any_task(|task| !may.host_access_denials(task).is_empty()))
        },
    ),
    (
        "a new task without a check is ready only once it listens",
        "if the port is normally closed, set `readiness: none` after the upgrade",
        |it| {
            it.any_task(|task| {
                let is_unset = |check: &Option<Check>| check.as_ref().is_none_or(|it| it.image);
                let ports = task.ports.iter();
                let tcp = ports.filter(|port| port.protocol != Some(Protocol::Udp));
                let is_probed = match tcp.count() {
                    0 => false,
                    1 => it.is_long_running() || it.is_routed,
                    _ => it.is_routed,
                };
                is_probed && is_unset(&task.health) && is_unset(&task.readiness)
            })
        },
    ),
    (
        "the only writer of a Volume stops before its successor starts",
        "if two versions may write at once, set `update.maxSurge: 100%`",
        |it| {
            let count = it
                .spec
                .pointer("/autoscale/max")
                .or(it.spec.get("instances"));
            let writes = it.any_task(|task| {
                let mut mounts = task.runs().flat_map(|run| &run.mounts);
                mounts.any(|mount| mount.shared_volume.is_some() && !mount.read_only)
            });
            let surges = it.equals("/update/maxSurge", &json!(1));
            it.is("Service") && count == Some(&json!(1)) && writes && surges
        },
    ),
    (
        "`unique` and `maxPer` hold during rollouts, which stop a task first if no node is spare",
        "if the constraint only spreads tasks, use `groupBy`",
        |it| {
            it.any_task(|task| {
                let mut all = task.placement.constraints.iter();
                all.any(|rule| rule.unique.is_some() || rule.max_per.is_some())
                    && task.volumes.is_empty()
                    && task.placement.across_versions != Some(false)
            })
        },
    ),
    (
        "a blue-green step sends no traffic to the new version before it passes",
        "to split traffic, use a share below 100%",
        |it| {
            let steps = it.spec.pointer("/update/steps").and_then(Value::as_array);
            let mut steps = steps.into_iter().flatten();
            let first = steps.find(|step| step.get("holdTraffic") != Some(&json!(true)));
            it.is("Service")
                && first.is_some_and(|step| {
                    step.get("share") == Some(&json!("100%"))
                        && step.get("keepOld") == Some(&json!(true))
                        && step.get("analysis").or(step.get("holdTraffic")).is_none()
                })
        },
    ),
    (
        "a failed version is rolled back",
        "if the data cannot be downgraded, set `update.onFailure: pause`",
        |it| it.is("Daemon") && !it.has("/update/onFailure"),
    ),
    (
        "a scale-down waits up to an hour for open connections",
        "to release capacity sooner, set `stop.drain`",
        |it| {
            it.has("/autoscale")
                && it.any_task(|it| !it.ports.is_empty() && it.stop.drain.is_none())
        },
    ),
    (
        "a restart in place does not repeat finished init steps",
        "move a step that must precede every start into the command",
        |it| it.is_long_running() && it.any_task(|task| !task.init.is_empty()),
    ),
    (
        "an empty volume starts with the content and owner of the image's directory",
        "if it must stay empty, set `copyImage: false`",
        |it| {
            it.any_task(|task| {
                let mut mounts = task.runs().flat_map(|run| &run.mounts);
                let mut volumes = task.volumes.iter();
                task.run.image.is_some()
                    && (volumes.any(|it| !it.path.is_empty() && it.copy_image.is_none())
                        || mounts.any(|it| {
                            it.volume.as_ref().or(it.shared_volume.as_ref()).is_some()
                                && it.copy_image.is_none()
                        }))
            })
        },
    ),
    (
        "passwords are asked for only over HTTPS",
        "make its clients use HTTPS",
        |it| {
            it.route.iter().any(|route| {
                route.tls.iter().any(|tls| tls.allow_http)
                    && route.accesses().any(|(_, it)| it.basic_auth.is_some())
            })
        },
    ),
    (
        "an ingress pool with `select` is rejected unless it lists its agents",
        "set `ingress.agents`",
        |it| {
            let select = it.spec.get("select").and_then(Value::as_object);
            let selects = select.is_some_and(|it| !it.is_empty());
            it.is("AgentPool") && selects && it.has("/ingress") && !it.has("/ingress/agents")
        },
    ),
    (
        "a restore of a dump is refused unless something loads it",
        "set `backup.dump.load`, or `loadAtStart: true`; a package needs neither",
        |it| {
            let backups = it.templates.iter().flat_map(|task| &task.volumes);
            let mut dumps = backups.filter_map(|volume| {
                volume
                    .backup
                    .as_ref()
                    .filter(|it| it.is_on())?
                    .dump
                    .as_ref()
            });
            let is_unloaded = dumps.any(|dump| dump.load.is_none() && dump.load_at_start.is_none());
            is_unloaded
                || it.has("/backup/dump")
                    && !it.has("/backup/dump/load")
                    && !it.has("/backup/dump/loadAtStart")
        },
    ),
    (
        "the rule is evaluated as CEL, and denies what it matches if that makes it ambiguous",
        "check the rule, and set `language: cel`",
        |it| it.is("Policy") && !it.equals("/language", &json!("cel")),
    ),
    (
        "git credentials are not sent over plain HTTP",
        "use HTTPS or SSH",
        |it| {
            let location = it.git_url().and_then(|url| Location::parse(url).ok());
            location.is_some_and(|it| it.is_cleartext())
        },
    ),
    (
        "a tenant's source is not fetched unless its URL is granted",
        "set `may.urls` on the source that declares it",
        |it| {
            let granted = it.git_url().zip(it.tenancy.as_ref());
            granted.is_some_and(|(url, may)| may.url_denial(url).is_some())
        },
    ),
    (
        "a backup without a schedule is taken daily",
        "to back up only on request, set `schedule: manual`",
        |it| it.any_backup(|backup| backup.get("schedule").is_none_or(|it| it == "")),
    ),
    (
        "a count that `keep` omits has its default instead of 0, so more backups are kept",
        "to keep as few as before, set the other counts to 0",
        |it| {
            let omits = |keep: &Value| {
                let counts = ["last", "hourly", "daily", "weekly", "monthly"];
                counts.iter().any(|it| keep.get(it).is_none())
            };
            it.any_backup(|backup| backup.get("keep").is_some_and(omits))
        },
    ),
    (
        "the newest backup is downloaded and tested each week",
        "to turn that off, set `backup.test.schedule: manual`",
        |it| it.any_backup(|_| true),
    ),
    (
        "an Environment obeys the approval, windows and `apply: atomic` of its Source",
        "if it must not wait, set `approve: auto`, `windows: []` or `apply: isolated` on it",
        |it| it.is("Environment") && it.has_gated_parent,
    ),
];

impl Draft {
    /// One warning for each change that affects objects of the cluster. The last release does not
    /// report its `cluster_version`.
    pub fn upgrade_changes(&self, live: &Mirror, cluster_version: Option<u32>) -> Vec<Fault> {
        match cluster_version.is_some_and(|it| it >= SINCE) {
            true => Vec::new(),
            false => warnings(live, &self.kinds),
        }
    }
}

fn warnings(live: &Mirror, kinds: &Kinds) -> Vec<Fault> {
    let route_of = |key: &ObjectKey, spec| {
        let is_route = key.kind == "Route" && kinds.framework_of(&key.kind).is_none();
        is_route.then(|| RouteSpec::from_spec(spec).ok())?
    };
    let routed: BTreeSet<_> = (live.objects().iter())
        .filter_map(|(key, it)| Some(route_of(key, &it.spec)?.services(&key.namespace)))
        .flatten()
        .map(|it| (it.namespace, it.name))
        .collect();
    let is_gated = |source: &str| {
        let spec = live.declaration(source);
        spec.approve == ApprovalMode::Manual
            || spec.apply == ApplyMode::Atomic
            || !spec.windows.is_empty()
    };
    let mut affected = vec![Vec::new(); CHANGES.len()];
    for (key, object) in live.objects() {
        let spec = object.spec.value();
        let subject = Subject {
            key,
            templates: kinds.task_templates(&key.kind, &spec),
            spec,
            route: route_of(key, &object.spec),
            is_routed: routed.contains(&(key.namespace.clone(), key.name.clone())),
            wave: object.lifecycle.wave,
            is_rolled_back: object.quarantined,
            has_gated_parent: key.kind == ENVIRONMENT
                && is_gated(&live.repository(&source_name(key))),
            tenancy: object.source.as_deref().and_then(|it| live.tenancy(it)),
        };
        for ((.., applies), keys) in CHANGES.iter().zip(&mut affected) {
            if applies(&subject) {
                keys.push(key.to_string());
            }
        }
    }
    let found = CHANGES.iter().zip(affected).filter(|it| !it.1.is_empty());
    let warning = |((what, step, _), keys): (&Change, Vec<String>)| {
        let message = format!("after the upgrade, {what}: {}", keys.join(", "));
        Fault::for_file(Code::UpgradeChange, "", message, *step)
    };
    found.map(warning).collect()
}

#[cfg(test)]
#[path = "upgrade_changes_tests.rs"]
mod tests;
