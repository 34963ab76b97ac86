//! Maps the field and kind names of other orchestrators to Kelson's equivalents, for hints.

use kelson_model::template_fields::FIELDS;

/// Kelson's equivalent of another system's field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Equivalent {
    /// The same field under another name: a dotted path relative to `spec`.
    Renamed(&'static str),
    /// A field with a different structure: its path and an example value.
    Restructured(&'static str, &'static str),
    /// No such field exists. The hint says what to do instead.
    Unsupported(&'static str),
}

/// Looks up another system's field for a kind that runs tasks. The hints apply to every such kind,
/// so they must hold for any framework.
pub(crate) fn field_equivalent(word: &str) -> Option<Equivalent> {
    use Equivalent::{Renamed, Restructured, Unsupported};
    let normalize = |name: &str| name.replace(['_', '-'], "").to_lowercase();
    let word = normalize(word);
    if let Some(field) = FIELDS
        .iter()
        .find(|field| field.known_as.iter().any(|it| normalize(it) == word))
    {
        return Some(
            field
                .example
                .map_or(Renamed(field.label), |it| Restructured(field.label, it)),
        );
    }
    Some(match word.as_str() {
        "replicas" | "count" | "scale" | "instance" => Renamed("instances"),
        "autoscaling" | "hpa" => Restructured("autoscale", "{min: 1, max: 10, cpu: 70%}"),
        "minreplicas" | "minreplicacount" | "minscale" => Renamed("autoscale.min"),
        "maxreplicas" | "maxreplicacount" | "maxscale" => Renamed("autoscale.max"),
        "environment" | "variables" => Renamed("run.env"),
        "envfrom" | "envfile" => Unsupported(
            "environment files are not supported: set each variable in spec.run.env, or add a \
             file with spec.run.files",
        ),
        "entrypoint" | "cmd" | "exec" | "executable" | "program" => Renamed("run.command"),
        "arguments" | "argv" => Renamed("run.args"),
        "workingdir" | "workdirectory" | "cwd" | "dir" => Renamed("run.workdir"),
        "configs" | "configmap" | "configmaps" => Renamed("run.files"),
        "livenessprobe" | "healthcheck" | "healthchecks" | "liveness" => Renamed("health"),
        "readinessprobe" | "ready" => Renamed("readiness"),
        "startupprobe" | "startperiod" | "initialdelayseconds" => Renamed("health.grace"),
        "cpu" => Renamed("resources.cpus"),
        "mem" | "ram" => Renamed("resources.memory"),
        "gpu" | "nvidia.com/gpu" | "amd.com/gpu" => Renamed("resources.gpus"),
        "strategy" | "updateconfig" | "rollingupdate" | "deploy" => Renamed("update"),
        "terminationgraceperiodseconds" | "stopgraceperiod" | "killtimeout" => {
            Renamed("stop.grace")
        }
        "stopsignal" | "killsignal" => Renamed("stop.signal"),
        "hostport" | "nodeport" | "published" | "expose" => Renamed("ports[].port"),
        "backofflimit" | "backofflimitperindex" | "attempts" => Renamed("retries"),
        "activedeadlineseconds" => Restructured("deadline", "10m"),
        "startingdeadlineseconds" | "epsilon" => Restructured("startingDeadline", "10m"),
        "concurrencypolicy" | "prohibitoverlap" => Restructured("concurrency", "forbid"),
        "successfuljobshistorylimit" | "failedjobshistorylimit" => Renamed("history"),
        "podfailurepolicy" => Restructured("onFailure", "[{exitCodes: [2], then: failRun}]"),
        "successpolicy" => Restructured("success", "{atLeast: 1}"),
        "parents" => Restructured("after", "[{workload: Job/extract}]"),
        "updatestrategy" => Renamed("update"),
        "schedule" | "cron" => Unsupported("use `kind: CronJob` to run on a schedule"),
        "completionmode" => Unsupported("remove it: each task of a Job has an index"),
        "jobtemplate" => {
            Unsupported("put the Job's fields, such as spec.run, next to spec.schedule")
        }
        "requests" | "reservations" => {
            Unsupported("set spec.resources.cpus, memory and disk, which are the requests")
        }
        "imagepullpolicy" | "pullpolicy" => {
            Unsupported("remove it: a tag is resolved to a digest once per generation")
        }
        "build" | "dockerfile" => {
            Unsupported("build and push the image first, then set spec.run.image")
        }
        "container" | "containers" | "template" | "sidecars" => Unsupported(
            "an object runs one program, set in spec.run; only a Service can also have sidecars",
        ),
        "volume" | "volumemounts" | "volumeclaimtemplates" => {
            Restructured("volumes", "[{name: data, size: 10Gi, path: data}]")
        }
        "tmpfs" => Unsupported(
            "remove it: each task has its own temporary directory, sized by spec.resources.disk",
        ),
        "dependson" | "links" | "after" | "requires" => Unsupported(
            "only a Job or CronJob can wait for others, with `after: [{workload: Job/NAME}]`; \
             other programs must retry until their dependencies respond",
        ),
        "networks" | "dns" => Unsupported("remove it: tasks reach each other through spec.ports"),
        "restartpolicy" | "autorestart" => {
            Unsupported("remove it: the kind's framework decides whether to restart a task")
        }
        "selector" | "matchlabels" => {
            Unsupported("remove it: an object owns its tasks and needs no selector")
        }
        "constraint" | "constraints" => {
            Restructured("placement.constraints", "[{attribute: rack, unique: true}]")
        }
        "nodeselector" => Restructured("placement.constraints", "[{attribute: disk, is: ssd}]"),
        "topologyspreadconstraints" | "spread" => {
            Restructured("placement.constraints", "[{attribute: zone, groupBy: 1}]")
        }
        "affinity" => Restructured(
            "placement",
            "{constraints: [{attribute: machine, without: Service/db}], preferences: [{attribute: \
             disk, is: ssd}]}",
        ),
        "tolerations" => {
            Unsupported("remove it: an agent accepts any task that fits its free capacity")
        }
        "user" | "runasuser" => Renamed("run.user"),
        "securitycontext" => Unsupported("set spec.run.user and spec.run.sandbox instead"),
        "serviceaccount" | "serviceaccountname" | "privileged" => {
            Unsupported("remove it: it is not supported")
        }
        "lifecycle" => Unsupported("set spec.run.postStart and spec.stop.preStop instead"),
        "secrets" | "secret" => Restructured("run.env", "{TOKEN: {secretRef: NAME}}"),
        "logging" | "logs" => Unsupported(
            "remove it: task output is retained up to a size limit, and `kelson logs` shows it",
        ),
        _ => return None,
    })
}

/// The closest equivalent of another system's kind.
pub(crate) fn kind_equivalent(kind: &str) -> Option<&'static str> {
    match kind {
        "Deployment" | "ReplicaSet" | "Pod" => Some("Service"),
        "StatefulSet" => Some("Stateful"),
        "DaemonSet" => Some("Daemon"),
        _ => None,
    }
}

/// The hint for another system's `metadata` field.
pub(crate) fn metadata_hint(word: &str) -> Option<&'static str> {
    match word {
        "annotations" | "tags" => Some("use metadata.labels instead, with string values"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookup_ignores_case_and_separators() {
        for word in ["working_dir", "workingDir", "WORKING-DIR"] {
            assert_eq!(
                field_equivalent(word),
                Some(Equivalent::Renamed("run.workdir"))
            );
        }
        assert_eq!(field_equivalent("frobnicate"), None);
    }
}
