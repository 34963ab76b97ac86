//! Validates the template fields for containers, the process sandbox, artifacts, dependencies,
//! certificates and init steps.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::id::Digest;
use kelson_model::policy::{Direction, Policy, RulePort};
use kelson_model::spec::find;
use kelson_model::task_network::is_valid_alias;
use kelson_model::template_fields::Scope;
use kelson_model::template_reader::TemplateReader;
use kelson_scheduler_api::Problem;
use serde_json::Value;

use crate::image_reference::syntax_error;
use crate::template::{is_top, list, parts, path_error, problem, text};

pub(crate) const NEEDS_IMAGE: &str = "applies only to containers: set `run.image`, or remove it";

/// Whether a template or an init step runs in a container.
pub(crate) fn has_image(program: &Value) -> bool {
    find(program, "/run/image").is_some()
}

/// Checks the settings that a task's programs share.
pub(crate) fn check_task(template: &Value, problems: &mut Vec<Problem>) {
    let (is_container, network) = (has_image(template), text(template, "/run/network"));
    if !is_container && network == Some("private") {
        problems.push(problem("/run/network", NEEDS_IMAGE));
    }
    if is_container && text(template, "/run/sandbox") == Some("none") {
        problems.push(problem(
            "/run/sandbox",
            "a container is always isolated: remove it",
        ));
    }
    check_service_ports(template, problems);
    check_certificate(template, problems);
    for (index, port) in list(template, "/ports") {
        if port.get("containerPort").is_some() && !has_private_network(template) {
            let message = "needs a container with a private network; for a fixed port on the node, set `port` instead";
            problems.push(problem(format!("/ports/{index}/containerPort"), message));
        }
        let Some(name) = text(port, "/name").filter(|_| text(port, "/protocol") == Some("udp"))
        else {
            continue;
        };
        for check in ["health", "readiness"] {
            let probes = ["http", "tcp", "grpc"].map(|probe| format!("/{check}/{probe}/port"));
            for at in probes
                .into_iter()
                .filter(|at| text(template, at) == Some(name))
            {
                problems.push(problem(
                    at,
                    format!("port '{name}' is UDP: probe a TCP port, or use a command check"),
                ));
            }
        }
    }
}

fn check_certificate(template: &Value, problems: &mut Vec<Problem>) {
    let at = "/run/certificate/path";
    let Some(path) = text(template, at).filter(|it| !it.is_empty()) else {
        return;
    };
    let (own, mut taken) = (parts(path), paths(template, "/volumes"));
    let mut has_workdir = false;
    for program in list(template, "/init").map(|(_, it)| it).chain([template]) {
        for list in ["files", "artifacts", "mounts", "dependencies"] {
            taken.extend(paths(program, &format!("/run/{list}")));
        }
        has_workdir |= text(program, "/run/workdir").is_some_and(|it| parts(it).starts_with(&own));
    }
    // An archive may be unpacked into the task's directory.
    taken.retain(|it| !it.is_empty());
    let overlaps = |other: &Vec<&str>| own.starts_with(other) || other.starts_with(&own);
    let message = if let Some(message) = path_error(path, has_image(template)) {
        message
    } else if is_top(path) {
        "must name a directory of its own, such as `tls`"
    } else if taken.iter().any(overlaps) {
        "overlaps a file, an artifact, a volume, a mount or a dependency: choose another path"
    } else if has_workdir {
        "is read-only, so it cannot contain `run.workdir`: choose another path"
    } else {
        return;
    };
    problems.push(problem(at, message));
}

fn has_private_network(template: &Value) -> bool {
    has_image(template) && text(template, "/run/network") != Some("host")
}

/// Checks the DNS options in `network`.
pub(crate) fn check_names(template: &Value, problems: &mut Vec<Problem>) {
    for (index, alias) in list(template, "/network/aliases") {
        if !alias.as_str().is_some_and(is_valid_alias) {
            let message =
                "must be a DNS name of 1 to 63 characters of [a-z0-9_.-], not starting with _";
            problems.push(problem(format!("/network/aliases/{index}"), message));
        }
    }
    if has_private_network(template) {
        return;
    }
    let (host_name, aliases) = ("/network/resolvableHostname", "/network/aliases");
    if find(template, host_name) == Some(&Value::Bool(true)) {
        problems.push(problem(
            host_name,
            "needs a container with a private network",
        ));
    }
    if list(template, aliases).next().is_some() && list(template, "/ports").next().is_none() {
        problems.push(problem(
            aliases,
            "a task on the node's network has a DNS name only if it has `ports`",
        ));
    }
}

/// Checks that no `servicePort` is also another port's number at the virtual IP.
fn check_service_ports(template: &Value, problems: &mut Vec<Problem>) {
    let listener = |port: &Value| {
        let number = ["servicePort", "containerPort", "port"]
            .iter()
            .find_map(|it| port.get(it)?.as_u64());
        (number, text(port, "/protocol") == Some("udp"))
    };
    for (index, port) in list(template, "/ports").filter(|(_, it)| it.get("servicePort").is_some())
    {
        let mut others = list(template, "/ports")
            .filter(|(at, it)| *at < index || it.get("servicePort").is_none());
        if let Some((_, other)) = others.find(|(_, it)| listener(it) == listener(port)) {
            let name = text(other, "/name").unwrap_or_default();
            problems.push(problem(
                format!("/ports/{index}/servicePort"),
                format!("port '{name}' already has this number at the virtual IP: choose another"),
            ));
        }
    }
}

/// Checks the allow lists of a template.
pub(crate) fn check_policy(
    template: &Value,
    spec: &Value,
    reader: TemplateReader<'_>,
    problems: &mut Vec<Problem>,
) {
    let is_private = has_image(template) && text(template, "/run/network") != Some("host");
    // The list also covers the ports of sidecars.
    let templates = reader
        .pointers(spec)
        .into_iter()
        .filter_map(|it| find(spec, &it));
    let declared: BTreeSet<_> = templates
        .flat_map(|it| list(it, "/ports"))
        .filter_map(|(_, it)| text(it, "/name"))
        .collect();
    for (index, rule) in list(template, "/network/allowFrom") {
        for (place, port) in list(rule, "/ports") {
            if let Some(Ok(RulePort::Name(name))) = port.as_str().map(str::parse)
                && !declared.contains(name.as_str())
            {
                problems.push(problem(
                    format!("/network/allowFrom/{index}/ports/{place}"),
                    format!(
                        "the workload has no port '{name}': use a name from `ports`, or a number"
                    ),
                ));
            }
        }
    }
    for at in Direction::BOTH.map(|it| format!("/network/{}", it.field())) {
        if !is_private && find(template, &at).is_some() {
            let message = "needs a container with a private network: use `run.image` without `run.network: host`";
            problems.push(problem(at, message));
        }
    }
    problems.extend(
        Policy::problems(template)
            .into_iter()
            .map(|(at, why)| problem(at, why)),
    );
}

/// Checks that an init step fits its task.
pub(crate) fn check_step(step: &Value, template: &Value, problems: &mut Vec<Problem>) {
    match (has_image(step), has_image(template)) {
        (true, false) => problems.push(problem(
            "/run/image",
            "the init steps of a process are processes: remove it, or give the task an image",
        )),
        (false, true) => problems.push(problem(
            "/run",
            "the init steps of a container need an image: add `image`",
        )),
        _ => {}
    }
    let programs = list(template, "/init").map(|(_, it)| it).chain([template]);
    let shared = programs
        .filter(|_| !has_image(template))
        .flat_map(|it| list(it, "/run/files"));
    let shared: BTreeMap<_, _> = shared
        .filter_map(|(_, file)| Some((parts(text(file, "/path")?), file)))
        .collect();
    let volumes = paths(template, "/volumes");
    for (index, file) in list(step, "/run/files") {
        let path = parts(text(file, "/path").unwrap_or_default());
        let message = if volumes
            .iter()
            .any(|it| path.starts_with(it) && !has_image(step) || it.starts_with(&path))
        {
            "overlaps a volume: choose another path"
        } else if shared.get(&path).is_some_and(|other| *other != file) {
            "another program of the task has a different file here, and they share one directory: choose another path"
        } else {
            continue;
        };
        problems.push(problem(format!("/run/files/{index}/path"), message));
    }
    for at in Scope::Task.pointers() {
        if find(step, &at).is_some() {
            problems.push(problem(
                at,
                "an init step shares this setting with its task: set it in the task's `run`",
            ));
        }
    }
}

/// Checks the `run` of a program, which is `template` itself or one of its init steps.
pub(crate) fn check_run(program: &Value, template: &Value, problems: &mut Vec<Problem>) {
    if let Some(why) = text(program, "/run/image").and_then(syntax_error) {
        problems.push(problem(
            "/run/image",
            format!("is not an image reference: {why}"),
        ));
    }
    for at in Scope::Container.pointers() {
        if find(program, &at).is_some() && !has_image(program) {
            problems.push(problem(at, NEEDS_IMAGE));
        }
    }
    if text(program, "/run/user").is_some_and(|user| !user.splitn(2, ':').all(is_account)) {
        problems.push(problem("/run/user", "must be USER or USER:GROUP, each a name or a number below 2147483648, such as \"1000:1000\""));
    }
    check_artifacts(program, template, problems);
    check_dependencies(program, template, problems);
    crate::storage_fields::check_program(program, template, problems);
}

pub(crate) fn is_account(name: &str) -> bool {
    if name.chars().all(|c| c.is_ascii_digit()) {
        return name.parse::<i32>().is_ok();
    }
    !name.starts_with('-')
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_.-@".contains(c))
}

pub(crate) fn paths<'a>(value: &'a Value, pointer: &str) -> Vec<Vec<&'a str>> {
    list(value, pointer)
        .filter_map(|(_, it)| text(it, "/path"))
        .map(parts)
        .collect()
}

fn check_artifacts(program: &Value, template: &Value, problems: &mut Vec<Problem>) {
    let (mut files, volumes) = (paths(program, "/run/files"), paths(template, "/volumes"));
    for (index, artifact) in list(program, "/run/artifacts") {
        let mut report = |field: &str, message: &str| {
            problems.push(problem(format!("/run/artifacts/{index}/{field}"), message));
        };
        let string = |field| text(artifact, field).unwrap_or_default();
        let is_on = |field: &str| artifact.get(field) == Some(&Value::Bool(true));
        if let Some(message) = url_error(string("/url")) {
            report("url", message);
        }
        if format!("sha256:{}", string("/sha256"))
            .parse::<Digest>()
            .is_err()
        {
            report(
                "sha256",
                "must be 64 lowercase hexadecimal digits, as `sha256sum` prints them",
            );
        }
        if is_on("extract") && is_on("executable") {
            report(
                "executable",
                "an archive keeps the modes of its files: remove it",
            );
        }
        let path = string("/path");
        let own = parts(path);
        if let Some(message) = path_error(path, has_image(program)) {
            report("path", message);
        } else if volumes.iter().any(|it| own.starts_with(it)) {
            report(
                "path",
                "is inside a volume, which would hide it: choose another path",
            );
        } else if files.contains(&own) {
            report(
                "path",
                "is also the path of a file or another artifact: choose another",
            );
        } else if !is_on("extract") {
            if is_top(path) || path.ends_with('/') {
                report(
                    "path",
                    "must name a file; to unpack an archive into a directory, set `extract: true`",
                );
            }
            files.push(own);
        }
    }
}

fn check_dependencies(program: &Value, template: &Value, problems: &mut Vec<Problem>) {
    // Processes share one directory.
    let all = list(template, "/init").map(|(_, it)| it).chain([template]);
    let sharing = Vec::from_iter(all.filter(|_| !has_image(program)).chain([program]));
    let mut taken = paths(template, "/volumes");
    for pointer in ["/run/files", "/run/artifacts", "/run/mounts"] {
        taken.extend(sharing.iter().flat_map(|it| paths(it, pointer)));
    }
    // An archive may be unpacked into the task's directory.
    taken.retain(|it| !it.is_empty());
    for (index, dependency) in list(program, "/run/dependencies") {
        let mut report = |field: &str, message: &str| {
            problems.push(problem(
                format!("/run/dependencies/{index}/{field}"),
                message,
            ));
        };
        match lockfile_of(program, dependency) {
            None => report(
                "lockfile",
                "must be the `path` of an item of `run.files`: add the lockfile there",
            ),
            Some(file)
                if file.get("secretRef").is_some()
                    || file.get("template") == Some(&Value::Bool(true)) =>
            {
                report(
                    "lockfile",
                    "must be neither a secret nor a template: use `source` or `content`",
                );
            }
            Some(_) => {}
        }
        let path = text(dependency, "/path").unwrap_or_default();
        let own = parts(path);
        let overlaps = |other: &Vec<&str>| own.starts_with(other) || other.starts_with(&own);
        let differs = sharing.iter().any(|other| {
            list(other, "/run/dependencies").any(|(_, it)| {
                let is_same =
                    it == dependency && lockfile_of(other, it) == lockfile_of(program, it);
                !is_same && overlaps(&parts(text(it, "/path").unwrap_or_default()))
            })
        });
        let is_repeated = list(program, "/run/dependencies")
            .take(index)
            .any(|(_, it)| it == dependency);
        let is_workdir =
            |it: &&Value| text(it, "/run/workdir").is_some_and(|it| parts(it).starts_with(&own));
        if let Some(message) = path_error(path, has_image(program)) {
            report("path", message);
        } else if is_top(path) {
            report("path", "must name a directory of its own, such as `lib`");
        } else if differs || is_repeated || taken.iter().any(overlaps) {
            report(
                "path",
                "overlaps a file, an artifact, a volume, a mount or another dependency: choose another path",
            );
        } else if !has_image(program) && sharing.iter().any(is_workdir) {
            report(
                "path",
                "is read-only, so it cannot contain `run.workdir`: choose another path",
            );
        }
    }
}

fn lockfile_of<'a>(program: &'a Value, dependency: &Value) -> Option<&'a Value> {
    let wanted = text(dependency, "/lockfile").map(parts);
    let mut files = list(program, "/run/files").map(|(_, it)| it);
    files.find(|it| text(it, "/path").map(parts) == wanted)
}

fn url_error(url: &str) -> Option<&'static str> {
    let rest = url.strip_prefix("https://").or(url.strip_prefix("http://"));
    let authority = rest
        .and_then(|it| it.split(['/', '?', '#']).next())
        .unwrap_or_default();
    if authority.is_empty() || url.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Some("must be an http:// or https:// URL without spaces");
    }
    authority
        .contains('@')
        .then_some("must not contain credentials, which every reader of the object would see")
}
