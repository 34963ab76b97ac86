//! What the framework says about itself: the manifest of `kind: Service` as a JSON Schema.
//!
//! It is the contract with people: every field has its default and a sentence for editors, and
//! unknown fields are refused everywhere. What a task template may say is the treaty's.

use kelson_sdk::schema::template;
use kelson_sdk::serde_json::{Value, json};
use kelson_sdk::{Description, Kind};

use crate::lanes::SIDECARS;

/// The description of the `service` framework.
pub(crate) fn description() -> Description {
    Description {
        name: "service".to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        kinds: vec![Kind {
            kind: "Service".to_owned(),
            schema: service(),
            templates: ["", "/sidecars/*", "/actions/*"].map(str::to_owned).into(),
            count: Some("/instances".to_owned()),
        }],
        config_schema: None,
    }
}

fn service() -> Value {
    let mut schema = template(json!({
        "instances": {
            "description": "How many tasks run.",
            "type": "integer", "minimum": 0, "maximum": 20_000, "default": 1
        },
        "restart": restart(),
        "update": update(),
        "killSelection": {
            "description": "Which instances go first when fewer are wanted, after those that do not work: the youngest or the oldest. Without it, those with the highest slots.",
            "type": "string", "enum": ["youngest", "oldest"]
        },
        "sidecars": sidecars(),
        "actions": actions()
    }));
    if let Some(schema) = schema.as_object_mut() {
        let about = "Keeps a number of tasks running, and rolls new versions out with their health in view.";
        schema.insert("title".to_owned(), "Service".into());
        schema.insert("description".to_owned(), about.into());
    }
    schema
}

/// The schema of a list of templates with names, which have these `properties` too.
fn named(about: &str, most: u32, mut properties: Value) -> Value {
    if let Some(properties) = properties.as_object_mut() {
        let about = "Tells it from the others.";
        let name = json!({"description": about, "type": "string", "format": "name"});
        properties.insert("name".to_owned(), name);
    }
    let mut item = template(properties);
    if let Some(item) = item.as_object_mut() {
        item.remove("$schema");
        item.insert("required".to_owned(), json!(["name"]));
    }
    json!({"description": about, "type": "array", "maxItems": most, "items": item})
}

fn sidecars() -> Value {
    let about = "Tasks that run beside each instance, on its agent: they start together or not at all, and where one ends, all do. A change is rolled out like a new version.";
    named(about, SIDECARS, json!({}))
}

fn actions() -> Value {
    let about = "Tasks that end: run as the gates of a step, or by `kelson run`. They find working instances in TARGET_<PORT> and TARGETS_<PORT>. A change replaces no instance.";
    let timeout = json!({
        "description": "After which it is ended, and has failed.",
        "type": "string", "format": "duration", "default": "10m"
    });
    named(about, 16, json!({"timeout": timeout}))
}

fn restart() -> Value {
    json!({
        "description": "How a task that ended is replaced.",
        "type": "object",
        "additionalProperties": false,
        "default": {},
        "properties": {
            "backoff": {
                "description": "The pauses before a slot is tried again after failures in a row.",
                "type": "object",
                "additionalProperties": false,
                "default": {},
                "properties": {
                    "initial": {"description": "The first pause.", "type": "string", "format": "duration", "default": "1s"},
                    "factor": {"description": "By what each further pause is longer.", "type": "number", "minimum": 1, "maximum": 100, "default": 1.15},
                    "max": {"description": "The longest pause.", "type": "string", "format": "duration", "default": "300s"}
                }
            }
        }
    })
}

fn update() -> Value {
    json!({
        "description": "How a new version is rolled out.",
        "type": "object",
        "additionalProperties": false,
        "default": {},
        "properties": {
            "maxUnavailable": {
                "description": "How many instances may be away for rollouts, drains and higher priorities together: a number, or a percentage such as \"25%\". 1 where the old version may hold a port that the new one asks for by its number.",
                "type": ["integer", "string"], "minimum": 0, "maximum": 100_000,
                "pattern": "^(100|[1-9]?[0-9])%$", "default": 0
            },
            "maxSurge": {
                "description": "How many tasks there may be beyond instances meanwhile: a number, or a percentage such as \"25%\".",
                "type": ["integer", "string"], "minimum": 0, "maximum": 100_000,
                "pattern": "^(100|[1-9]?[0-9])%$", "default": 1
            },
            "minHealthyTime": {
                "description": "How long a new task must be healthy to count.",
                "type": "string", "format": "duration", "default": "5s"
            },
            "progressDeadline": {
                "description": "How long the rollout may go on without a task that becomes healthy.",
                "type": "string", "format": "duration", "default": "10m"
            },
            "steps": {
                "description": "Where a new version waits on its way: canaries, or blue and green. Behind the last it goes to all instances.",
                "type": "array", "maxItems": 16,
                "items": {
                    "type": "object",
                    "additionalProperties": false,
                    "required": ["share"],
                    "properties": {
                        "share": {
                            "description": "How many instances get it: a number, or a percentage such as \"25%\".",
                            "type": ["integer", "string"], "minimum": 0, "maximum": 100_000,
                            "pattern": "^(100|[1-9]?[0-9])%$"
                        },
                        "soak": {
                            "description": "For how long they must then be healthy before it goes on. With neither this nor gates, it waits for `kelson rollout promote`.",
                            "type": "string", "format": "duration"
                        },
                        "gates": {
                            "description": "Names of actions that are run once they are healthy. It goes on when all have succeeded; where one fails, onFailure says what happens.",
                            "type": "array", "maxItems": 4,
                            "items": {"type": "string", "format": "name"}
                        },
                        "keepOld": {
                            "description": "Whether the tasks that it replaces run on beside it until then.",
                            "type": "boolean", "default": false
                        }
                    }
                }
            },
            "onFailure": {
                "description": "What happens then, or where a gate fails: back to the version before, or stop and wait for a person.",
                "type": "string", "enum": ["rollback", "pause"], "default": "rollback"
            }
        }
    })
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_sdk::Runner;
    use kelson_sdk::testing::Stage;

    use super::*;
    use crate::Service;
    use crate::spec::Spec;

    /// Fills defaults in as the reconciler does.
    pub(crate) fn fill(schema: &Value, value: &mut Value) {
        let Some(properties) = schema.get("properties").and_then(Value::as_object) else {
            return;
        };
        for (name, part) in properties {
            let Some(object) = value.as_object_mut() else {
                return;
            };
            if let Some(default) = part.get("default") {
                object
                    .entry(name.clone())
                    .or_insert_with(|| default.clone());
            }
            if let Some(inner) = object.get_mut(name) {
                fill(part, inner);
            }
        }
    }

    #[test]
    fn the_description_is_the_golden_one() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/description.json");
        let text = format!(
            "{}\n",
            kelson_sdk::serde_json::to_string_pretty(&description()).unwrap()
        );
        if std::env::var_os("KELSON_BLESS").is_some() {
            std::fs::write(path, &text).unwrap();
        }
        let golden = std::fs::read_to_string(path).unwrap();
        assert!(
            text == golden,
            "the manifest of Service has changed; if that is meant, run this test with KELSON_BLESS=1"
        );
    }

    #[test]
    fn what_it_answers_is_what_the_schemas_beside_the_treaty_say() {
        let (runner, stage) = (Runner::<Service>::default(), Stage::default());
        let mut spec = json!({"run": {"command": "true"}, "update": {"maxSurge": 0}});
        fill(&service(), &mut spec);
        for (question, arguments, part) in [
            ("describe", json!({}), "/kinds/0"),
            (
                "validate",
                json!({"kind": "Service", "spec": spec}),
                "/problems/0",
            ),
            (
                "variables",
                json!({"kind": "Service", "spec": spec, "template": "/sidecars/0"}),
                "/variables/0",
            ),
        ] {
            let answer = runner.ask(&stage, question, &arguments.to_string());
            let answer: Value = kelson_sdk::serde_json::from_str(&answer.unwrap()).unwrap();
            assert!(answer.pointer(part).is_some(), "{answer}");
            let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../wit/schemas");
            let schema = std::fs::read_to_string(format!("{folder}/{question}.json")).unwrap();
            let schema: Value = kelson_sdk::serde_json::from_str(&schema).unwrap();
            let exchange = json!({"arguments": arguments, "answer": answer});
            let wrong = jsonschema::validate(&schema, &exchange).map_err(|it| it.to_string());
            assert_eq!(wrong, Ok(()), "{question}");
        }
    }

    #[test]
    fn the_defaults_make_a_specification_that_the_scheduler_reads() {
        let mut spec = json!({"run": {"command": "true"}});
        fill(&service(), &mut spec);
        let read = Spec::read(&spec).unwrap();
        assert_eq!(read.instances, 1);
        assert_eq!((read.update.max_surge, read.update.max_unavailable), (1, 0));
        assert_eq!(crate::validate::problems(&spec), []);
    }
}
