//! Template fields of cluster version 3, with older members, agents and kinds.

use kelson_model::capability::Capability;
use kelson_model::code::Code;
use kelson_model::framework::KindDescription;
use kelson_model::priority::Priority;
use kelson_model::request::Stage;
use kelson_model::template_fields::Field;
use kelson_model::template_reader::TemplateReader;
use kelson_state::assignment::{AssignedAction, assignment};
use kelson_state::codec::check_cluster_version;
use kelson_state::command::{Command, RegisterAgent};
use serde_json::{Value, json};

use crate::support::world::{
    SOURCE, World, desired, install, kind, launch, node_description, revision, service,
    through_snapshot,
};

fn new_templates() -> [Value; 7] {
    let run = json!({"command": "a"});
    [
        json!({"run": {"command": "a", "user": "app"}}),
        json!({"run": {"command": "a", "sandbox": "none", "mounts": []}}),
        json!({"run": run, "ports": [{"name": "p", "protocol": "tcp"}]}),
        json!({"run": {"command": "a", "env": {"A": {"template": "${HOST}"}}}}),
        json!({"run": run, "health": {"grpc": {"port": "p"}}}),
        json!({"run": run, "health": {"http": {"port": "p", "scheme": "http"}}}),
        json!({"run": run, "readiness": {"http": {"port": "p", "headers": {}}}}),
    ]
}

#[test]
fn version_2_neither_accepts_nor_reads_them_even_in_a_list() {
    for template in new_templates() {
        let (mut world, web) = (World::at(2), service("web"));
        let mut listing = install("2");
        listing.description.kinds[0] = kind("Service", &["/tasks/*"]);
        world.done(Command::InstallFramework(Box::new(listing)));
        let spec = json!({"tasks": [template]});
        let stage = Command::Stage(Stage {
            source: SOURCE.to_owned(),
            revision: revision(9),
            part: 0,
            objects: vec![desired(&web, spec.clone())],
            prune: Vec::new(),
        });
        assert!(
            check_cluster_version(&stage, &world.state)
                .unwrap_err()
                .code
                == Code::ClusterVersionTooLow
        );

        // An older leader does not check, and every member must then compute the same state.
        world.serve(&web, spec);
        let templates = |world: &World| world.object(&web).history[0].templates.len();
        assert_eq!(templates(&world), 0);
        world.raise(3);
        assert_eq!(
            (
                check_cluster_version(&stage, &world.state),
                templates(&world)
            ),
            (Ok(()), 1)
        );
        assert!(through_snapshot(&world.state) == world.state);
    }
}

#[test]
fn an_older_agent_never_receives_them_even_after_a_downgrade() {
    for template in new_templates() {
        let (mut world, web) = (World::new(), service("web"));
        let mut current = node_description(4, 1024);
        current
            .attributes
            .extend([Capability::TEMPLATE_V3.advertised()]);
        let (new, old) = (
            world.attach(current),
            world.attach(node_description(4, 1024)),
        );
        let workload = world.serve(&web, template);
        assert_eq!(
            world
                .operate("default", vec![launch(workload, 1, 0, old)])
                .len(),
            1
        );
        let task = world.launch(&web, 0, new);
        let order = |world: &World| assignment(&world.state, world.seen(task)).order;
        assert!(matches!(order(&world), AssignedAction::Run(_)));
        world.apply(Command::RegisterAgent(RegisterAgent {
            agent: Some(new),
            token: "token-1".to_owned(),
            incarnation: 2,
            description: node_description(4, 1024),
            cluster: String::new(),
        }));
        assert!(matches!(order(&world), AssignedAction::Stop(_)));
    }
}

#[test]
fn a_new_field_in_a_sidecar_keeps_the_content_id_of_the_main_task() {
    let kind = kind("Service", &["", "/sidecars/*"]);
    let main = |sidecars: &[Value]| {
        let spec = json!({"run": {"command": "a"}, "sidecars": sidecars});
        TemplateReader::newest(Some(&kind))
            .read(&spec)
            .remove(0)
            .unwrap()
    };
    let (alone, beside) = (main(&[]), main(&new_templates()));
    assert_eq!(alone.content_id(), beside.content_id());
    assert_eq!(
        beside.placement.preferences,
        [Capability::TEMPLATE_V3.constraint()]
    );
}

#[test]
fn a_kinds_own_field_is_not_read_as_a_new_template_field() {
    // `priority` stands in for a new top-level field.
    const FIELDS: &[Field] = &[Field {
        path: "priority",
        since: 3,
        needs: kelson_model::capability::Capability::TEMPLATE_V3,
        ..kelson_model::template_fields::FIELDS[0]
    }];
    let is_read = |item: &Value, version| {
        let kind = KindDescription {
            schema: json!({"properties": {"tasks": {"items": {"$ref": "#/$defs/task"}}}, "$defs": {"task": item}}),
            ..kind("Flock", &["/tasks/*"])
        };
        let reader = TemplateReader {
            kind: Some(&kind),
            version,
            fields: FIELDS,
        };
        let spec = json!({"tasks": [{"run": {"command": "a"}, "priority": 7}]});
        let template = reader.read(&spec).remove(0).unwrap();
        let is_read = template.priority != Priority::default();
        assert_eq!(template.capabilities().count(), usize::from(is_read));
        is_read
    };
    let plain = json!({"$ref": "urn:kelson:template"});
    assert!(is_read(&plain, 3) && !is_read(&plain, 2));
    for own in [
        json!({"$ref": "urn:kelson:template", "properties": {"priority": {}}}),
        json!({"allOf": [plain, {"properties": {"priority": {}}}]}),
        json!({"type": "object"}),
        json!({"$ref": "#/$defs/task"}),
    ] {
        assert!(!is_read(&own, 3), "{own}");
    }
}

#[test]
fn only_an_image_at_version_3_replaces_the_command() {
    let kind = kind("Service", &[""]);
    for (version, run, is_read) in [
        (2, json!({}), false),
        (3, json!({}), false),
        (2, json!({"image": "a"}), false),
        (3, json!({"image": "a"}), true),
    ] {
        let reader = TemplateReader {
            version,
            ..TemplateReader::newest(Some(&kind))
        };
        assert_eq!(
            reader.read(&json!({"run": run}))[0].is_ok(),
            is_read,
            "{run}"
        );
    }
}

#[test]
fn a_declined_copy_of_the_image_takes_effect_with_version_5_and_restarts_no_task() {
    let (mut world, mut framework, web) = (World::at(4), install("2"), service("web"));
    framework.description.kinds[0].schema = json!({"$ref": "urn:kelson:template"});
    world.done(Command::InstallFramework(Box::new(framework)));
    let volume = json!({"name": "data", "size": "1Mi", "path": "/data", "copyImage": false});
    world.serve(&web, json!({"run": {"image": "a"}, "volumes": [volume]}));
    let stored = |world: &World| {
        let generation = &world.object(&web).history[0];
        (
            generation.templates[0].volumes[0].copy_image,
            generation.template_ids.clone(),
        )
    };
    let (copies, ids) = stored(&world);
    assert_eq!(copies, None);
    world.raise(5);
    assert_eq!(stored(&world), (Some(false), ids));
}
