//! Validates limits, hooks and the runtime options of containers.

use std::net::IpAddr;
use std::str::FromStr;

use kelson_model::grants::{ALL, CAPABILITIES, is_namespaced_sysctl};
use kelson_model::interpolation::{InterpolationToken, tokenize};
use kelson_model::quantity::{Bytes, MilliCpus};
use kelson_model::spec::find;
use kelson_model::template::HostEntry;
use kelson_scheduler_api::Problem;
use serde_json::Value;

use crate::run_fields::has_image;
use crate::template::{list, path_error, problem, text};

/// The hooks of a template, as JSON pointers without the leading slash.
pub(crate) const HOOKS: [&str; 2] = ["run/postStart", "stop/preStop"];

/// Checks that no limit is below its request.
pub(crate) fn check_limits(template: &Value, problems: &mut Vec<Problem>) {
    problems.extend(below_request::<Bytes>(template, "memory"));
    problems.extend(match text(template, "/limits/cpus") {
        Some("0") => Some(problem(
            "/limits/cpus",
            "must be greater than zero; for no limit, remove it",
        )),
        _ => below_request::<MilliCpus>(template, "cpus"),
    });
}

fn below_request<T: FromStr + Ord>(template: &Value, name: &str) -> Option<Problem> {
    let at = format!("/limits/{name}");
    let limit: T = text(template, &at)?.parse().ok()?;
    let request = text(template, &format!("/resources/{name}"))?;
    let message = format!(
        "is below `resources.{name}`, which is {request}: raise the limit or lower the request"
    );
    (limit < request.parse::<T>().ok()?).then(|| problem(at, message))
}

/// Checks the hooks, and the checks that come from the image.
pub(crate) fn check_task(template: &Value, problems: &mut Vec<Problem>) {
    for at in ["/health/image", "/readiness/image"] {
        if find(template, at).is_some() && !has_image(template) {
            problems.push(problem(at, "needs `run.image`: use another kind of check"));
        }
    }
    for hook in HOOKS {
        let has = |field: &str| find(template, &format!("/{hook}/{field}")).is_some();
        if has("args") && !has("command") {
            problems.push(problem(
                format!("/{hook}/args"),
                "applies only to `command`: remove it",
            ));
        }
    }
}

/// Checks the options of a program, which is `template` itself or one of its init steps.
pub(crate) fn check_run(program: &Value, template: &Value, problems: &mut Vec<Problem>) {
    for at in ["/run/capabilities/add", "/run/capabilities/drop"] {
        for (index, name) in list(program, at) {
            if name
                .as_str()
                .is_some_and(|it| it != ALL && !CAPABILITIES.contains(&it))
            {
                let message = "is not a Linux capability: write it in upper case and without CAP_, such as NET_ADMIN";
                problems.push(problem(format!("{at}/{index}"), message));
            }
        }
    }
    let sysctls = find(program, "/run/sysctls").and_then(Value::as_object);
    for (name, _) in sysctls.into_iter().flatten() {
        let is_of_host = name.starts_with("net.") && text(template, "/run/network") == Some("host");
        if is_of_host || !is_namespaced_sysctl(name) {
            let message = "would change the whole node: set it in the node's /etc/sysctl.d instead";
            problems.push(problem(format!("/run/sysctls/{name}"), message));
        }
    }
    for (index, device) in list(program, "/run/devices") {
        let is_invalid = |it: &str| !it.starts_with("/dev/") || path_error(it, true).is_some();
        for field in ["/hostPath", "/path"] {
            if text(device, field).is_some_and(is_invalid) {
                problems.push(problem(
                    format!("/run/devices/{index}{field}"),
                    "must be a path below /dev, without '..'",
                ));
            }
        }
    }
    for (index, entry) in list(program, "/run/extraHosts") {
        let address = text(entry, "/address").unwrap_or_default();
        if ![HostEntry::NODE, HostEntry::OWN].contains(&address)
            && address.parse::<IpAddr>().is_err()
        {
            problems.push(problem(
                format!("/run/extraHosts/{index}/address"),
                "must be an IP address, host-gateway or self",
            ));
        }
    }
    let is_invalid = |it: &str| {
        it.len() > 64 || it.contains(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c))
    };
    let mut hostname = tokenize(text(program, "/run/hostname").unwrap_or_default());
    if hostname.any(|it| matches!(it, Ok(InterpolationToken::Text(it)) if is_invalid(it))) {
        problems.push(problem(
            "/run/hostname",
            "must be at most 64 letters, digits, hyphens, underscores and dots",
        ));
    }
    if text(program, "/run/shmSize") == Some("0") {
        problems.push(problem(
            "/run/shmSize",
            "must be greater than zero, such as 64Mi",
        ));
    }
}
