//! `kelson set`: changes fields of a live object manually.

use std::str::FromStr;

use anyhow::Result;
use clap::Args;
use kelson_api_client::Client;
use kelson_api_client::object_query;
use kelson_model::framework::Description;
use kelson_model::object::ObjectKey;
use kelson_model::request::{Request, SetField};
use kelson_model::view::{FrameworkView, KindView, List, ObjectView, SetChange, SetResult};
use kelson_reconciler_core::manifest::{Kinds, SpecViolation};
use kelson_reconciler_core::plan::update_effects;
use serde_json::Value;

use super::set_drift;
use super::set_images::Images;
use crate::commands::gitops::drift::{field_path, short_value};
use crate::commands::options::target::Target;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::output::{eprint_line, from_yaml, print, sanitize};

/// The arguments of `set`.
#[derive(Debug, Args)]
pub(crate) struct Set {
    /// The object
    #[arg(value_name = "[KIND/]NAME")]
    object: Target,
    /// Assignments, such as `spec.instances=5`, `spec.run.env["a.b"]=x` or `/spec/instances=5`;
    /// `null` removes a field
    #[arg(required = true, value_name = "PATH=VALUE")]
    changes: Vec<Change>,
    /// Do not wait for the agents to download new images and artifacts first
    #[arg(long)]
    no_pull: bool,
    /// Make a destructive change or, as an administrator, one that a Policy denies
    #[arg(long)]
    anyway: bool,
}

/// One `PATH=VALUE` assignment.
#[derive(Debug, Clone, PartialEq)]
struct Change {
    /// A JSON pointer, `/spec/instances`.
    pointer: String,
    /// The value, unparsed.
    text: String,
}

impl FromStr for Change {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (path, value) = text
            .split_once('=')
            .ok_or_else(|| "write PATH=VALUE, such as spec.instances=5".to_owned())?;
        let pointer = to_pointer(path)?;
        if !pointer.starts_with("/spec/") {
            return Err(format!(
                "'{path}' is not a spec field; the path must begin with spec., such as \
                 spec.instances=5"
            ));
        }
        Ok(Self {
            pointer,
            text: value.to_owned(),
        })
    }
}

/// `spec.ports.0.port`, `spec.run.env["a.b"]` or `/spec/instances` as a JSON pointer.
fn to_pointer(path: &str) -> Result<String, String> {
    if path.starts_with('/') {
        return Ok(path.to_owned());
    }
    let mut pointer = String::new();
    let mut rest = path;
    while !rest.is_empty() {
        let part;
        if let Some(quoted) = rest.strip_prefix("[\"") {
            let (name, after) = quoted
                .split_once("\"]")
                .ok_or_else(|| format!("'{path}' has a [\" without a closing \"]"))?;
            (part, rest) = (name, after.strip_prefix('.').unwrap_or(after));
        } else {
            let end = rest.find(['.', '[']).unwrap_or(rest.len());
            let (name, after) = rest.split_at(end);
            if name.is_empty() {
                return Err(format!("'{path}' has an empty segment"));
            }
            (part, rest) = (name, after.strip_prefix('.').unwrap_or(after));
        }
        pointer.push('/');
        pointer.push_str(&part.replace('~', "~0").replace('/', "~1"));
    }
    Ok(pointer)
}

pub(crate) async fn run(arguments: &Set, context: &Context) -> Result<Exit> {
    let client = context.client().await?;
    let key = arguments.object.find(&client, context).await?;
    let kinds = kinds(&client).await?;
    let view: ObjectView = client.get_as("/v1/object", &object_query(&key)).await?;
    let mut spec = view.spec.value();
    let original = spec.clone();
    let images = Images {
        client: &client,
        key: &key,
        kinds: &kinds,
    };
    let mut summary = Vec::new();
    let mut generation = None;
    // Validate all changes before sending any, so that an invalid one prevents them all.
    let mut requests = Vec::new();
    let mut has_warned = false;
    for change in &arguments.changes {
        let ValidatedChange {
            existing_error,
            outcome,
        } = validate_change(&kinds, &key, &spec, change)?;
        if let Some(violation) = existing_error.filter(|_| !has_warned) {
            has_warned = true;
            eprint_line(&sanitize(
                &invalid_spec_warning(&client, &key, &violation).await?,
            ));
        }
        let (mut value, mut after) = outcome?;
        let own = change.pointer.strip_prefix("/spec").unwrap_or_default();
        if !value.is_null() {
            images.pin(&spec, &mut after, own).await?;
            value = after.pointer(own).cloned().unwrap_or(value);
        }
        let before = spec.pointer(own).cloned().unwrap_or_default();
        summary.push(SetChange {
            path: change.pointer.clone(),
            before,
            after: value.clone(),
        });
        requests.push(SetField {
            object: key.clone(),
            path: change.pointer.clone(),
            value,
        });
        spec = after;
    }
    let is_set = |at: &str| {
        summary
            .iter()
            .any(|it| it.path.strip_prefix("/spec") == Some(at))
    };
    let effects = update_effects(
        [&key; 2],
        [&view.spec, &spec.clone().into()],
        is_set,
        &kinds,
    );
    if !effects.is_empty() && !arguments.anyway {
        let message = Vec::from_iter(effects.into_iter().map(|it| it.message)).join("; ");
        let hint = "nothing was changed; add --anyway if you mean it";
        return Err(Failure::new(Exit::Refused, message).with_hint(hint).into());
    }
    if !arguments.no_pull {
        images.pull(original, spec).await?;
    }
    let notes = set_drift::notes(&client, &view.metadata.lifecycle, &summary).await?;
    for request in requests {
        let done = client
            .submit_edit(Request::SetField(request), arguments.anyway)
            .await?;
        generation = done.generation.or(generation);
    }
    let answer = SetResult {
        object: key,
        generation,
        changes: summary,
    };
    print(context.format(), &answer, |_| render(&answer))?;
    notes.iter().for_each(|it| eprint_line(&sanitize(it)));
    Ok(Exit::Success)
}

fn is_same(change: &SetChange) -> bool {
    change.before == change.after
}

fn render(answer: &SetResult) -> String {
    let mut text = String::new();
    for change in &answer.changes {
        let place = field_path(&change.path);
        if is_same(change) {
            let value = short_value(&change.after);
            text.push_str(&format!("{}: {place} is {value} already\n", answer.object));
            continue;
        }
        text.push_str(&format!(
            "{}: {place} {} → {}\n",
            answer.object,
            short_value(&change.before),
            short_value(&change.after)
        ));
    }
    text
}

async fn kinds(client: &Client) -> Result<Kinds> {
    let list: List<KindView> = client.get_as("/v1/kinds", &[]).await?;
    let described: Vec<(String, Description)> = list
        .items
        .into_iter()
        .map(|item| {
            let description = Description {
                name: item.framework.clone(),
                version: String::new(),
                kinds: vec![item.kind],
                config_schema: None,
            };
            (item.framework, description)
        })
        .collect();
    let by_name = described
        .iter()
        .map(|(name, description)| (name.as_str(), description));
    Ok(Kinds::new(by_name).0)
}

/// A warning that the active specification is invalid for its kind, regardless of the change.
async fn invalid_spec_warning(
    client: &Client,
    key: &ObjectKey,
    violation: &SpecViolation,
) -> Result<String> {
    let list: List<FrameworkView> = client.get_as("/v1/frameworks", &[]).await?;
    let owner = list.items.iter().find(|it| it.kinds.contains(&key.kind));
    let place = match owner {
        Some(FrameworkView {
            name,
            version: Some(version),
            ..
        }) => format!("framework {name}'s version {version}"),
        Some(FrameworkView { name, .. }) => format!("framework {name}"),
        None => format!("kind {}", key.kind),
    };
    Ok(format!(
        "the current spec of {key} is not valid for {place}: {violation}"
    ))
}

/// The result of validating a change.
#[derive(Debug)]
struct ValidatedChange {
    /// What is wrong with the specification without the change.
    existing_error: Option<SpecViolation>,
    /// The normalized value and the resulting specification, or the validation error.
    outcome: Result<(Value, Value)>,
}

/// Validates a change against the kind's schema.
fn validate_change(
    kinds: &Kinds,
    key: &ObjectKey,
    spec: &Value,
    change: &Change,
) -> Result<ValidatedChange> {
    let own = change.pointer.strip_prefix("/spec").unwrap_or_default();
    let written = from_yaml(&change.text).unwrap_or_else(|| Value::String(change.text.clone()));
    // A value that looks like a number is a string if the schema requires one.
    let candidates = match &written {
        Value::Null => vec![Value::Null],
        Value::String(_) => vec![written.clone()],
        _ => vec![written.clone(), Value::String(change.text.clone())],
    };
    let mut first_error = None;
    let mut existing_error = None;
    for candidate in candidates {
        let mut desired = spec.clone();
        if !put(&mut desired, own, candidate.clone()) {
            return Err(Failure::usage(format!(
                "{key} has no field {}",
                field_path(&change.pointer)
            ))
            .with_hint(format!(
                "`kelson get {} -n {} -o yaml` shows its fields",
                key.name, key.namespace
            ))
            .into());
        }
        let changed = kinds.validate_change(&key.kind, spec, &desired);
        existing_error = changed.preexisting;
        match changed.outcome {
            Ok(normal) if loses_a_constraint(own, &desired, &normal) => {
                first_error = Some(SpecViolation {
                    message: format!("that constraint applies to every {}", key.kind),
                    hint: "only another version of its framework can change it".to_owned(),
                });
            }
            Ok(normal) => {
                // A removed field may revert to a default, but a removed item's index now refers to
                // its successor.
                let parent = own.rsplit_once('/').and_then(|(it, _)| spec.pointer(it));
                let is_gone = candidate.is_null() && parent.is_some_and(Value::is_array);
                let value = normal.pointer(own).filter(|_| !is_gone);
                let value = value.cloned().unwrap_or_default();
                return Ok(ValidatedChange {
                    existing_error,
                    outcome: Ok((value, normal)),
                });
            }
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    let SpecViolation { message, hint } = first_error.unwrap_or_else(|| SpecViolation {
        message: format!("{} cannot be {}", field_path(&change.pointer), change.text),
        hint: String::new(),
    });
    let failure = Failure::usage(message);
    let failure = if hint.is_empty() {
        failure
    } else {
        failure.with_hint(hint)
    };
    Ok(ValidatedChange {
        existing_error,
        outcome: Err(failure.into()),
    })
}

/// Whether a change within a list of constraints removes one that the kind requires. Only the field
/// is sent, so the constraint that normalization appends again would not reach the kernel.
fn loses_a_constraint(pointer: &str, desired: &Value, normal: &Value) -> bool {
    let Some((template, _)) = pointer.split_once("/placement/constraints/") else {
        return false;
    };
    let list = format!("{template}/placement/constraints");
    let count = |spec: &Value| spec.pointer(&list).and_then(Value::as_array).map(Vec::len);
    count(desired) < count(normal)
}

/// Sets a value in a specification, or removes it if null. Returns `false` if the path does not
/// exist.
fn put(spec: &mut Value, pointer: &str, value: Value) -> bool {
    let Some((parent, field)) = pointer.rsplit_once('/') else {
        return false;
    };
    let field = field.replace("~1", "/").replace("~0", "~");
    match spec.pointer_mut(parent) {
        Some(Value::Object(map)) => {
            if value.is_null() {
                map.remove(&field);
            } else {
                map.insert(field, value);
            }
            true
        }
        Some(Value::Array(items)) => match field.parse::<usize>() {
            Ok(at) if value.is_null() && at < items.len() => {
                items.remove(at);
                true
            }
            Ok(at) => items.get_mut(at).map(|slot| *slot = value).is_some(),
            Err(_) => false,
        },
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use kelson_model::framework::KindDescription;
    use serde_json::json;

    fn kinds() -> Kinds {
        let description = Description {
            name: "test".into(),
            version: "1".into(),
            kinds: vec![KindDescription {
                kind: "Thing".into(),
                schema: json!({"type": "object", "additionalProperties": false, "properties": {
                    "task": {"$ref": "urn:kelson:template",
                        "x-kelson-constraints": [{"attribute": "gpu", "is": "a100"}]},
                    "instances": {"type": "integer", "minimum": 0, "default": 1},
                    "memory": {"type": "string", "format": "bytes", "default": "128Mi"},
                    "env": {"type": "object", "additionalProperties": {"type": "string"}, "default": {}}
                }}),
                templates: Vec::new(),
                count: None,
            }],
            config_schema: None,
        };
        let (kinds, errors) = Kinds::new([("test", &description)]);
        assert!(errors.is_empty(), "{errors:?}");
        kinds
    }

    fn validated(change: &str) -> Result<Value> {
        let key = ObjectKey::new("Thing", "shop".parse().unwrap(), "x");
        let spec = json!({"instances": 2, "memory": "128Mi", "env": {}});
        let validated = validate_change(&kinds(), &key, &spec, &change.parse().unwrap())?;
        assert_eq!(validated.existing_error, None);
        validated.outcome.map(|(value, _)| value)
    }

    #[test]
    fn only_the_change_is_validated_if_the_spec_is_already_invalid() {
        let key = ObjectKey::new("Thing", "shop".parse().unwrap(), "x");
        let spec = json!({"instances": 2, "newer": true});
        let of = |change: &str| {
            validate_change(&kinds(), &key, &spec, &change.parse().unwrap()).unwrap()
        };
        let fine = of("spec.instances=5");
        assert_eq!(
            fine.existing_error.unwrap().message,
            "spec has no field `newer`"
        );
        assert_eq!(fine.outcome.unwrap().0, json!(5));
        let wrong = of("spec.instances=-1");
        assert!(wrong.existing_error.is_some());
        let wrong = wrong.outcome.unwrap_err().to_string();
        assert!(wrong.starts_with("spec.instances is"), "{wrong}");
    }

    #[test]
    fn a_path_is_written_with_dots_brackets_or_as_a_pointer() {
        for (path, pointer) in [
            ("spec.instances", "/spec/instances"),
            ("/spec/instances", "/spec/instances"),
            ("spec.ports.0.port", "/spec/ports/0/port"),
            ("spec.run.env[\"a.b/c\"].d", "/spec/run/env/a.b~1c/d"),
        ] {
            assert_eq!(to_pointer(path).unwrap(), pointer);
        }
        for bad in [
            "spec..x=1",
            "spec.instances",
            "metadata.name=x",
            "spec.env[\"x=1",
        ] {
            assert!(bad.parse::<Change>().is_err(), "{bad}");
        }
    }

    #[test]
    fn a_constraint_of_the_kind_cannot_be_changed() {
        let key = ObjectKey::new("Thing", "shop".parse().unwrap(), "x");
        let gpu = json!({"attribute": "gpu", "is": "a100"});
        let placement = json!({"constraints": [{"attribute": "disk", "is": "ssd"}, gpu]});
        let spec = json!({"task": {"run": {"command": "train"}, "placement": placement}});
        let of = |rest: &str| {
            let change = format!("spec.task.placement.constraints{rest}");
            let validated = validate_change(&kinds(), &key, &spec, &change.parse().unwrap());
            validated.unwrap().outcome.map(|(value, _)| value)
        };
        assert_eq!(of(".0.is=hdd").unwrap(), json!("hdd"));
        assert_eq!(of(".0=null").unwrap(), Value::Null);
        assert_eq!(of("=null").unwrap(), json!([gpu]));
        for rest in [".1.is=t4", ".1=null"] {
            let summary = of(rest).unwrap_err().to_string();
            assert_eq!(summary, "that constraint applies to every Thing");
        }
    }

    #[test]
    fn a_value_takes_the_type_of_its_schema() {
        assert_eq!(validated("spec.instances=5").unwrap(), json!(5));
        assert_eq!(validated("spec.instances=2.0").unwrap(), json!(2));
        assert_eq!(validated("spec.env.PORT=8080").unwrap(), json!("8080"));
        assert_eq!(validated("spec.memory=1024Mi").unwrap(), json!("1Gi"));
        assert_eq!(validated("spec.instances=null").unwrap(), json!(1));
    }

    #[test]
    fn an_invalid_value_is_a_usage_error() {
        for change in [
            "spec.instances=many",
            "spec.nonsense=1",
            "spec.instances.deep=1",
        ] {
            let error = validated(change).unwrap_err();
            assert_eq!(crate::exit::exit_for_error(&error), Exit::Usage, "{change}");
        }
    }

    #[test]
    fn errors_use_the_terms_of_manifests() {
        for (change, message, hint) in [
            (
                "spec.instances=many",
                "spec.instances is the string \"many\", and must be a whole number",
                "write a whole number of at least 0",
            ),
            (
                "spec.nonsense=1",
                "spec has no field `nonsense`",
                "known here: env, instances, memory, task",
            ),
            (
                "spec.memory=1g",
                "spec.memory is the string \"1g\", and must be an amount of bytes with its unit",
                "write 1Gi (binary) or 1G (decimal); this unit is ambiguous",
            ),
        ] {
            let error = validated(change).unwrap_err();
            let failure = crate::exit::find_failure(&error).unwrap();
            assert_eq!(failure.to_string(), message);
            assert_eq!(failure.hint.as_deref(), Some(hint));
        }
    }
}
