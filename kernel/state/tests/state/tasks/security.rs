//! Namespace security, and access to the files and secrets of init steps and registries.

use kelson_model::capability::Capability;
use kelson_model::code::Code;
use kelson_model::id::{AgentId, Digest};
use kelson_model::object::ObjectKey;
use kelson_model::principal::Principal;
use kelson_model::request::SetField;
use kelson_model::rollback::UndoRollout;
use kelson_model::task::{TaskState, TaskStatus};
use kelson_model::task_security::RUNS_AS_ROOT;
use kelson_state::assignment::{AssignedAction, assignment, needs_file, secret_of};
use kelson_state::codec::check_cluster_version;
use kelson_state::command::{Command, RecordBlobs};
use kelson_state::endpoints::endpoints_of;
use kelson_state::version::CLUSTER_VERSION;
use kelson_state::{Entry, RequestOrigin};
use serde_json::{Value, json};

use crate::support::sources::{SHOP, accept, declaring};
use crate::support::world::{
    World, desired, install, launch, node_description, ns, service, service_in, spec, status,
    through_snapshot,
};

fn world(version: u32) -> (World, AgentId) {
    let (mut world, mut framework, mut node) =
        (World::at(version), install("2"), node_description(4, 1024));
    framework.description.kinds[0].schema = json!({"$ref": "urn:kelson:template"});
    world.done(Command::InstallFramework(Box::new(framework)));
    node.attributes
        .extend(Capability::ALL.iter().map(Capability::advertised));
    let agent = world.attach(node);
    (world, agent)
}

fn declare(world: &mut World, parent: &str, name: &str, security: &Value) -> ObjectKey {
    let key = ObjectKey::new("Namespace", ns(parent), name);
    world.commit(
        vec![desired(&key, json!({"security": security}))],
        Vec::new(),
    );
    key
}

fn set(object: &ObjectKey, path: &str, value: Value) -> Command {
    Command::SetField(SetField {
        object: object.clone(),
        path: path.to_owned(),
        value,
    })
}

#[test]
fn a_launch_obeys_the_rules_of_every_ancestor() {
    let (process, isolated, image) = (
        json!({"run": {"command": "a"}}),
        json!({"run": {"command": "a", "sandbox": "isolated"}}),
        json!({"run": {"image": "a"}}),
    );
    let mount = json!({"run": {"image": "a", "mounts": [{"hostPath": "/a", "path": "/a"}]}});
    let as_user = |user: &str| json!({"run": {"image": "a", "user": user}});
    let step =
        |it: &Value| json!({"run": {"image": "a"}, "init": [{"name": "a", "run": it["run"]}]});
    let on_host = json!({"run": {"image": "a", "network": "host"}});
    let needing = |client: &str| {
        let dependency = json!({"client": client, "lockfile": "lock", "path": "lib"});
        json!({"run": {"image": "a", "dependencies": [dependency]}})
    };
    let [maven, pip, conda, debian] = ["maven", "pip", "conda", "debian"].map(needing);
    let lax = json!({"sandbox": "none", "allowRoot": true, "allowHostNetwork": true, "allowHostPaths": true});
    for (rules, allowed, rejected) in [
        (json!({"allowRoot": true}), vec![&pip, &conda], vec![]),
        (
            json!({"allowRoot": false}),
            vec![&maven, &debian],
            vec![&pip, &step(&conda)],
        ),
        (json!({"allowHostNetwork": false}), vec![], vec![&conda]),
        (json!({"allowHostPaths": false}), vec![], vec![&pip]),
        (
            json!({"sandbox": "isolated", "allowHostPaths": true}),
            vec![],
            vec![&pip],
        ),
        (
            json!({"sandbox": "isolated"}),
            vec![&isolated, &image],
            vec![&process, &mount, &step(&process)],
        ),
        (
            json!({"sandbox": "isolated", "allowHostPaths": true}),
            vec![&mount],
            vec![&process],
        ),
        (
            json!({"allowHostPaths": false}),
            vec![&isolated],
            vec![&process, &step(&mount)],
        ),
        (
            json!({"allowHostNetwork": false}),
            vec![&image],
            vec![&isolated, &on_host],
        ),
        (
            json!({"allowRoot": false}),
            vec![&image, &isolated, &as_user("1:0")],
            vec![&process, &as_user("00:1"), &step(&as_user("root"))],
        ),
    ] {
        let (mut world, agent) = world(CLUSTER_VERSION);
        declare(&mut world, "default", "shop", &rules);
        declare(&mut world, "shop", "eu", &lax);
        for (index, template) in rejected.into_iter().enumerate() {
            let workload = world.serve(
                &service_in("shop/eu", &format!("r{index}")),
                template.clone(),
            );
            assert_eq!(
                world
                    .operate("shop/eu", vec![launch(workload, 1, 0, agent)])
                    .len(),
                1,
                "{rules} {template}"
            );
        }
        for (index, template) in allowed.into_iter().enumerate() {
            let key = service_in("shop/eu", &format!("a{index}"));
            world.serve(&key, template.clone());
            let task = world.launch(&key, 0, agent);
            let order = assignment(&world.state, world.seen(task)).order;
            assert!(
                matches!(order, AssignedAction::Run(run) if run.forbids_root == (rules["allowRoot"] == false))
            );
        }
    }
}

#[test]
fn a_manual_edit_may_remove_a_violation_but_not_add_one() {
    let ((mut world, _), web) = (world(CLUSTER_VERSION), service_in("shop", "web"));
    world.serve(&web, spec("a", 1));
    declare(
        &mut world,
        "default",
        "shop",
        &json!({"sandbox": "isolated", "allowRoot": false}),
    );
    let restart = kelson_model::request::RestartWorkload {
        object: web.clone(),
    };
    assert!(world.refused(Command::RestartWorkload(restart)).code == Code::RestartRefused);
    world.done(set(&web, "/spec/instances", json!(0)));
    world.done(set(&web, "/spec/run/user", json!("app")));
    assert!(world.refused(set(&web, "/spec/run/user", json!("0"))).code == Code::SecurityViolation);
}

#[test]
fn privileges_need_a_top_level_grant_that_descendants_can_only_narrow() {
    let all = json!({"grants": {"capabilities": ["NET_ADMIN"], "sysctls": ["net.core.*"], "devices": ["/dev/dri"]}});
    let (unset, none) = (json!({}), json!({"grants": {}}));
    let device = |path: &str| json!([{"hostPath": path}]);
    for (field, value, by_default, if_granted) in [
        (
            "capabilities",
            json!({"add": ["CHOWN"], "drop": ["ALL"]}),
            true,
            true,
        ),
        ("capabilities", json!({"add": ["NET_ADMIN"]}), false, true),
        ("capabilities", json!({"add": ["ALL"]}), false, false),
        (
            "sysctls",
            json!({"net.ipv4.tcp_syncookies": "1"}),
            true,
            true,
        ),
        ("sysctls", json!({"net.core.somaxconn": "9"}), false, true),
        ("sysctls", json!({"kernel.msgmax": "9"}), false, false),
        ("devices", device("/dev/dri/card0"), false, true),
        ("devices", device("/dev/dri/../sda"), false, false),
        ("devices", device("/dev/drive"), false, false),
    ] {
        let step = json!({"name": "a", "run": {"image": "a", field: value}});
        let ((mut world, agent), key) = (world(CLUSTER_VERSION), service_in("shop/eu", "web"));
        let workload = world.serve(&key, json!({"run": {"image": "a"}, "init": [step]}));
        let rules = [
            (&all, &unset, if_granted),
            (&unset, &all, by_default),
            (&all, &none, by_default),
        ];
        for (slot, (top, own, is_allowed)) in (0..).zip(rules) {
            declare(&mut world, "default", "shop", top);
            declare(&mut world, "shop", "eu", own);
            let refused = world.operate("shop/eu", vec![launch(workload, 1, slot, agent)]);
            let explained = world.state.explain_violation(&world.object(&key), 1);
            assert_eq!(
                [refused.is_empty(), explained.is_none()],
                [is_allowed; 2],
                "{value} {top} {own}"
            );
        }
    }
}

#[test]
fn a_namespace_caps_limits_but_not_requests_and_resends_its_tasks() {
    let ((mut world, agent), web) = (world(CLUSTER_VERSION), service_in("shop/eu", "web"));
    world.serve(&web, json!({"run": {"command": "a"}, "limits": "none"}));
    let (task, shop) = (
        world.launch(&web, 0, agent),
        ObjectKey::new("Namespace", ns("default"), "shop"),
    );
    for (rules, memory, cpus) in [
        (
            json!({"limit": {"memory": "1Gi", "cpus": "2"}}),
            Some(1 << 30),
            None,
        ),
        (
            json!({"maxLimits": {"memory": "0", "cpus": "1"}}),
            Some(128 << 20),
            Some(1000),
        ),
        (json!({}), None, None),
    ] {
        let before = world.seen(task).assignment();
        world.commit(vec![desired(&shop, rules)], Vec::new());
        let sent = assignment(&world.state, world.seen(task));
        let AssignedAction::Run(run) = sent.order else {
            unreachable!()
        };
        let mut template = (*run.template).clone();
        template.limits = template.limits.capped_at(run.max_limits);
        assert_eq!(
            (
                template.memory_limit().map(|it| it.0),
                template.cpu_limit().map(|it| it.0)
            ),
            (memory, cpus)
        );
        assert!(sent.generation > before);
    }
}

#[test]
fn a_root_user_that_an_agent_reports_is_a_violation_of_its_generation_only() {
    let ((mut world, agent), web) = (world(CLUSTER_VERSION), service_in("shop", "web"));
    world.serve(&web, json!({"run": {"image": "a"}}));
    let task = world.launch(&web, 0, agent);
    declare(&mut world, "default", "shop", &json!({"allowRoot": false}));
    world.report(TaskStatus {
        isolation: RUNS_AS_ROOT.to_owned(),
        ..status(task, 1, TaskState::Running)
    });
    world.serve(&web, json!({"run": {"image": "a", "user": "app"}}));
    let violates = |it| {
        world
            .state
            .explain_violation(&world.object(&web), it)
            .is_some()
    };
    assert_eq!([1, 2].map(violates), [true, false]);
}

#[test]
fn an_unready_task_gets_traffic_only_if_it_is_published_without_a_headless_name() {
    for (is_published, is_headless) in [(false, false), (true, false), (true, true)] {
        let ((mut world, agent), web) = (world(CLUSTER_VERSION), service("web"));
        let network = json!({"publishNotReady": is_published, "headless": is_headless});
        world.serve(
            &web,
            json!({"run": {"command": "a"}, "ports": [{"name": "a"}], "network": network}),
        );
        let task = world.launch(&web, 0, agent);
        world.report(TaskStatus {
            ready: false,
            ..status(task, 1, TaskState::Running)
        });
        assert_eq!(
            endpoints_of(&world.state, &world.object(&web))[0].is_ready,
            is_published && !is_headless
        );
    }
}

#[test]
fn version_3_accepts_no_grants_and_no_composed_secrets() {
    let ((mut world, _), web) = (world(3), service("web"));
    let shop = declare(&mut world, "default", "shop", &json!({}));
    world.serve(&web, json!({"run": {"command": "a"}}));
    let env = json!({"A": {"secretRef": "a"}, "B": {"template": "${A}"}});
    for edit in [
        set(&shop, "/spec/security/grants", json!({})),
        set(&web, "/spec/run/env", env),
    ] {
        assert!(
            check_cluster_version(&edit, &world.state).unwrap_err().code
                == Code::ClusterVersionTooLow
        );
    }
}

#[test]
fn version_2_neither_accepts_nor_reads_the_rules() {
    let (mut world, _) = world(2);
    let shop = declare(&mut world, "default", "shop", &json!({"allowRoot": false}));
    assert!(world.state.declared("shop").is_none());
    let edit = set(&shop, "/spec/security", json!({}));
    assert!(
        check_cluster_version(&edit, &world.state).unwrap_err().code == Code::ClusterVersionTooLow
    );
    world.refused(edit);
    world.raise(3);
    assert!(world.state.declared("shop").unwrap().security.is_some());
    assert!(through_snapshot(&world.state) == world.state);
}

#[test]
fn files_and_secrets_of_init_steps_and_registries_are_retained_and_given_only_to_their_agent() {
    let ((mut world, agent), web) = (world(CLUSTER_VERSION), service("web"));
    let blob = |name: &str| Digest::of(name.as_bytes());
    let secret = |name| json!({"secretRef": name, "digest": blob(name)});
    let all = ["main", "step", "variable", "file"].map(blob);
    world.done(Command::RecordBlobs(RecordBlobs {
        blobs: all.iter().map(|it| (it.clone(), 9)).collect(),
    }));
    let step = json!({"image": "a", "pullSecret": secret("step"), "env": {"A": secret("variable")},
        "files": [{"path": "f", "source": "f", "digest": blob("file")}]});
    let main = json!({"image": "a", "pullSecret": secret("main")});
    world.serve(
        &web,
        json!({"run": main, "init": [{"name": "a", "run": step}]}),
    );
    let (task, other) = (world.launch(&web, 0, agent), world.agent(1, 128));
    let state = &world.state;
    assert_eq!(
        state.blobs_of(&web, &world.object(&web).spec),
        all.clone().into()
    );
    assert_eq!(
        (state.referenced_blobs(), state.secrets_in_use().len()),
        (all.into(), 3)
    );
    for (agent, is_given) in [(agent, true), (other, false)] {
        assert_eq!(needs_file(state, agent, &blob("file")), is_given);
        for name in ["main", "step", "variable"] {
            assert_eq!(
                secret_of(state, Some(agent), task, name).is_some(),
                is_given
            );
        }
    }
}

#[test]
fn a_rotated_pull_secret_reaches_agents_and_changes_nothing_for_schedulers() {
    for version in [3, 4] {
        let ((mut world, agent), web) = (world(version), service("web"));
        let digests = [b"1", b"2", b"3"].map(|it| Digest::of(it));
        world.done(Command::RecordBlobs(RecordBlobs {
            blobs: digests.iter().map(|it| (it.clone(), 9)).collect(),
        }));
        let with = |it: &Digest| json!({"run": {"image": "a", "pullSecret": {"secretRef": "login", "digest": it}}});
        let seen = |world: &World| {
            let newest = world.object(&web).history.last().unwrap().clone();
            (newest.template_ids.clone(), newest.effective_spec().clone())
        };
        world.serve(&web, with(&digests[0]));
        let (task, before) = (world.launch(&web, 0, agent), seen(&world));
        for digest in &digests[1..] {
            world.serve(&web, with(digest));
            let given = secret_of(&world.state, Some(agent), task, "login")
                .unwrap()
                .1;
            assert_eq!(
                [seen(&world) == before, given == *digest],
                [version == 4; 2]
            );
        }
    }
}

#[test]
fn an_edit_gives_a_tenants_task_access_to_its_node_only_with_a_grant() {
    let web = service_in("shop", "web");
    for is_granted in [false, true] {
        let (mut world, _) = world(5);
        let may = json!({"may": {"namespaces": ["shop"], "hostAccess": is_granted}});
        world.commit(vec![declaring("Source", "shop", may)], Vec::new());
        let run = json!({"command": "a", "sandbox": "isolated", "mounts": []});
        accept(&mut world, SHOP, vec![desired(&web, json!({"run": run}))]);
        for edit in [
            set(
                &web,
                "/spec/run/mounts",
                json!([{"hostPath": "/", "path": "a"}]),
            ),
            set(&web, "/spec/run/sandbox", json!("none")),
        ] {
            match is_granted {
                true => world.done(edit),
                false => assert_eq!(world.refused(edit).code, Code::BeyondRights),
            }
        }
    }
}

#[test]
fn an_edit_is_refused_if_its_keys_or_images_have_changed_since_its_signature_check() {
    let (mut world, _) = world(CLUSTER_VERSION);
    let web = service_in("shop", "web");
    let image = |name: &str| format!("{name}@{}", Digest::of(name.as_bytes()));
    let require = |world: &mut World, key: &str| {
        let pem = format!("-----BEGIN PUBLIC KEY-----\n{key}\n-----END PUBLIC KEY-----\n");
        declare(world, "default", "shop", &json!({"imageKeys": [pem]}));
    };
    let edit = set(&web, "/spec/run/image", json!(image("b")));
    let check = |world: &World| {
        edit.signature_check(&world.state)
            .map(|it| it.fingerprint())
    };
    let is_applied = |world: &mut World, signature_check: Option<[u8; 32]>| {
        let entry = Entry {
            asked: Some(RequestOrigin {
                rules_revision: world.state.rules,
                signature_check,
                ..RequestOrigin::default()
            }),
            ..world.entry(Principal::new("alice", "cli"), edit.clone())
        };
        let reply = world.apply_entry(&entry);
        let refused = reply.refused();
        assert!(
            refused.is_none_or(|it| it.message.contains("changed while")),
            "{reply:?}"
        );
        refused.is_none()
    };
    world.serve(&web, json!({"run": {"image": image("a")}}));

    let without_rule = check(&world);
    require(&mut world, "AAAA");
    assert!(!is_applied(&mut world, without_rule));

    let with_old_key = check(&world);
    require(&mut world, "BBBB");
    assert!(!is_applied(&mut world, with_old_key));

    let current = check(&world);
    assert!(is_applied(&mut world, current));

    // The object has the image at the time of the check, and loses it before the write.
    let with_nothing_to_verify = check(&world);
    assert_eq!(with_nothing_to_verify, None);
    world.serve(&web, json!({"run": {"image": image("c")}}));
    assert!(!is_applied(&mut world, with_nothing_to_verify));
}

#[test]
fn an_undo_needs_the_signature_of_an_image_that_no_task_runs_any_more() {
    let ((mut world, agent), web) = (world(CLUSTER_VERSION), service_in("shop", "web"));
    let image = |name: &str| format!("{name}@{}", Digest::of(name.as_bytes()));
    world.serve(&web, json!({"run": {"image": image("unsigned")}}));
    let task = world.launch(&web, 0, agent);
    world.report_state(task, TaskState::Running);
    let pem = "-----BEGIN PUBLIC KEY-----\nAAAA\n-----END PUBLIC KEY-----\n";
    declare(&mut world, "default", "shop", &json!({"imageKeys": [pem]}));
    world.serve(&web, json!({"run": {"image": image("signed")}}));
    let undo = Command::UndoRollout(UndoRollout {
        object: web.clone(),
        generation: world.object(&web).generation,
        release: 0,
        to: 1,
        anyway: true,
        reason: String::new(),
    });
    assert_eq!(undo.signature_check(&world.state), None);

    world.report_state(task, TaskState::Failed);
    let checks = undo.signature_check(&world.state).into_iter();
    let images = Vec::from_iter(checks.flat_map(|it| it.images).map(|it| it.image));
    assert_eq!(images, [image("unsigned")]);
    assert_eq!(world.refused(undo).code, Code::SecurityViolation);
}
