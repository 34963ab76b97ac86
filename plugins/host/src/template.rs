//! Validates task templates beyond their schema: name references, path containment and variable
//! references.

use std::collections::BTreeSet;

use kelson_model::framework::KindDescription;
use kelson_model::interpolation::{InterpolationToken, StrayDollar, names, split_filter, tokenize};
use kelson_model::quantity::Millis;
use kelson_model::spec::find;
use kelson_model::template_reader::TemplateReader;
use kelson_scheduler_api::Problem;
use serde_json::{Map, Value, json};

use crate::{autoscale, limits, run_fields, runtime_fields, storage_fields};

/// Reports whether a scheduler provides a variable to a template's tasks.
type IsProvided<'a> = dyn FnMut(&str) -> bool + 'a;

/// Validates the templates of a normalized specification. `provided_variables` returns the
/// variables that the scheduler sets for a template, or `None` if it may set any. It is called at
/// most once per template, and only if needed.
pub(crate) fn problems(
    spec: &Value,
    kind: Option<&KindDescription>,
    mut provided_variables: impl FnMut(&str) -> Option<BTreeSet<String>>,
) -> Vec<Problem> {
    let mut all = Vec::new();
    let reader = TemplateReader::newest(kind);
    for place in reader.pointers(spec) {
        let mut reported = None;
        let mut is_provided = |name: &str| {
            let names = reported.get_or_insert_with(|| provided_variables(&place));
            names.as_ref().is_none_or(|names| names.contains(name))
        };
        let template = find(spec, &place).unwrap_or(&Value::Null);
        let mut found = template_problems(template, &mut is_provided);
        let used = reader.used(spec, &place);
        let uses = |path: &str| used.iter().any(|it| it.path == path);
        if uses("network") {
            run_fields::check_policy(template, spec, reader, &mut found);
            run_fields::check_names(template, &mut found);
        }
        if uses("limits") {
            runtime_fields::check_limits(template, &mut found);
        }
        // A kind may have its own field of this name.
        if !uses("roleCheck") {
            found.retain(|it| !it.pointer.starts_with("/roleCheck/"));
        }
        if !reader.init_steps(spec, &place).is_empty() {
            check_init(template, &mut is_provided, &mut found);
        }
        all.extend(
            found
                .into_iter()
                .map(|it| problem(format!("{place}{}", it.pointer), it.message)),
        );
    }
    storage_fields::check_mounted_volumes(spec, reader, &mut all);
    all.extend(kind.and_then(|it| autoscale::check(spec, it)));
    all
}

/// The errors that prevent creating tasks: templates that are missing or that the kernel cannot
/// parse.
pub(crate) fn unreadable(spec: &Value, kind: Option<&KindDescription>) -> Vec<Problem> {
    let errors = TemplateReader::newest(kind)
        .read(spec)
        .into_iter()
        .filter_map(Result::err);
    let reported = |(place, why)| problem(place, format!("invalid task template: {why}"));
    errors.map(reported).collect()
}

pub(crate) fn problem(pointer: impl Into<String>, message: impl AsRef<str>) -> Problem {
    Problem {
        pointer: pointer.into(),
        message: crate::text::message(message.as_ref(), limits::MESSAGE_BYTES),
    }
}

fn duration_ms(text: &str) -> Option<u64> {
    text.parse().ok().map(|Millis(ms)| ms)
}

fn template_problems(spec: &Value, is_provided: &mut IsProvided<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    let names = check_ports(spec, &mut problems);
    for check in ["health", "readiness", "roleCheck"]
        .into_iter()
        .chain(runtime_fields::HOOKS)
    {
        // A hook's name is a path, such as `stop/preStop`.
        let field = check.split('/').next().unwrap_or(check);
        if spec.get(field).is_some() {
            check_probe(spec, check, &names, &mut problems);
            check_headers(spec, check, &mut problems);
        }
    }
    check_memory(spec, &mut problems);
    check_paths(spec, &mut problems);
    storage_fields::check_volumes(spec, &mut problems);
    run_fields::check_task(spec, &mut problems);
    run_fields::check_run(spec, spec, &mut problems);
    runtime_fields::check_task(spec, &mut problems);
    runtime_fields::check_run(spec, spec, &mut problems);
    check_variables(spec, &names, is_provided, &mut problems);
    for at in ["/stop/drain", "/stop/grace"] {
        if text(spec, at)
            .and_then(duration_ms)
            .is_some_and(|wait| wait > 3_600_000)
        {
            problems.push(problem(
                at,
                "must be at most 1h, because it delays draining an agent",
            ));
        }
    }
    problems
}

/// Checks each init step as the program of a task with the same ports and resources.
fn check_init(template: &Value, is_provided: &mut IsProvided<'_>, problems: &mut Vec<Problem>) {
    let ports = list(template, "/ports")
        .filter_map(|(_, it)| text(it, "/name"))
        .collect();
    let mut names = BTreeSet::new();
    for (index, step) in list(template, "/init") {
        let mut found = Vec::new();
        if let Some(name) = text(step, "/name").filter(|name| !names.insert(*name)) {
            found.push(problem(
                "/name",
                format!("two init steps are named '{name}': rename one"),
            ));
        }
        let task = json!({"run": step.get("run"), "resources": template.get("resources")});
        run_fields::check_step(step, template, &mut found);
        run_fields::check_run(step, template, &mut found);
        runtime_fields::check_run(step, template, &mut found);
        check_paths(&task, &mut found);
        check_variables(&task, &ports, is_provided, &mut found);
        let within = |it: Problem| problem(format!("/init/{index}{}", it.pointer), it.message);
        problems.extend(found.into_iter().map(within));
    }
}

pub(crate) fn list<'a>(spec: &'a Value, pointer: &str) -> impl Iterator<Item = (usize, &'a Value)> {
    find(spec, pointer)
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .enumerate()
}

pub(crate) fn text<'a>(value: &'a Value, pointer: &str) -> Option<&'a str> {
    find(value, pointer).and_then(Value::as_str)
}

fn check_ports<'a>(spec: &'a Value, problems: &mut Vec<Problem>) -> BTreeSet<&'a str> {
    let mut names = BTreeSet::new();
    let mut numbers = BTreeSet::new();
    for (place, port) in list(spec, "/ports") {
        if let Some(name) = text(port, "/name")
            && !names.insert(name)
        {
            problems.push(problem(
                format!("/ports/{place}/name"),
                format!("two ports are named '{name}': rename one"),
            ));
        }
        if let Some(number) = port.get("port").and_then(Value::as_u64)
            && !numbers.insert((number, text(port, "/protocol") == Some("udp")))
        {
            problems.push(problem(
                format!("/ports/{place}/port"),
                format!("port {number} is requested twice"),
            ));
        }
    }
    names
}

fn check_probe(spec: &Value, check: &str, names: &BTreeSet<&str>, problems: &mut Vec<Problem>) {
    for kind in ["http", "tcp", "grpc"] {
        let pointer = format!("/{check}/{kind}/port");
        let Some(port) = text(spec, &pointer).filter(|port| !names.contains(port)) else {
            continue;
        };
        let known = if names.is_empty() {
            format!("there are none: add `ports: [{{name: {port}}}]`")
        } else {
            let names: Vec<&str> = names.iter().copied().collect();
            format!("there are {}", names.join(", "))
        };
        problems.push(problem(
            pointer,
            format!("no port is named '{port}'; {known}"),
        ));
    }
    for part in ["interval", "timeout"] {
        let pointer = format!("/{check}/{part}");
        if text(spec, &pointer).and_then(duration_ms) == Some(0) {
            problems.push(problem(pointer, "must be greater than zero, such as 1s"));
        }
    }
}

fn check_headers(spec: &Value, check: &str, problems: &mut Vec<Problem>) {
    let (pointer, mut seen) = (format!("/{check}/http/headers"), BTreeSet::new());
    let is_token = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c);
    let is_control = |c: char| c.is_ascii_control() && c != '\t';
    let headers = find(spec, &pointer).and_then(Value::as_object);
    for (name, value) in headers.into_iter().flatten() {
        let lowercase = name.to_ascii_lowercase();
        let error = if name.is_empty() || name.len() > 256 || !name.chars().all(is_token) {
            "is not a header name: use 1 to 256 letters, digits and hyphens"
        } else if matches!(&*lowercase, "content-length" | "transfer-encoding") {
            "describes a request body, and a probe has none: remove it"
        } else if !seen.insert(lowercase) {
            "is set twice, since header names ignore case: keep one"
        } else if value.as_str().is_some_and(|it| it.contains(is_control)) {
            "must not contain a line break or another control character"
        } else {
            continue;
        };
        let step = name.replace('~', "~0").replace('/', "~1");
        problems.push(problem(format!("{pointer}/{step}"), error));
    }
}

/// Checks that a task has at least one page of memory, because a smaller limit rounds down to 0.
fn check_memory(spec: &Value, problems: &mut Vec<Problem>) {
    let pointer = "/resources/memory";
    if matches!(text(spec, pointer), Some("0" | "1Ki" | "2Ki" | "3Ki")) {
        problems.push(problem(pointer, "must be greater than zero, such as 64Mi"));
    }
}

/// The error for a path that leaves the task's directory or is invalid.
pub(crate) fn path_error(path: &str, may_be_absolute: bool) -> Option<&'static str> {
    if path.starts_with('/') && !may_be_absolute {
        return Some(
            "must be relative to the task's directory: an absolute path needs `run.image`",
        );
    }
    if path.split('/').any(|part| part == "..") {
        return Some("must stay inside the task's directory: no '..'");
    }
    if path.contains('\0') {
        return Some("must not contain a NUL character");
    }
    None
}

/// The components of a path. Those of an absolute path start with `/`.
pub(crate) fn parts(path: &str) -> Vec<&str> {
    let names = path.split('/').filter(|part| !matches!(*part, "" | "."));
    path.starts_with('/')
        .then_some("/")
        .into_iter()
        .chain(names)
        .collect()
}

/// Whether a path is the task's directory or the root directory.
pub(crate) fn is_top(path: &str) -> bool {
    matches!(parts(path).as_slice(), [] | ["/"])
}

fn check_paths(spec: &Value, problems: &mut Vec<Problem>) {
    let fault_of_path = |path| path_error(path, run_fields::has_image(spec));
    if let Some(error) = text(spec, "/run/workdir").and_then(fault_of_path) {
        problems.push(problem("/run/workdir", error));
    }
    let mut paths = BTreeSet::new();
    for (place, file) in list(spec, "/run/files") {
        let Some(path) = text(file, "/path") else {
            continue;
        };
        let pointer = format!("/run/files/{place}/path");
        if let Some(error) = fault_of_path(path) {
            problems.push(problem(pointer, error));
        } else if is_top(path) || path.ends_with('/') {
            problems.push(problem(pointer, "must name a file, not a directory"));
        } else if !paths.insert(parts(path)) {
            problems.push(problem(pointer, format!("'{path}' is listed twice")));
        }
    }
}

/// The variables that the agent sets for every task, besides its ports.
const AGENT_VARIABLES: [&str; 9] = [
    "PATH",
    "HOME",
    "TMPDIR",
    "HOST",
    "KELSON_HOST_ADDRESS",
    "KELSON_TASK_ID",
    "KELSON_NAMESPACE",
    "KELSON_SLOT",
    "KELSON_SOCKET",
];

fn check_variables(
    spec: &Value,
    ports: &BTreeSet<&str>,
    is_provided: &mut IsProvided<'_>,
    problems: &mut Vec<Problem>,
) {
    let mut known = BTreeSet::from(AGENT_VARIABLES.map(str::to_owned));
    known.extend(run_fields::has_image(spec).then(|| "KELSON_TASK_ADDRESS".to_owned()));
    if ports.len() == 1 {
        known.insert("PORT".to_owned());
    }
    for port in ports {
        let name = port.to_uppercase().replace('-', "_");
        known.extend([format!("PORT_{name}"), format!("KELSON_HOST_PORT_{name}")]);
    }
    if find(spec, "/run/portVariables") == Some(&Value::Bool(false)) {
        known.retain(|it| it != "HOST" && !it.starts_with("PORT"));
    }
    if find(spec, "/resources/gpus").is_some() {
        known.extend(["KELSON_GPUS", "CUDA_VISIBLE_DEVICES"].map(str::to_owned));
    }
    let env = find(spec, "/run/env").and_then(Value::as_object);
    if let Some(env) = env {
        check_env_templates(
            env,
            &mut |name| known.contains(name) || is_provided(name),
            problems,
        );
    }
    for (name, value) in env.into_iter().flatten() {
        known.insert(name.clone());
        let value = value.get("template").unwrap_or(value);
        if value.as_str().is_some_and(|value| value.contains('\0')) {
            problems.push(problem(
                format!("/run/env/{name}"),
                "must not contain a NUL character",
            ));
        }
    }
    let mut is_defined = |name: &str| known.contains(name) || is_provided(name);
    let hostname = text(spec, "/run/hostname").and_then(|it| variable_error(it, &mut is_defined));
    problems.extend(hostname.map(|it| problem("/run/hostname", it)));
    for pointer in [
        "/run/args",
        "/health/command/args",
        "/readiness/command/args",
        "/run/postStart/args",
        "/stop/preStop/args",
        "/roleCheck/args",
    ] {
        for (place, argument) in list(spec, pointer) {
            let error = argument.as_str().and_then(|text| {
                let error = variable_error(text, &mut is_defined);
                let nul = || "must not contain a NUL character".to_owned();
                error.or_else(|| text.contains('\0').then(nul))
            });
            if let Some(error) = error {
                problems.push(problem(format!("{pointer}/{place}"), error));
            }
        }
    }
    for (place, mount) in list(spec, "/run/mounts") {
        if let Some(error) =
            text(mount, "/subPath").and_then(|it| variable_error(it, &mut is_defined))
        {
            problems.push(problem(format!("/run/mounts/{place}/subPath"), error));
        }
    }
    for (place, file) in list(spec, "/run/files") {
        let is_template = file.get("template").and_then(Value::as_bool) == Some(true);
        let content = text(file, "/content").filter(|_| is_template);
        if let Some(error) = content.and_then(|text| variable_error(text, &mut is_defined)) {
            problems.push(problem(format!("/run/files/{place}/content"), error));
        }
    }
}

/// A template sees all but other templates. Its own name is the given value, as in `${PATH}`.
fn check_env_templates(
    env: &Map<String, Value>,
    is_provided: &mut IsProvided<'_>,
    problems: &mut Vec<Problem>,
) {
    for (name, value) in env {
        let Some(template) = text(value, "/template") else {
            continue;
        };
        let unusable = names(template).find_map(|used| {
            let why = match env.get(used)?.as_object()?.contains_key("template") {
                false => return None,
                true if used != name => "another template; repeat its text here",
                true if is_provided(used) => return None,
                true => "the variable itself; remove the reference",
            };
            Some(format!("cannot expand ${{{used}}}, which is {why}"))
        });
        let mut is_defined = |used: &str| env.contains_key(used) || is_provided(used);
        if let Some(error) = unusable.or_else(|| variable_error(template, &mut is_defined)) {
            problems.push(problem(format!("/run/env/{name}/template"), error));
        }
    }
}

/// Finds the first undefined `${NAME}` or stray `$`; `$$` is a literal dollar sign. This rejects
/// whatever an agent would fail to start.
fn variable_error(text: &str, is_defined: &mut IsProvided<'_>) -> Option<String> {
    tokenize(text).find_map(|piece| match piece {
        Ok(InterpolationToken::Name(name)) if !is_defined(split_filter(name).0) => {
            let hint = match name {
                "PORT" => "PORT is set only if a task has exactly one port; use ${PORT_<NAME>}",
                _ => "write $$ for a literal dollar sign",
            };
            Some(format!(
                "references ${{{name}}}, which is neither in env nor set for tasks of this kind; \
                 {hint}"
            ))
        }
        Ok(
            InterpolationToken::Name(_) | InterpolationToken::Text(_) | InterpolationToken::Dollar,
        ) => None,
        Err(StrayDollar::Unclosed) => {
            Some("has a ${ without its }; write $$ for a literal dollar sign".to_owned())
        }
        Err(StrayDollar::Alone) => Some(
            "has a single $: write $$ for a literal dollar sign, or ${NAME} for a variable"
                .to_owned(),
        ),
    })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    /// The pointer and message of each problem.
    fn problems_of(spec: Value) -> Vec<(String, String)> {
        let found = template_problems(&spec, &mut |_| false).into_iter();
        found
            .map(|problem| (problem.pointer, problem.message))
            .collect()
    }

    fn only(spec: Value, pointer: &str, word: &str) {
        let found = problems_of(spec);
        let (at, message) = found.first().unwrap();
        assert_eq!((found.len(), at.as_str()), (1, pointer), "{message}");
        assert!(message.contains(word), "{message}");
    }

    #[test]
    fn a_check_must_name_an_existing_port() {
        only(
            json!({"health": {"http": {"port": "http"}}}),
            "/health/http/port",
            "ports: [{name: http}]",
        );
        only(
            json!({"ports": [{"name": "web"}], "readiness": {"tcp": {"port": "http"}}}),
            "/readiness/tcp/port",
            "there are web",
        );
    }

    #[test]
    fn a_certificate_needs_a_directory_of_its_own() {
        let with = |path: &str| {
            let files = json!([{"path": "conf/app", "content": ""}]);
            json!({"run": {"certificate": {"path": path}, "files": files, "workdir": "app"}})
        };
        for (path, word) in [
            ("/tls", "relative"),
            (".", "of its own"),
            ("conf", "overlaps"),
            ("app", "workdir"),
        ] {
            only(with(path), "/run/certificate/path", word);
        }
        assert_eq!(problems_of(with("conf/tls")), []);
    }

    #[test]
    fn port_names_and_numbers_are_unique() {
        only(
            json!({"ports": [{"name": "a"}, {"name": "a"}]}),
            "/ports/1/name",
            "two ports",
        );
        only(
            json!({"ports": [{"name": "a", "port": 80}, {"name": "b", "port": 80}]}),
            "/ports/1/port",
            "twice",
        );
    }

    #[test]
    fn a_task_needs_memory_but_no_cpu_share() {
        let with = |memory: &str| json!({"resources": {"cpus": "0", "memory": memory}});
        only(with("0"), "/resources/memory", "greater than zero");
        assert_eq!(problems_of(with("4Ki")), []);
    }

    #[test]
    fn files_stay_inside_the_directory() {
        for (path, word) in [
            ("/etc/passwd", "relative"),
            ("a/../../b", ".."),
            ("a/", "directory"),
            (".", "directory"),
        ] {
            only(
                json!({"run": {"files": [{"path": path, "content": ""}]}}),
                "/run/files/0/path",
                word,
            );
        }
        only(
            json!({"run": {"files": [{"path": "a/b"}, {"path": "a//b"}]}}),
            "/run/files/1/path",
            "twice",
        );
        only(json!({"run": {"workdir": "../x"}}), "/run/workdir", "..");
    }

    #[test]
    fn volume_names_and_paths_are_unique() {
        let volume = |name: &str, path: &str| json!({"name": name, "size": "1Gi", "path": path});
        let with = |volumes: [Value; 2]| json!({"run": {"files": [{"path": "etc/a"}]}, "volumes": volumes});
        let data = || volume("data", "data");
        assert_eq!(problems_of(with([data(), volume("more", "data2")])), []);
        only(
            with([data(), volume("data", "b")]),
            "/volumes/1/name",
            "two",
        );
        for (path, word) in [
            ("./data/x", "overlaps 'data'"),
            ("etc", "overlaps 'etc/a'"),
            (".", "subdirectory"),
            ("/data", "relative"),
        ] {
            only(with([data(), volume("b", path)]), "/volumes/1/path", word);
        }
    }

    #[test]
    fn a_volume_has_a_size() {
        let volumes = json!([{"name": "data", "size": "0", "path": "data"}]);
        only(
            json!({"volumes": volumes}),
            "/volumes/0/size",
            "greater than zero",
        );
    }

    #[test]
    fn arguments_may_reference_only_defined_variables() {
        let args = |text: &str| json!({"ports": [{"name": "my-http"}], "run": {"env": {"A": "1"}, "args": [text]}});
        for fine in [
            "${PORT_MY_HTTP}",
            "${PORT}",
            "${A}$${B}",
            "${HOME}",
            "5$$",
            "${HOST}:1",
        ] {
            assert_eq!(problems_of(args(fine)), [], "{fine}");
        }
        let gpus = json!({"resources": {"gpus": "1"}, "run": {"args": ["${KELSON_GPUS}"]}});
        assert_eq!(problems_of(gpus), []);
        only(args("${KELSON_GPUS}"), "/run/args/0", "KELSON_GPUS");
        only(args("${PORT_HTTP}"), "/run/args/0", "PORT_HTTP");
        only(args("${A"), "/run/args/0", "$$");
        only(args("$HOME"), "/run/args/0", "$$");
    }

    /// The agent's rule is tested with the same table.
    #[test]
    fn a_dollar_is_refused_where_an_agent_would_not_start_the_task() {
        for line in include_str!("../../../crates/model/tests/dollars.txt").lines() {
            let (text, said) = line.split_once(" => ").unwrap();
            let word = match said {
                "alone" => "single $",
                "unclosed" => "without its }",
                "unknown" => "references ${",
                _ => "",
            };
            for (spec, pointer) in [
                (json!({"run": {"args": [text]}}), "/run/args/0"),
                (
                    json!({"health": {"command": {"args": [text]}}}),
                    "/health/command/args/0",
                ),
                (
                    json!({"run": {"files": [{"path": "a", "content": text, "template": true}]}}),
                    "/run/files/0/content",
                ),
            ] {
                let mut spec = spec;
                spec.as_object_mut()
                    .unwrap()
                    .entry("run")
                    .or_insert_with(|| json!({}))["env"] = json!({"A": "1"});
                if said.starts_with("is ") {
                    assert_eq!(problems_of(spec), [], "{line}");
                } else {
                    only(spec, pointer, word);
                }
            }
        }
        let plain = json!({"run": {"files": [{"path": "a", "content": "$A"}]}});
        assert_eq!(problems_of(plain), []);
    }

    #[test]
    fn a_scheduler_is_asked_for_variables_once_and_only_if_a_template_uses_one() {
        let taking = |args: &[&str]| json!({"run": {"args": args}});
        let spec = json!({"parts": [taking(&["${HOME}"]), taking(&["${RANK}", "${TANK}"])]});
        let kind = json!({"kind": "Any", "schema": {}, "templates": ["/parts/*"]});
        let kind: KindDescription = serde_json::from_value(kind).unwrap();
        let mut asked = Vec::new();
        let found = problems(&spec, Some(&kind), |place| {
            asked.push(place.to_owned());
            Some(["RANK".to_owned()].into())
        });
        let found: Vec<String> = found.into_iter().map(|it| it.pointer).collect();
        assert_eq!(asked, ["/parts/1"]);
        assert_eq!(found, ["/parts/1/run/args/1"]);
        assert_eq!(problems(&spec, Some(&kind), |_| None), []);
    }

    #[test]
    fn port_is_defined_only_with_exactly_one_port() {
        let ports = |ports: Value| json!({"ports": ports, "run": {"args": ["${PORT}"]}});
        assert_eq!(problems_of(ports(json!([{"name": "a"}]))), []);
        let two = ports(json!([{"name": "a"}, {"name": "b"}]));
        only(two, "/run/args/0", "${PORT_<NAME>}");
        only(ports(json!([])), "/run/args/0", "one port");
    }

    #[test]
    fn durations_must_be_bounded_and_nonzero() {
        only(json!({"stop": {"grace": "2h"}}), "/stop/grace", "1h");
        let never = json!({"health": {"interval": "0s"}});
        only(never, "/health/interval", "greater than zero");
    }
}
