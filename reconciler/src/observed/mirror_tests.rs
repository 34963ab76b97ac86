#![expect(clippy::unwrap_used, reason = "tests")]
use super::*;

fn object_row(name: &str, health: &str, instances: u32) -> Row {
    Row {
        kind: RowKind::Object,
        key: format!("Service shop/{name}"),
        json: Some(format!(
            r#"{{"key":{{"kind":"Service","namespace":"shop","name":"{name}"}},"spec":{{"instances":{instances}}},"health":"{health}"}}"#
        )),
    }
}

fn task_row(id: u64, state: &str, rest: &str) -> Row {
    Row {
        kind: RowKind::Task,
        key: format!("tsk_{id}"),
        json: Some(format!(
            r#"{{"id":"tsk_{id}","name":"web.0","workload":{{"kind":"Service","namespace":"shop","name":"web"}},"state":"{state}"{rest}}}"#
        )),
    }
}

fn batch(index: u64, is_restart: bool, rows: Vec<Row>) -> Batch {
    Batch {
        index: Index(index),
        is_restart,
        is_current: true,
        rows,
    }
}

#[test]
fn a_restart_replaces_everything() {
    let mut mirror = Mirror::default();
    mirror.apply_batch(
        batch(1, true, vec![object_row("web", "Healthy", 1)]),
        WallTime(1),
    );
    mirror.apply_batch(
        batch(9, true, vec![object_row("api", "Healthy", 1)]),
        WallTime(2),
    );
    let names: Vec<&str> = mirror.objects().keys().map(|key| &*key.name).collect();
    assert_eq!(names, ["api"]);
    assert_eq!(mirror.index(), Index(9));
}

#[test]
fn an_object_in_ordered_removal_is_changeable_until_it_is_gone() {
    for is_ordered in [false, true] {
        let schema = serde_json::json!({"x-kelson-ordered-removal": is_ordered});
        let kind = serde_json::json!({"kind": "Service", "schema": schema, "templates": []});
        let framework = serde_json::json!({"name": "service", "namespace": "shop",
                "description": {"name": "service", "version": "1", "kinds": [kind]}});
        let framework = Row {
            kind: RowKind::Framework,
            key: "service".to_owned(),
            json: Some(framework.to_string()),
        };
        let [mut going, mut gone] = ["web"; 2].map(|name| object_row(name, "Healthy", 1));
        let json = gone.json.take().unwrap();
        going.json = Some(json.replacen('{', r#"{"isRemoved":true,"#, 1));
        let mut mirror = Mirror::default();
        mirror.apply_batch(batch(1, true, vec![framework, going]), WallTime(1));
        assert_eq!(mirror.changeable().len(), usize::from(is_ordered));
        let changes = mirror.apply_batch(batch(2, false, vec![gone]), WallTime(2));
        assert_eq!(changes.objects, is_ordered);
        assert!(mirror.changeable().is_empty());
    }
}

#[test]
fn a_health_change_alone_does_not_trigger_a_plan() {
    let mut mirror = Mirror::default();
    let first = vec![object_row("web", "Healthy", 1)];
    assert!(
        mirror
            .apply_batch(batch(1, true, first), WallTime(1))
            .objects
    );
    let sicker = vec![object_row("web", "Degraded", 1)];
    let changes = mirror.apply_batch(batch(2, false, sicker), WallTime(2));
    assert!(changes.is_none());
    let scaled = vec![object_row("web", "Degraded", 2)];
    assert!(
        mirror
            .apply_batch(batch(3, false, scaled), WallTime(3))
            .objects
    );
}

#[test]
fn externally_stopped_tasks_and_their_replacements_trigger_a_drift_scan() {
    let mut mirror = Mirror::default();
    mirror.apply_batch(batch(1, true, Vec::new()), WallTime(1));
    let killed =
        r#","exit":{"code":null,"signal":9,"oom":false,"reason":null},"exitByAgent":false"#;
    let changes = mirror.apply_batch(
        batch(2, false, vec![task_row(1, "failed", killed)]),
        WallTime(7),
    );
    assert!(changes.drift);
    let after = mirror.apply_batch(
        batch(3, false, vec![task_row(2, "running", "")]),
        WallTime(8),
    );
    assert!(after.drift);
    let tasks = mirror.tasks_of_interest(WallTime(9));
    let ids: Vec<u64> = tasks.iter().map(|task| task.id.0).collect();
    assert_eq!(ids, [1, 2]);
    assert_eq!(tasks.first().unwrap().ended_at, Some(WallTime(7)));
    // The end time survives a watch restart.
    let again = vec![task_row(1, "failed", killed), task_row(2, "running", "")];
    mirror.apply_batch(batch(3, true, again), WallTime(9));
    let tasks = mirror.tasks_of_interest(WallTime(10));
    assert_eq!(tasks.first().unwrap().ended_at, Some(WallTime(7)));
    let gone = Row {
        json: None,
        ..task_row(1, "failed", "")
    };
    assert!(
        mirror
            .apply_batch(batch(4, false, vec![gone]), WallTime(9))
            .drift
    );
    let left = mirror.tasks_of_interest(WallTime(9));
    assert_eq!(left.first().unwrap().id, TaskId(2));
}

#[test]
fn an_instance_sees_and_is_woken_by_no_other_instance() {
    let object = |kind: &str, namespace: &str, name: &str, spec: serde_json::Value, source| {
        let key = ObjectKey::new(kind, namespace.parse().unwrap(), name);
        ObservedObject::assumed(key, spec.into(), source)
    };
    let instance = |name: &str| {
        let instance = serde_json::json!({"name": name, "from": {"file": name}});
        let spec = serde_json::json!({"namespace": name, "instance": instance});
        object("Environment", "default", name, spec, "Environment/shops")
    };
    let web = |namespace: &str, source, instances: u32| {
        let spec = serde_json::json!({"instances": instances});
        object("Service", namespace, "web", spec, source)
    };
    let mut mirror = Mirror::default();
    let mut put = |object: ObservedObject| {
        mirror.put_object(&object.key.to_string(), Some((object, false)));
        mirror.take_wakeups()
    };
    // A watch can deliver an object before the declaration of its source.
    put(web("b", "Environment/b", 1));
    put(instance("a"));
    put(instance("b"));
    assert!(put(web("common", "dev", 1)).common);
    for instances in [1, 2] {
        let woken = put(web("a", "Environment/a", instances));
        assert!(!woken.all && !woken.common);
        assert_eq!(Vec::from_iter(woken.named), ["Environment/a"]);
    }
    let view = mirror.view_of("Environment/a");
    let namespaces = view.objects().keys().map(|it| it.namespace.as_str());
    let expected = BTreeSet::from(["a", "common", "default"]);
    assert_eq!(BTreeSet::from_iter(namespaces), expected);
    assert_eq!((view.objects().len(), view.all_objects().len()), (3, 5));
}

#[test]
fn a_commit_to_one_instance_changes_the_view_of_no_other() {
    let object =
        |kind: &str, namespace: &str, name: &str, spec: serde_json::Value, source: &str| {
            let key = ObjectKey::new(kind, namespace.parse().unwrap(), name);
            ObservedObject::assumed(key, spec.into(), source)
        };
    let web = |namespace: &str, source: &str, instances: u32| {
        let spec = serde_json::json!({"instances": instances});
        object("Service", namespace, "web", spec, source)
    };
    let record = |name: &str, branch: &str| {
        let record = SourceRecord {
            name: name.to_owned(),
            branch: branch.to_owned(),
            ..SourceRecord::default()
        };
        Row {
            kind: RowKind::Source,
            key: name.to_owned(),
            json: Some(serde_json::to_string(&record).unwrap()),
        }
    };
    let (fleet, mut mirror) = ("Environment/shops", Mirror::default());
    let sources = ["Environment/a", "Environment/b", "Environment/c"];
    let records = Vec::from_iter(sources.iter().chain([&fleet]).map(|it| record(it, "main")));
    mirror.apply_batch(batch(1, true, records), WallTime(1));
    for (name, source) in ["a", "b", "c"].into_iter().zip(sources) {
        let instance = serde_json::json!({"name": name, "from": {"file": name}});
        let spec = serde_json::json!({"namespace": name, "instance": instance});
        let declaration = object("Environment", "default", name, spec, fleet);
        mirror.assume(vec![declaration, web(name, source, 1)]);
    }
    let affected = |before: &Mirror, after: &Mirror| {
        let is_affected = |source: &&str| {
            let [old, new] = [before, after].map(|it| it.clone().view_of(source));
            !new.is_same_view(&old, source)
        };
        Vec::from_iter(sources.into_iter().filter(is_affected))
    };

    let before = mirror.clone();
    mirror.assume(vec![web("a", "Environment/a", 2)]);
    let records = vec![record(fleet, "next"), record("Environment/b", "next")];
    mirror.apply_batch(batch(2, false, records), WallTime(2));
    assert_eq!(
        affected(&before, &mirror),
        ["Environment/a", "Environment/b"]
    );

    let before = mirror.clone();
    mirror.assume(vec![web("common", "dev", 1)]);
    assert_eq!(affected(&before, &mirror), sources);
}

#[test]
fn an_environment_inherits_routes_only_from_cluster_version_5_on() {
    let key = ObjectKey::new(
        declared::ENVIRONMENT,
        Namespace::default_namespace(),
        "prod",
    );
    let spec = serde_json::json!({"overlay": "prod"});
    let mut mirror = Mirror::default();
    mirror.assume(vec![ObservedObject::assumed(key, spec.into(), "dev")]);
    for (version, is_denied) in [(None, false), (Some(4), true), (Some(5), false)] {
        mirror.set_cluster_version(version);
        let tenancy = mirror.load_options("Environment/prod").unwrap().tenancy;
        assert_eq!(tenancy.route_denial().is_some(), is_denied, "{version:?}");
    }
}
