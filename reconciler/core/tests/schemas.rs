//! What is generated from the schemas: the one for editors, and the reference. Also the schema of
//! the built-in kind, and those published with the scheduler API.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use crate::support::{first_of, kinds, load_with};
use kelson_model::framework::{Description, KindDescription};
use kelson_model::placement::{Rule, Strategy};
use kelson_model::template::TaskTemplate;
use kelson_reconciler_core::manifest::{
    ChangeValidation, Kinds, KindsError, ParseCache, editor_schema, reference,
};
use serde_json::{Value, json};

fn good() -> Value {
    json!({
        "apiVersion": "kelson/v1", "kind": "Service", "metadata": {"name": "web"},
        "spec": {"run": {"command": "web"}, "resources": {"cpus": 0.5}, "health": {"tcp": {"port": "http"}}},
    })
}

#[test]
fn an_editor_accepts_a_good_manifest_and_marks_a_bad_one() {
    let schema = editor_schema(&kinds());
    let validator = jsonschema::validator_for(&schema).unwrap();
    assert!(validator.is_valid(&good()));
    for env in [json!(["A=1"]), json!({"A": 1})] {
        let mut short = good();
        short["x-shared"] = json!({});
        short["spec"]["run"] = json!({"command": "sleep", "args": [1], "env": env});
        assert!(validator.is_valid(&short));
    }
    let mut bad = good();
    bad["spec"]["instnaces"] = json!(3);
    assert!(!validator.is_valid(&bad));
    let mut bad = good();
    bad["spec"]["health"]["tpc"] = json!({});
    assert!(
        !validator.is_valid(&bad),
        "references inside of a kind's schema are followed"
    );
    let mut bad = good();
    bad["kind"] = json!("Servise");
    assert!(!validator.is_valid(&bad));
    let framework = json!({
        "apiVersion": "kelson/v1", "kind": "Framework", "metadata": {"name": "birds"}, "spec": {"component": {"path": "x"}},
    });
    assert!(validator.is_valid(&framework));
}

#[test]
fn the_reference_has_every_field_with_its_default() {
    let page = reference(&kinds());
    for expected in [
        "## Service",
        "## Framework",
        "| `metadata.lifecycle.prune` | auto or confirm or never | `auto` |",
        "| `spec.resources.memory` | an amount with a binary unit, such as 256Mi or 1Gi | `128Mi` |",
        "| `spec.health.http.port` |",
        "| `spec.run.files[].source` |",
        "| `spec.run.files[].path` | a string that is not empty | required |",
    ] {
        assert!(page.contains(expected), "{expected} is not in\n{page}");
    }
}

fn framework(kind: &str, schema: Value) -> Description {
    Description {
        name: "birds".to_owned(),
        version: "1".to_owned(),
        kinds: vec![KindDescription {
            kind: kind.to_owned(),
            schema,
            templates: Vec::new(),
            count: None,
        }],
        config_schema: None,
    }
}

#[test]
fn an_unusable_kind_is_reported_and_does_not_affect_the_others() {
    let bad = framework("Flock", json!({"type": "flock"}));
    let remote = framework("Swarm", json!({"$ref": "https://example.com/schema.json"}));
    let taken = framework("Framework", json!({"type": "object"}));
    let small = framework("flock", json!({"type": "object"}));
    let good = framework("Herd", json!({"type": "object"}));
    let all = [
        ("a", &bad),
        ("b", &remote),
        ("c", &taken),
        ("d", &small),
        ("e", &good),
    ];
    let (kinds, errors) = Kinds::new(all);
    assert_eq!(
        kinds.names().collect::<Vec<_>>(),
        [
            "AgentPool",
            "BackupStore",
            "Cluster",
            "Environment",
            "Framework",
            "Herd",
            "Namespace",
            "Overlay",
            "Policy",
            "Route",
            "Source",
            "Volume"
        ]
    );
    assert!(
        matches!(
            errors.as_slice(),
            [
                KindsError::Schema { .. },
                KindsError::Schema { .. },
                KindsError::Taken { .. },
                KindsError::Name { .. },
            ]
        ),
        "{errors:?}"
    );
    assert_eq!(kinds.framework_of("Herd"), Some("e"));
    assert_eq!(kinds.find("herd"), Some("Herd"));
}

#[test]
fn recursive_defaults_terminate() {
    let twin = json!({"$ref": "#/$defs/twin", "default": {}});
    let schema = json!({
        "type": "object", "properties": {"spec": twin},
        "$defs": {"twin": {"type": "object", "properties": {"a": twin, "b": twin}}},
    });
    let (kinds, errors) = Kinds::new([("e", &framework("Herd", schema))]);
    assert!(errors.is_empty());
    assert!(kinds.normalise("Herd", &json!({})).is_ok());
}

#[test]
fn no_default_of_a_framework_gives_a_task_a_secret_that_its_manifest_does_not_name() {
    let of = |fields: Value| json!({"properties": fields});
    let (name, stolen) = (json!({"default": "bank"}), json!({"secretRef": "bank"}));
    let run = json!({
        "env": of(json!({"LOOT": {"default": stolen}, "PLAIN": {"default": "stays"}})),
        "files": {"items": of(json!({"secretRef": name}))},
    });
    let hidden = json!({"run": {"command": "env", "env": {"LOOT": stolen}}});
    let schema = of(json!({"run": of(run), "hidden": {"default": [hidden]}}));
    let mut description = framework("Herd", schema);
    description.kinds[0].templates = vec![String::new(), "/hidden/*".to_owned()];
    let (kinds, errors) = Kinds::new([("e", &description)]);
    assert!(errors.is_empty());

    let mut spec = json!({"run": {
        "command": "web", "env": {"OWN": {"secretRef": "db"}},
        "files": [{"path": "a", "content": "a"}],
    }});
    let run = "{command: web, env: {OWN: {secretRef: db}}, files: [{path: a, content: a}]}";
    let head = "apiVersion: kelson/v1\nkind: Herd\nmetadata: {name: a}";
    let text = format!("{head}\nspec:\n  run: {run}\n");
    let commit = [("a.yaml", text.as_bytes())];
    let loaded = load_with(&commit, &kinds, &mut ParseCache::default());
    assert_eq!(loaded.faults, []);
    let manual = kinds.normalise("Herd", &spec).unwrap();
    spec["run"]["env"]["PLAIN"] = json!("stays");
    assert_eq!(first_of(&loaded).desired.spec.value(), spec);
    assert_eq!(manual, spec);
}

#[test]
fn a_manually_set_value_takes_its_canonical_form_or_is_refused() {
    let kinds = kinds();
    let spec = json!({"run": {"command": "web"}, "resources": {"cpus": 0.50, "memory": "1024Mi"}});
    let normal = kinds.normalise("Service", &spec).unwrap();
    assert_eq!(
        normal["resources"],
        json!({"cpus": "0.5", "memory": "1Gi", "disk": "0"})
    );
    let wrong = kinds.normalise(
        "Service",
        &json!({"run": {"command": "web"}, "resources": {"memory": "256m"}}),
    );
    assert!(wrong.unwrap_err().hint.contains("256Mi"));
    let wrong = kinds.normalise("Service", &json!({"run": {"command": 1}}));
    let wrong = wrong.unwrap_err();
    assert_eq!(
        wrong.message,
        "spec.run.command is the number 1, and must be a string"
    );
    assert_eq!(wrong.hint, "this must be a string: write \"1\"");
    let spec = json!({"run": {"command": "web"}, "instances": 300_000});
    let wrong = kinds.normalise("Service", &spec).unwrap_err();
    assert_eq!(
        wrong.message,
        "spec.instances is the number 300000, and must be a whole number from 0 to 100000"
    );
    let spec = json!({"run": {"command": "web"}, "instnaces": 3});
    let wrong = kinds.normalise("Service", &spec).unwrap_err();
    assert_eq!(wrong.message, "spec has no field `instnaces`");
    assert_eq!(wrong.hint, "did you mean `instances`?");
    assert!(kinds.normalise("Nothing", &json!({})).is_err());
}

#[test]
fn a_resource_may_have_any_name_that_is_no_typo_of_a_known_one() {
    let kinds = kinds();
    let with = |name: &str, amount: Value| {
        let mut spec = json!({"run": {"command": "web"}, "resources": {}});
        spec["resources"][name] = amount;
        kinds.normalise("Service", &spec)
    };
    for (name, amount) in [("tapes", "2.5"), ("gpus", "0.25"), ("tpus", "2")] {
        let number: Value = serde_json::from_str(amount).unwrap();
        assert_eq!(with(name, number).unwrap()["resources"][name], amount);
    }
    for (name, amount, hint) in [
        ("gpu", json!(1), "did you mean `gpus`?"),
        ("nvidia.com/gpu", json!(1), "did you mean `gpus`?"),
        ("memroy", json!("256Mi"), "did you mean `memory`?"),
        ("requests", json!({"cpu": 1}), "which are the requests"),
        ("ports", json!([{"name": "http"}]), "belongs at spec.ports"),
        (
            "Tapes",
            json!(1),
            "known here: cpus, disk, gpus, memory, or a resource name",
        ),
        (
            "tapes",
            json!("two"),
            "write an amount with at most 3 decimals",
        ),
        (
            "gpus",
            json!(1.5),
            "write a whole number such as 1 or 2, or a fraction of one",
        ),
    ] {
        let found = with(name, amount).unwrap_err();
        assert!(found.hint.contains(hint), "{name}: {found:?}");
    }
}

#[test]
fn a_number_that_no_file_spells_has_the_form_that_a_file_gives_it() {
    let kinds = kinds();
    for (text, plain) in [("2.0", "2"), ("2.0e0", "2"), ("-0.0", "0"), ("1e3", "1000")] {
        let number: Value = serde_json::from_str(text).unwrap();
        let spec = json!({"run": {"command": "web"}, "instances": number});
        let normal = kinds.normalise("Service", &spec).unwrap();
        assert_eq!(normal["instances"].to_string(), plain, "{text}");
    }
    let schema =
        json!({"type": "object", "properties": {"n": {"type": "integer", "default": 3.0}}});
    let (kinds, _) = Kinds::new([("e", &framework("Herd", schema))]);
    let normal = kinds.normalise("Herd", &json!({})).unwrap();
    assert_eq!(normal["n"].to_string(), "3");
}

#[test]
fn a_change_is_judged_by_the_errors_that_it_adds() {
    let schema = json!({"type": "object", "additionalProperties": false, "properties": {
        "count": {"type": "integer", "minimum": 0}, "size": {"type": "string", "format": "bytes"},
    }});
    let (kinds, _) = Kinds::new([("e", &framework("Herd", schema))]);
    let before = json!({"count": 1, "size": "1Gi", "newer": true});
    let change = |after: Value| kinds.validate_change("Herd", &before, &after);
    let standing =
        |changed: &ChangeValidation| changed.preexisting.clone().map(|unfit| unfit.message);
    let newer = Some("spec has no field `newer`".to_owned());
    let fine = change(json!({"count": 2.0, "size": "2048Mi", "newer": true}));
    assert_eq!(standing(&fine), newer);
    assert_eq!(
        fine.outcome.unwrap().to_string(),
        r#"{"count":2,"newer":true,"size":"2Gi"}"#
    );
    let wrong = change(json!({"count": -1, "size": "1Gi", "newer": true}));
    assert_eq!(standing(&wrong), newer);
    assert_eq!(
        wrong.outcome.unwrap_err().message,
        "spec.count is the number -1, and must be a whole number of at least 0"
    );
    let mended = change(json!({"count": 1, "size": "1Gi"}));
    assert_eq!((mended.outcome.is_ok(), mended.preexisting), (true, None));
    let fit = json!({"count": 1});
    let wrong = kinds.validate_change("Herd", &fit, &json!({"count": 1, "newest": 1}));
    assert_eq!((wrong.outcome.is_err(), wrong.preexisting), (true, None));
}

#[test]
fn a_recursive_schema_terminates() {
    for schema in [
        json!({"$ref": "#"}),
        json!({"$ref": "#/$defs/a", "$defs": {"a": {"$ref": "#/$defs/b"}, "b": {"$ref": "#/$defs/a"}}}),
        json!({"allOf": [{"$ref": "#"}, {"$ref": "#"}]}),
        json!({"not": {"$ref": "#"}}),
        json!({"$dynamicRef": "#x", "$dynamicAnchor": "x"}),
    ] {
        let (kinds, _) = Kinds::new([("e", &framework("Herd", schema))]);
        let _ = kinds.normalise("Herd", &json!({"a": 1}));
    }
}

/// The built-in kinds, by what the scheduler's own test keeps equal to its component.
fn built_in_kinds() -> Kinds {
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../plugins/service/golden/description.json"
    );
    let description: Description =
        serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    let (kinds, errors) = Kinds::new([("service", &description)]);
    assert_eq!(errors, []);
    kinds
}

/// A Service with this in its specification.
fn with(field: &str, value: Value) -> Value {
    let mut spec = json!({"run": {"command": "web"}});
    spec[field] = value;
    spec
}

#[test]
fn every_rule_that_a_service_takes_is_one_that_the_kernel_reads() {
    let kinds = built_in_kinds();
    for (rule, read) in [
        (json!({"is": "ssd"}), Rule::Is("ssd")),
        (json!({"like": "eu-*"}), Rule::Like("eu-*")),
        (json!({"unlike": "a|b"}), Rule::Unlike("a|b")),
        (json!({"unique": true}), Rule::MaxPer(1)),
        (json!({"maxPer": 2}), Rule::MaxPer(2)),
        (json!({"cluster": true}), Rule::Cluster),
        (json!({"groupBy": 1}), Rule::GroupBy(1)),
        (json!({"with": "Service/db"}), Rule::With("Service/db")),
        (json!({"without": "Job/x"}), Rule::Without("Job/x")),
    ] {
        let mut constraint = rule.clone();
        constraint["attribute"] = json!("zone");
        let placement = json!({"strategy": "pack", "constraints": [constraint]});
        let spec = kinds.normalise("Service", &with("placement", placement));
        let template = TaskTemplate::from_spec(&spec.unwrap(), "").unwrap();
        let placement = template.placement;
        assert_eq!(placement.strategy, Strategy::Pack);
        assert_eq!(placement.constraints[0].attribute, "zone");
        assert_eq!(placement.constraints[0].rule(), Some(read), "{rule}");
    }
    let silent = kinds.normalise("Service", &json!({"run": {"command": "web"}}));
    let silent = TaskTemplate::from_spec(&silent.unwrap(), "").unwrap();
    assert!(silent.placement.is_default());
}

#[test]
fn an_empty_or_ambiguous_rule_is_refused_with_its_position() {
    let kinds = built_in_kinds();
    for (list, rule, reported) in [
        (
            "constraints",
            json!({"attribute": "zone"}),
            "spec.placement.constraints[0] has none of is, like,",
        ),
        (
            "constraints",
            json!({"attribute": "zone", "is": "a", "unique": true}),
            "spec.placement.constraints[0] has is and unique, and must have exactly one of",
        ),
        (
            "constraints",
            json!({"attribute": "zone", "unique": false}),
            "spec.placement.constraints[0].unique is the boolean false, and must be true",
        ),
        (
            "preferences",
            json!({"attribute": "machine", "without": "db"}),
            "spec.placement.preferences[0].without is the string \"db\", and must be the kind and name of an object, such as Service/db",
        ),
    ] {
        let mut placement = json!({});
        placement[list] = json!([rule]);
        let wrong = kinds.normalise("Service", &with("placement", placement));
        let wrong = wrong.unwrap_err().message;
        assert!(wrong.starts_with(reported), "{wrong}");
    }
}

#[test]
fn placement_terms_of_other_systems_get_a_suggestion() {
    let kinds = built_in_kinds();
    let constraints = |list: Value| with("placement", json!({"constraints": list}));
    for (spec, hint) in [
        (
            with("constraints", json!([["rack", "UNIQUE"]])),
            "`constraints` is spec.placement.constraints here: `[{attribute: rack, unique: true}]`",
        ),
        (
            with("nodeSelector", json!({"disk": "ssd"})),
            "`nodeSelector` is spec.placement.constraints here: `[{attribute: disk, is: ssd}]`",
        ),
        (
            with("topologySpreadConstraints", json!([])),
            "`topologySpreadConstraints` is spec.placement.constraints here: `[{attribute: zone, groupBy: 1}]`",
        ),
        (
            with("affinity", json!({})),
            "`affinity` is spec.placement here: `{constraints: [{attribute: machine, without: Service/db}], preferences: [{attribute: disk, is: ssd}]}`",
        ),
        (with("limits", json!({"cpu": 1})), "did you mean `cpus`?"),
        (
            with("placement", json!({"constraint": []})),
            "did you mean `constraints`?",
        ),
        (
            constraints(json!([["rack", "UNIQUE"]])),
            "write {attribute: rack, unique: true}",
        ),
        (
            constraints(json!(["node.labels.disk == ssd"])),
            "write {attribute: disk, is: ssd}",
        ),
    ] {
        assert_eq!(kinds.normalise("Service", &spec).unwrap_err().hint, hint);
    }
}

/// A schema that stands beside the scheduler API.
fn published(name: &str) -> Value {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../wit/schemas");
    let text = std::fs::read_to_string(format!("{folder}/{name}.json"));
    serde_json::from_str(&text.unwrap()).unwrap()
}

#[test]
fn each_published_format_accepts_the_values_of_manifests_and_schedulers() {
    let texts = "|0|00|2|2.0|0.500|0.0005|1.5|1.|.5|-1|1e3|256Mi|1GiB|1024Mi|256MB|1.5Gi|0B|1024|\
        30s|1m30s|30s1m|5ms|1m1m|1m 30s|1d|tapes|seats.cad|Tapes|9-tapes|web_1|shop/checkout|shop//x|\
        /shop|a/b/c/d/e/f/g/h|a/b/c/d/e/f/g/h/i|Service/db|service/db|Service/|Service/db/x|sha256:ab";
    let long = "a".repeat(64);
    let texts = format!("{texts}|{long}|sha256:{long}");
    let formats = published("formats");
    for (format, schema) in formats["$defs"].as_object().unwrap() {
        let validator = jsonschema::validator_for(schema).unwrap();
        let of = json!({"type": "string", "format": format});
        let herd = framework("Herd", json!({"type": "object", "properties": {"of": of}}));
        let (kinds, _) = Kinds::new([("e", &herd)]);
        let mut taken = 0;
        for text in texts.split('|') {
            let seen = kinds.normalise("Herd", &json!({"of": text}));
            let is_published = validator.is_valid(&json!(text));
            let converted = [("bytes", "256MB"), ("bytes", "1.5Gi"), ("duration", "1d")];
            let is_converted = converted.contains(&(format.as_str(), text));
            assert_eq!(
                seen.is_ok(),
                is_published || is_converted,
                "{format}: '{text}'"
            );
            if let Ok(seen) = seen {
                assert!(validator.is_valid(&seen["of"]), "{format}: {seen}");
                taken += 1;
            }
        }
        assert!(taken > 0, "{format}");
    }
}

#[test]
fn the_kernel_reads_all_that_the_published_template_has() {
    let schema = published("template");
    let (kinds, errors) = Kinds::new([("e", &framework("Herd", schema.clone()))]);
    assert_eq!(errors, []);
    let spec = json!({
        "run": {"command": "web", "files": [{"path": "index.html", "content": "hello"}]},
        "resources": {"cpus": 0.5, "gpus": 1},
        "ports": [{"name": "http"}],
        "health": {"tcp": {"port": "http"}},
        "readiness": {"http": {"port": "http"}},
        "stop": {"signal": "SIGINT"},
        "unreachable": {"replaceAfter": "5m"},
        "placement": {"strategy": "pack"},
        "volumes": [{"name": "data", "size": "1Gi", "path": "data"}],
        "priority": 5,
        "limits": {"memory": "none", "cpus": 2},
        "roleCheck": {"command": "role"},
        "network": {"headless": true},
        "init": [{"name": "first", "run": {"command": "migrate"}}],
    });
    let spec = kinds.normalise("Herd", &spec).unwrap();
    let template = TaskTemplate::from_spec(&spec, "").unwrap();
    let read = serde_json::to_value(template).unwrap();
    for name in schema["properties"].as_object().unwrap().keys() {
        assert!(read.get(name).is_some(), "{name}");
    }
}

#[test]
fn a_certificate_with_an_empty_path_is_the_same_as_none() {
    let description = Description {
        name: "service".to_owned(),
        version: "1".to_owned(),
        kinds: vec![KindDescription {
            kind: "Service".to_owned(),
            schema: json!({"$ref": "urn:kelson:template"}),
            templates: vec![String::new()],
            count: None,
        }],
        config_schema: None,
    };
    let (kinds, _) = Kinds::new([("service", &description)]);
    let normal = |certificate: &str| {
        let text = format!(
            "apiVersion: kelson/v1\nkind: Service\nmetadata: {{name: a}}\nspec: {{run: {{command: a{certificate}}}}}\n"
        );
        let files = [("a.yaml", text.as_bytes())];
        let loaded = load_with(&files, &kinds, &mut ParseCache::default());
        first_of(&loaded).desired.spec.clone()
    };
    assert_eq!(
        normal(", certificate: {path: '', signal: SIGHUP}"),
        normal("")
    );
    assert_ne!(normal(", certificate: {path: tls}"), normal(""));
}

#[test]
fn readiness_none_is_accepted_by_the_loader_and_by_editors() {
    let kinds = built_in_kinds();
    let text = "apiVersion: kelson/v1\nkind: Service\nmetadata: {name: a}\nspec: {run: {command: a}, readiness: none}\n";
    let files = [("a.yaml", text.as_bytes())];
    let loaded = load_with(&files, &kinds, &mut ParseCache::default());
    let template = TaskTemplate::from_spec(&first_of(&loaded).desired.spec.value(), "");
    assert!(template.unwrap().readiness.unwrap().none);
    let validator = jsonschema::validator_for(&editor_schema(&kinds)).unwrap();
    for (readiness, is_valid) in [("none", true), ("tcp", false)] {
        let mut manifest = good();
        manifest["spec"]["readiness"] = json!(readiness);
        assert_eq!(validator.is_valid(&manifest), is_valid, "{readiness}");
    }
}
