//! The framework's description, with the JSON Schema of `kind: Service`.
//!
//! Every field has a default and a description for editors, and unknown fields are rejected
//! everywhere. The scheduler API defines the task template's fields.

use kelson_sdk::{Description, Kind};

use crate::manifest::Manifest;

/// The description of the `service` framework.
pub(crate) fn description() -> Description {
    Description {
        name: "service".to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        kinds: vec![kind()],
        config_schema: None,
    }
}

fn kind() -> Kind {
    Kind::of::<Manifest>()
        .listing("sidecars")
        .listing("actions")
        // Volumes belong to the main task, and a sidecar is placed with it.
        .without("sidecars", "placement")
        .without("sidecars", "volumes")
        .without("actions", "volumes")
        .counted_by("instances")
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_sdk::Runner;
    use kelson_sdk::serde_json::{Value, json};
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
    fn its_output_matches_the_scheduler_api_schemas() {
        let (runner, stage) = (Runner::<Service>::default(), Stage::default());
        let mut spec = json!({"run": {"command": "true"}, "update": {"maxSurge": 0}});
        fill(&kind().schema, &mut spec);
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
        fill(&kind().schema, &mut spec);
        let read = Spec::read(&spec).unwrap();
        assert_eq!(read.instances, 1);
        assert_eq!((read.update.leeway.surge, read.update.leeway.away), (1, 0));
        assert_eq!(crate::validate::problems(&spec), []);
    }
}
