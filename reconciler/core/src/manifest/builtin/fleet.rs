//! The schema and validation of an Environment's `each`, `steps`, `namespace` and `vars`.

use kelson_model::declared::{EACH_COMMIT, EACH_NAME, Each, SourceSpec};
use kelson_model::object::Namespace;
use kelson_model::policy::Policy;
use serde_json::{Value, json};

use crate::fleet::Pattern;
use crate::manifest::overlay::{labels_schema, vars_schema};
use crate::manifest::schema::template::policy_lists;

/// The JSON Schemas of the fields, by name.
pub(super) fn fleet_fields() -> Value {
    let text = |about: &str| json!({"description": about, "type": "string", "minLength": 1, "maxLength": 1024});
    let duration =
        |about: &str| json!({"description": about, "type": "string", "format": "duration"});
    let lists = policy_lists();
    let allow_to = lists
        .pointer("/properties/allowTo")
        .and_then(Value::as_object);
    let mut allow_to = allow_to.cloned().unwrap_or_default();
    let about = "For previews: the destinations that they may connect to, besides their own \
        namespace and addresses outside the cluster.";
    allow_to.insert("description".to_owned(), json!(about));
    json!({
        "each": {
            "description": "Makes it a fleet, with one instance of the overlay per file, branch or pull request.",
            "type": "object", "additionalProperties": false,
            "oneOf": [{"required": ["files"]}, {"required": ["branches"]}, {"required": ["pullRequests"]}],
            "properties": {
                "files": text("A path from the repository root with one *, such as customers/*.yaml. A file has `vars` and `labels`, and its stem is $(each.name)."),
                "branches": text("A branch name with one *, such as preview/*. What * matches is $(each.name)."),
                "pullRequests": {
                    "description": "The open pull requests on GitHub, GitLab or Gitea. The number is $(each.name).",
                    "type": "object", "additionalProperties": false,
                    "properties": {
                        "label": text("Selects only those with this label. Default: all, except those from forks."),
                        "forge": text("The name of a forge receiver. Default: the one for the Source's repository."),
                    },
                },
                "max": {
                    "description": "For previews: maximum number of instances. Default: 20.",
                    "type": "integer", "minimum": 1, "maximum": 1000,
                },
                "expireAfter": duration("For previews: deletes an instance this long after its last commit. Default: never."),
                "idleAfter": duration("For previews: scales a Service behind a Route to zero after this long without a request. Default: 15m."),
                "allowTo": allow_to,
                "restoreFrom": {
                    "description": "For previews: fills new volumes from the newest backups of other objects. A preview's code can read all of that data.",
                    "type": "object", "additionalProperties": false, "required": ["namespace", "objects"],
                    "properties": {
                        "namespace": {
                            "description": "The namespace of those objects, which the Environment must be permitted to manage.",
                            "type": "string", "format": "namespace",
                        },
                        "objects": {
                            "description": "The objects, each as KIND/NAME. Each fills the preview's object of the same kind and name.",
                            "type": "array", "minItems": 1, "maxItems": 64,
                            "items": {"type": "string", "pattern": "^[A-Z][A-Za-z0-9]{0,62}/[a-z0-9-]{1,63}$"},
                        },
                    },
                },
            },
        },
        "namespace": text("Overrides the namespace of all objects. With `each`, it contains $(each.name), and defaults to NAME/$(each.name)."),
        "vars": vars_schema("Overrides variables of the overlay. With `each`, they can contain $(each.name) and $(each.commit)."),
        "steps": {
            "description": "With `each.files`: the order in which instances get a release. Default: all at once.",
            "type": "array", "minItems": 1, "maxItems": 16,
            "items": {
                "type": "object", "additionalProperties": false,
                "properties": {
                    "labels": labels_schema("Selects the remaining instances with all of these labels. Default: all remaining."),
                    "soak": duration("How long they must stay healthy before the next step begins."),
                    "atOnce": {
                        "description": "How many are updated concurrently. Default: all.",
                        "type": "integer", "minimum": 1, "maximum": 10_000,
                    },
                    "maxFailed": {
                        "description": "How many may fail without stopping the release. Default: 0.",
                        "type": "integer", "minimum": 0, "maximum": 10_000,
                    },
                },
            },
        },
    })
}

/// An error: a pointer into the specification, a message and a hint.
type Violation = (String, String, String);

fn violation(at: &str, message: &str, hint: &str) -> Violation {
    (at.to_owned(), message.to_owned(), hint.to_owned())
}

/// Validates the fields beyond their schema.
pub(super) fn fleet_errors(spec: &SourceSpec) -> Vec<Violation> {
    let mut errors = Vec::from_iter(namespace_error(spec));
    for (name, value) in &spec.vars {
        let text = value.as_str().unwrap_or_default().replace("$$", "");
        let (text, hint) = match spec.each {
            Some(_) => (
                text.replace(EACH_NAME, "").replace(EACH_COMMIT, ""),
                "only $(each.name) and $(each.commit) can be used here",
            ),
            None => (text, "use a literal value, or add `each`"),
        };
        if text.contains("$(each.") || text.contains("$(vars.") {
            let message = format!("vars.{name} has a reference that cannot be resolved");
            errors.push(violation(&format!("/vars/{name}"), &message, hint));
        }
    }
    let each = spec.each.as_ref();
    errors.extend(each.into_iter().flat_map(|it| each_errors(it, spec)));
    if !spec.steps.is_empty() && each.is_none_or(|it| it.files.is_none()) {
        let hint = "add `each: {files: …}`, or remove it";
        errors.push(violation("/steps", "`steps` needs `each.files`", hint));
    }
    let all = spec.steps.iter().position(|it| it.labels.is_empty());
    if let Some(next) = all.map(|it| it + 1).filter(|it| *it < spec.steps.len()) {
        let message = "no instance is left for this step";
        let hint = "a step without `labels` takes all remaining instances, so put it last";
        errors.push(violation(&format!("/steps/{next}"), message, hint));
    }
    errors
}

fn each_errors(each: &Each, spec: &SourceSpec) -> Vec<Violation> {
    let mut errors = Vec::new();
    for (field, pattern, example) in [
        ("files", &each.files, "customers/*.yaml"),
        ("branches", &each.branches, "preview/*"),
    ] {
        if let Some(Err(why)) = pattern.as_deref().map(Pattern::parse) {
            let (at, hint) = (format!("/each/{field}"), format!("write it like {example}"));
            errors.push((at, format!("each.{field} {why}"), hint));
        }
    }
    let branch_fields = [
        ("max", each.max.is_some()),
        ("expireAfter", each.expire_after.is_some()),
        ("idleAfter", each.idle_after.is_some()),
        ("restoreFrom", each.restore_from.is_some()),
        ("allowTo", !each.allow_to.is_empty()),
    ];
    for (at, message) in Policy::problems(&json!({"network": {"allowTo": each.allow_to}})) {
        let at = at.replacen("/network", "/each", 1);
        errors.push(violation(&at, &message, "see docs/networking/policy.md"));
    }
    for (field, is_set) in branch_fields {
        if is_set && each.files.is_some() {
            let message = format!("each.{field} applies only to branches and pull requests");
            errors.push(violation(&format!("/each/{field}"), &message, "remove it"));
        }
    }
    if each.files.is_none() && spec.after.is_some() {
        let message = "a branch is not promoted from another environment";
        errors.push(violation("/after", message, "remove `after`"));
    }
    errors
}

fn namespace_error(spec: &SourceSpec) -> Option<Violation> {
    let written = spec.namespace.as_ref()?;
    let (message, hint) = match &spec.each {
        None if written.parse::<Namespace>().is_ok() => return None,
        None => (
            "this is not a valid namespace",
            "write names of a-z, 0-9 and - with / between them; $(each.name) needs `each`",
        ),
        Some(_) if !written.contains(EACH_NAME) => (
            "all instances would share this namespace",
            "include $(each.name), as in customers/$(each.name)",
        ),
        Some(_)
            if written
                .replace(EACH_NAME, "a")
                .parse::<Namespace>()
                .is_err() =>
        {
            (
                "this is not a valid namespace",
                "write names of a-z, 0-9 and - with / between them, and no reference but $(each.name)",
            )
        }
        Some(each) if each.files.is_none() && written.starts_with(EACH_NAME) => (
            "the name of a branch could select any top-level namespace",
            "begin with a fixed part, as in previews/$(each.name)",
        ),
        Some(_) => return None,
    };
    Some(violation("/namespace", message, hint))
}
