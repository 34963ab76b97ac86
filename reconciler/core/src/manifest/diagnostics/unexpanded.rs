//! Warns of variable references in places where nothing expands them.

use kelson_model::code::Code;
use kelson_model::source::Fault;
use kelson_model::template_reader::TemplateReader;
use serde_json::Value;

use crate::manifest::loading::commit::{LoadedObject, diagnostic_at};
use crate::manifest::pointer;
use crate::manifest::yaml::tree::truncate;

/// Maximum number of warnings per object.
const MAX_WARNINGS: usize = 20;

/// The warnings about an object.
pub(super) fn unexpanded(object: &LoadedObject, reader: TemplateReader<'_>) -> Vec<Fault> {
    let mut labels = object.desired.labels.values();
    if !object.desired.spec.text().contains('$') && !labels.any(|it| it.contains('$')) {
        return Vec::new();
    }
    let (document, spec) = (object.document(), object.desired.spec.value());
    let templates = reader.programs(&spec);
    let mut strings = Vec::new();
    strings_with_dollar(&document, String::new(), &mut strings);
    let warnings = strings.into_iter().filter_map(|(at, text)| {
        let in_template = |template: &String| {
            let field = at.strip_prefix("/spec")?.strip_prefix(template.as_str())?;
            task_variable(spec.pointer(template)?, field, text)
        };
        let found = overlay_variable(text, object.overlay().is_some());
        let (written, hint) = found.or_else(|| templates.iter().find_map(in_template))?;
        let (field, written) = (pointer::dotted(&at), truncate(written));
        let message = format!("{field} is taken literally: ${written} is not expanded");
        Some(diagnostic_at(
            object,
            &at,
            Code::SuspiciousValue,
            message,
            hint.to_owned(),
        ))
    });
    warnings.take(MAX_WARNINGS).collect()
}

fn strings_with_dollar<'a>(value: &'a Value, at: String, found: &mut Vec<(String, &'a str)>) {
    match value {
        Value::String(text) if text.contains('$') => found.push((at, text)),
        Value::Object(fields) => {
            for (name, value) in fields {
                strings_with_dollar(value, pointer::join(&at, name), found);
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                strings_with_dollar(item, format!("{at}/{index}"), found);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Each `${NAME}`, `$(NAME)` and `$NAME` that is not escaped: what follows the `$`, and the name.
fn references(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let tails = text.split("$$").flat_map(|part| part.split('$').skip(1));
    tails.filter_map(|tail| {
        if tail.starts_with(['{', '(']) {
            let end = tail.find(['}', ')'])?;
            return Some((tail.get(..=end)?, tail.get(1..end)?.trim()));
        }
        let name = tail
            .split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
            .next()?;
        Some((name, name))
    })
}

fn overlay_variable(text: &str, has_overlay: bool) -> Option<(&str, &'static str)> {
    let (written, _) = references(text).find(|(_, name)| {
        let name = name.to_ascii_lowercase();
        name.starts_with("vars.") || has_overlay && name.starts_with("var.")
    })?;
    let hint = match has_overlay {
        true => "an overlay variable is written $(vars.NAME)",
        false => "only overlays substitute $(vars.NAME), and none has this file in its `bases`",
    };
    Some((written, hint))
}

fn task_variable<'a>(
    template: &Value,
    field: &str,
    text: &'a str,
) -> Option<(&'a str, &'static str)> {
    let is_set = |name: &str| {
        matches!(name, "HOST" | "PORT" | "HOME" | "PATH" | "TMPDIR")
            || name.starts_with("PORT_")
            || name.starts_with("KELSON_")
            || template.pointer(&pointer::join("/run/env", name)).is_some()
    };
    let parts: Vec<&str> = field.strip_prefix('/')?.split('/').collect();
    let hint = match parts.as_slice() {
        ["run", "files", index, "content"] => {
            let file = template.pointer(&format!("/run/files/{index}"))?;
            // A shell script expands its own variables.
            let is_script = text.starts_with("#!") || file.get("path")?.as_str()?.ends_with(".sh");
            if is_script || file.get("template") == Some(&Value::Bool(true)) {
                return None;
            }
            let (written, _) =
                references(text).find(|(it, name)| it.starts_with(['{', '(']) && is_set(name))?;
            return Some((written, "add `template: true`, which expands ${NAME}"));
        }
        ["run", "env", _] => "to expand it, write the value as {template: \"${NAME}\"}",
        ["run", "command"] | ["health" | "readiness", "command", "command"] => {
            "arguments are expanded: write `command: env` and `args: [\"NAME=${OTHER}\", PROGRAM]`"
        }
        ["run", "workdir"]
        | [
            "run",
            "files" | "artifacts" | "dependencies" | "mounts",
            _,
            "path" | "url" | "hostPath",
        ]
        | ["volumes", _, "path"]
        | ["health" | "readiness", "http", "path"]
        | ["health" | "readiness", "http", "headers", _]
        | ["health" | "readiness", "grpc", "service"] => {
            "write the value itself; only `args` and templates in `env` and `files` are expanded"
        }
        _ => return None,
    };
    // Upper case distinguishes a Kubernetes reference from a shell's `$(command)`.
    let is_variable = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_uppercase())
            && name
                .chars()
                .all(|c| matches!(c, 'A'..='Z' | '0'..='9' | '_'))
    };
    let (written, _) = references(text).find(|(it, name)| {
        it.starts_with('{') || is_set(name) || it.starts_with('(') && is_variable(name)
    })?;
    Some((written, hint))
}
