//! Warns of manifests that are valid but probably mistaken.

use kelson_model::code::Code;
use kelson_model::declared::{ENVIRONMENT, POLICY};
use kelson_model::object::ObjectKey;
use kelson_model::source::Fault;
use serde_json::Value;

use super::command_lines;
use super::references::misspelt_references;
use super::route_backends::{missing_backends, shadowed_rules};
use super::suggestions::nearest;
use super::unexpanded::unexpanded;
use crate::manifest::builtin::volume::missing_volumes;
use crate::manifest::loading::commit::{LoadedCommit, LoadedObject, diagnostic_at};
use crate::manifest::pointer;
use crate::manifest::policy::policy_warnings;
use crate::manifest::schema::kinds::Kinds;
use crate::manifest::yaml::tree::truncate;

/// Maximum depth to which a specification is searched.
const MAX_DEPTH: usize = 16;
/// Maximum number of warnings per object.
const MAX_WARNINGS: usize = 20;

/// Warns of a `command` that contains a whole command line. Checks every mapping with `command` and
/// `args`, regardless of the kind.
pub fn object_warnings(object: &LoadedObject) -> Vec<Fault> {
    // Fast path: parse the specification only if a command has several words, which is rare.
    let mut commands = object.desired.spec.text().split(r#""command":""#).skip(1);
    let is_word = |rest: &str| {
        let end = rest.find(|c: char| c == '"' || c == '\\' || c.is_whitespace());
        end.is_some_and(|end| rest.as_bytes().get(end) == Some(&b'"'))
    };
    if commands.all(is_word) {
        return Vec::new();
    }
    let mut found = Vec::new();
    let spec = object.desired.spec.value();
    find_unsplit_commands(&spec, "/spec", MAX_DEPTH, &mut found);
    let warnings = found.into_iter().map(|(pointer, line)| {
        let name = pointer::dotted(&pointer);
        let (command, args) = command_lines::parts(line);
        diagnostic_at(
            object,
            &pointer,
            Code::SuspiciousValue,
            format!(
                "{name} is \"{}\", and the whole string is used as the program name",
                truncate(line)
            ),
            // Not truncated, so that it can be copied.
            format!("write `command: {command}` and `args: {args}`"),
        )
    });
    warnings.take(MAX_WARNINGS).collect()
}

/// The warnings about a commit that need its kinds, overlays or other objects.
pub fn commit_warnings(loaded: &LoadedCommit, kinds: &Kinds) -> Vec<Fault> {
    let of_kind = |kind: &'static str| {
        let objects = loaded.objects.iter();
        objects.filter(move |it| it.desired.key.kind == kind)
    };
    let mut found: Vec<Fault> = of_kind(POLICY)
        .flat_map(|it| policy_warnings(it, kinds))
        .collect();
    found.extend(loaded.warnings.iter().cloned());
    found.extend(misspelt_references(loaded, kinds));
    found.extend(missing_backends(
        loaded,
        kinds,
        &Default::default(),
        &Default::default(),
    ));
    found.extend(missing_volumes(
        loaded,
        kinds,
        &Default::default(),
        &Default::default(),
    ));
    found.extend(shadowed_rules(loaded, kinds));
    for object in loaded.objects.iter() {
        if let Some(kind) = kinds.get(&object.desired.key.kind) {
            found.extend(unexpanded(object, kind.reader()));
        }
    }
    for environment in of_kind(ENVIRONMENT) {
        let own = &environment.desired.key;
        let after = environment.desired.spec.pointer("/after");
        let Some(after) = after.as_ref().and_then(Value::as_str) else {
            continue;
        };
        let key = ObjectKey::new(ENVIRONMENT, own.namespace.clone(), after);
        if loaded.wants(&key) || loaded.in_invalid_files.contains_key(&key) {
            continue;
        }
        let others = of_kind(ENVIRONMENT).map(|it| &it.desired.key);
        let others = others.filter(|it| it.namespace == own.namespace && it.name != own.name);
        let hint = match nearest(after, others.map(|it| it.name.as_str())) {
            Some(suggestion) => format!("did you mean {}?", suggestion.word),
            None => {
                "nothing is promoted automatically unless another source declares it".to_owned()
            }
        };
        let (at, message) = ("/spec/after", format!("no manifest here declares {key}"));
        found.push(diagnostic_at(
            environment,
            at,
            Code::SuspiciousValue,
            message,
            hint,
        ));
    }
    found
}

/// Finds commands that contain whitespace and are not files of the same task.
fn find_unsplit_commands<'a>(
    value: &'a Value,
    at: &str,
    depth: usize,
    found: &mut Vec<(String, &'a str)>,
) {
    if depth == 0 {
        return;
    }
    match value {
        Value::Object(fields) => {
            let is_file = |line: &str| {
                let files = fields.get("files").and_then(Value::as_array);
                files.into_iter().flatten().any(|file| {
                    let path = file.get("path").and_then(Value::as_str);
                    path.is_some_and(|path| path == line.trim_start_matches("./"))
                })
            };
            // The commands of a backup have no default for `args`.
            let has_args =
                fields.get("args").is_some_and(Value::is_array) || at.contains("/backup/");
            if let Some(line) = fields.get("command").and_then(Value::as_str)
                && has_args
                && line.contains(char::is_whitespace)
                && !is_file(line)
            {
                found.push((pointer::join(at, "command"), line));
            }
            for (name, value) in fields {
                find_unsplit_commands(value, &pointer::join(at, name), depth - 1, found);
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                find_unsplit_commands(
                    item,
                    &pointer::join(at, &index.to_string()),
                    depth - 1,
                    found,
                );
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
