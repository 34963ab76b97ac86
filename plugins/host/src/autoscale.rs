//! Validates `spec.autoscale` against the rest of a specification, for every kind that opts in.

use kelson_model::autoscale::{Autoscale, POINTER};
use kelson_model::framework::KindDescription;
use kelson_model::template::Protocol;
use kelson_model::template_reader::TemplateReader;
use kelson_scheduler_api::Problem;
use serde_json::Value;

use crate::template::problem;

/// The first error of a normalized specification's policy.
pub(crate) fn check(spec: &Value, kind: &KindDescription) -> Option<Problem> {
    let (written, count) = (spec.pointer(POINTER)?, kind.autoscaled_count()?);
    let at = |field: &str, message: &str| Some(problem(format!("{POINTER}{field}"), message));
    let policy = match Autoscale::parse(written) {
        Ok(policy) => policy,
        Err(error) => return at(error.field, &error.message),
    };
    let schema = kind.schema.pointer(&count.replace('/', "/properties/"));
    let limit = |keyword: &str| schema?.get(keyword)?.as_u64();
    if let Some(min) = limit("minimum").filter(|it| u64::from(policy.min) < *it) {
        return at(
            "/min",
            &format!("must be at least {min} for a {}", kind.kind),
        );
    }
    if let Some(max) = limit("maximum").filter(|it| u64::from(policy.max) > *it) {
        return at(
            "/max",
            &format!("must be at most {max} for a {}", kind.kind),
        );
    }
    let templates = TemplateReader::newest(Some(kind)).read(spec);
    let templates = templates.into_iter().collect::<Result<Vec<_>, _>>().ok()?;
    if templates.iter().any(|it| !it.volumes.is_empty()) {
        return at(
            "",
            "cannot be combined with per-slot volumes, whose data a scale-down would take offline: remove autoscale, or mount a shared Volume instead",
        );
    }
    if policy.cpu.is_some() && templates.first()?.resources.cpus.0 == 0 {
        return at(
            "/cpu",
            "is a percentage of resources.cpus, which is 0: request CPU",
        );
    }
    let metric = policy.concurrency.map(|_| "/concurrency");
    let metric = metric.or(policy.requests_per_second.map(|_| "/requestsPerSecond"))?;
    let mut ports = templates.iter().flat_map(|it| &it.ports);
    if ports.all(|it| it.protocol == Some(Protocol::Udp)) {
        return at(
            metric,
            "is measured at the ingress and at TCP virtual IPs: add a TCP port to ports, or use cpu or query",
        );
    }
    if policy.min == 0 && policy.query.is_none() && templates.first()?.network.headless {
        return at(
            "/min",
            "clients of a headless workload bypass the proxies, so they cannot start it: set min to 1, or remove network.headless",
        );
    }
    None
}
