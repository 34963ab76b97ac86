//! Several sources: what each may touch, overrides, and the history.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::declared::{MAX_SOURCES, SOURCE as KIND};
use kelson_model::history::{Change, Happening, Operation, Outcome};
use kelson_model::id::Digest;
use kelson_model::lifecycle::Ignored;
use kelson_model::object::{DesiredObject, Health, ObjectKey, PrunePolicy, Sync};
use kelson_model::overrides::{Order, SetOverride};
use kelson_model::quantity::Millis;
use kelson_model::reason::KeptReason;
use kelson_model::request::{
    Accept, DeclareSource, RecordFate, RemoveObject, SetField, SkipWorkload, SourceReport, Stage,
    StopTask,
};
use kelson_model::source::Kept;
use kelson_model::time::WallTime;
use kelson_state::authz::AccessScope;
use kelson_state::command::{Command, RecordBlobs, RecordNotified};
use kelson_state::report::{object_status, status_report};
use serde_json::{Value, json};

use crate::support::sources::{SHOP, accept, declaring, order, web, with_shop};
use crate::support::world::{
    SOURCE, World, desired, ns, revision, service, spec, through_snapshot,
};

fn refusal(world: &mut World, source: &str, objects: Vec<DesiredObject>) -> Code {
    let command = world.stage(source, objects, Vec::new());
    world.refused(command).code.known().unwrap()
}

fn newest(world: &World) -> &Happening {
    world.state.history.last().unwrap()
}

fn claim(world: &mut World, source: &str, object: &ObjectKey) {
    let kept = Kept {
        object: object.clone(),
        reason: KeptReason::OtherSource,
        message: String::new(),
    };
    world.done(Command::ReportSource(SourceReport {
        source: source.to_owned(),
        kept: vec![kept],
        ..SourceReport::default()
    }));
}

#[test]
fn a_source_sets_only_what_its_permissions_allow() {
    let mut world = with_shop(json!({"may": {"namespaces": ["shop"]}}));
    accept(&mut world, SHOP, vec![web("a")]);
    let elsewhere = desired(&service("web"), spec("a", 1));
    let reserved = desired(&ObjectKey::new("Namespace", ns("shop"), "big"), json!({}));
    for object in [elsewhere, reserved] {
        assert_eq!(
            refusal(&mut world, SHOP, vec![web("b"), object]),
            Code::BeyondRights
        );
    }
}

#[test]
fn a_source_removes_nothing_outside_its_permissions_but_may_transfer_it() {
    let mut world = with_shop(json!({}));
    let key = web("a").key;
    accept(&mut world, SHOP, vec![web("a")]);
    let narrow = json!({"may": {"namespaces": ["bank"]}});
    world.commit(vec![declaring(KIND, "shop", narrow)], Vec::new());
    let releasing = world.stage(SHOP, Vec::new(), vec![key.clone()]);
    assert_eq!(world.refused(releasing.clone()).code, Code::BeyondRights);
    claim(&mut world, SOURCE, &key);
    world.done(releasing);
    assert_eq!(world.object(&key).source.as_deref(), Some(SOURCE));
}

#[test]
fn a_source_cannot_remove_a_forbidden_object_through_a_child_source() {
    let may = |namespaces: Value| json!({"may": {"namespaces": namespaces, "kinds": ["*", KIND]}});
    let mut world = with_shop(may(json!(["bank", "shop"])));
    let below = ObjectKey::new(KIND, ns("bank"), "below");
    let deleting = json!({"may": {"namespaces": ["shop"]}, "onRemove": "delete"});
    accept(&mut world, SHOP, vec![desired(&below, deleting)]);
    accept(&mut world, "Source/bank/below", vec![web("a")]);
    let narrow = declaring(KIND, "shop", may(json!(["bank"])));
    world.commit(vec![narrow], Vec::new());
    let removal = world.stage(SHOP, Vec::new(), vec![below]);
    world.done(removal);
    assert!(world.state.is_orphan(&world.object(&web("a").key)));
}

#[test]
fn an_object_transfers_with_its_tasks_only_after_its_source_releases_it() {
    let mut world = with_shop(json!({}));
    let (key, agent) = (web("a").key, world.agent(4, 1024));
    world.commit(vec![web("a")], Vec::new());
    let task = world.launch(&key, 0, agent);
    assert_eq!(refusal(&mut world, SHOP, vec![web("b")]), Code::StalePlan);
    claim(&mut world, SHOP, &key);
    world.commit(vec![web("a")], Vec::new());
    assert_eq!(world.object(&key).source.as_deref(), Some(SOURCE));
    world.commit(Vec::new(), vec![key.clone()]);
    assert_eq!(world.object(&key).source.as_deref(), Some(SHOP));
    assert!(world.task(task).stop.is_none());
}

#[test]
fn a_transfer_appears_in_the_history_of_the_new_owner() {
    let mut world = with_shop(json!({}));
    let key = web("a").key;
    world.commit(vec![web("a")], Vec::new());
    accept(&mut world, SHOP, vec![desired(&service("a"), spec("a", 1))]);
    claim(&mut world, SHOP, &key);
    world.commit(Vec::new(), vec![key.clone()]);
    let observed = world.applied(SHOP);
    world.done(Command::ReportSource(SourceReport {
        source: SHOP.to_owned(),
        observed: observed.clone(),
        ..SourceReport::default()
    }));
    let row = newest(&world);
    assert_eq!((row.source.as_str(), &row.revision), (SHOP, &observed));
    assert_eq!(row.outcome, Outcome::Applied);
    assert_eq!(row.changes[0].object, key);
    assert_eq!(row.changes[0].operation, Operation::Transferred);
}

#[test]
fn an_object_that_two_sources_declare_is_not_transferred_to_the_held_one() {
    let mut world = with_shop(json!({}));
    let (key, held) = (web("a").key, "Source/held");
    let objects = vec![web("a"), declaring(KIND, "held", json!({}))];
    world.commit(objects, Vec::new());
    // Its applied revision differs from the one that it reports as observed.
    accept(&mut world, held, vec![desired(&service("a"), spec("a", 1))]);
    claim(&mut world, held, &key);
    claim(&mut world, SHOP, &key);
    world.commit(Vec::new(), vec![key.clone()]);
    assert_eq!(world.object(&key).source.as_deref(), Some(SHOP));
}

#[test]
fn an_object_is_not_transferred_to_a_source_without_permission() {
    let mut world = with_shop(json!({"may": {"namespaces": ["bank"]}}));
    let key = web("a").key;
    world.commit(vec![web("a")], Vec::new());
    claim(&mut world, SHOP, &key);
    world.commit(Vec::new(), vec![key.clone()]);
    assert!(!world.state.objects.contains_key(&key));
}

#[test]
fn a_removed_source_leaves_orphans_that_a_user_removes_or_another_source_adopts() {
    let mut world = with_shop(json!({}));
    let api = desired(&service("api"), spec("a", 1));
    accept(&mut world, SHOP, vec![web("a"), api.clone()]);
    let remove = || {
        Command::RemoveObject(RemoveObject {
            object: api.key.clone(),
        })
    };
    assert_eq!(world.refused(remove()).code, Code::OwnedBySource);
    let late = world.stage(SHOP, vec![web("b")], Vec::new());
    world.commit(
        Vec::new(),
        vec![ObjectKey::new(KIND, ns("default"), "shop")],
    );
    world.refused(late);
    assert!(!world.state.sources.contains_key(SHOP));
    assert!(world.state.is_orphan(&world.object(&api.key)));
    world.done(remove());
    world.commit(vec![web("a")], Vec::new());
    assert!(!world.state.is_orphan(&world.object(&web("a").key)));
    assert!(through_snapshot(&world.state) == world.state);
}

#[test]
fn on_remove_delete_deletes_only_objects_that_prune_automatically() {
    let mut world = with_shop(json!({"onRemove": "delete"}));
    let mut db = desired(&service("db"), spec("a", 1));
    db.lifecycle.prune = PrunePolicy::Confirm;
    accept(&mut world, SHOP, vec![web("a"), db.clone()]);
    world.commit(
        Vec::new(),
        vec![ObjectKey::new(KIND, ns("default"), "shop")],
    );
    let left: Vec<&ObjectKey> = world.state.objects.keys().collect();
    assert_eq!(left, [&db.key]);
}

#[test]
fn the_number_of_sources_is_limited() {
    let mut world = with_shop(json!({}));
    let many = (0..2 * MAX_SOURCES).map(|n| declaring(KIND, &format!("s{n}"), json!({})));
    assert_eq!(
        refusal(&mut world, SOURCE, many.collect()),
        Code::RequestLimitExceeded
    );
}

#[test]
fn a_suspension_and_a_pin_stop_what_was_planned_before_them_until_they_end() {
    let key = web("a").key;
    for given in [
        Order::Suspend(None),
        Order::Suspend(Some(key)),
        Order::Pin(revision(2)),
    ] {
        let mut world = with_shop(json!({}));
        accept(&mut world, SHOP, vec![web("a")]);
        let planned = world.stage(SHOP, vec![web("b")], Vec::new());
        let lasts = Some(Millis(60_000));
        world.done(Command::SetOverride(SetOverride {
            lasts,
            ..order(SHOP, given)
        }));
        world.state = through_snapshot(&world.state);
        let denial = world.refused(planned.clone()).message;
        assert!(denial.contains("it leaks"), "{denial}");
        world.wait(60_000);
        world.done(planned);
    }
}

#[test]
fn an_operator_pins_what_was_applied_and_only_an_administrator_anything_else() {
    let mut world = with_shop(json!({}));
    accept(&mut world, SHOP, vec![web("a")]);
    let wants = |revision| {
        Command::SetOverride(order(SHOP, Order::Pin(revision))).required_role(&world.state)
    };
    let applied = world.applied(SHOP).unwrap();
    assert_eq!(
        wants(applied),
        Some((Role::Operator, AccessScope::ClusterWide))
    );
    assert_eq!(
        wants(revision(99)),
        Some((Role::Admin, AccessScope::ClusterWide))
    );
}

#[test]
fn an_approval_lets_one_plan_through_once() {
    let mut world = with_shop(json!({"approve": "manual"}));
    accept(&mut world, SHOP, Vec::new());
    assert_eq!(refusal(&mut world, SHOP, vec![web("a")]), Code::StalePlan);
    let plan = Digest::of(b"plan");
    world.done(Command::SetOverride(order(
        SHOP,
        Order::Approve(plan.clone()),
    )));
    let approved = |world: &mut World| match world.stage(SHOP, vec![web("a")], Vec::new()) {
        Command::Accept(accept) => Command::Accept(Accept {
            released: vec![plan.clone()],
            ..accept
        }),
        _ => unreachable!(),
    };
    let first = approved(&mut world);
    world.done(first);
    let rows = world.state.history.iter();
    let of_plan = rows.filter(|row| row.plan.as_ref() == Some(&plan));
    let of_plan: Vec<Outcome> = of_plan.map(|row| row.outcome).collect();
    assert_eq!(of_plan, [Outcome::Overridden, Outcome::Applied]);
    let second = approved(&mut world);
    world.refused(second);
}

#[test]
fn consent_can_be_dropped_without_approval_but_not_changed() {
    let mut world = with_shop(json!({"approve": "manual"}));
    accept(&mut world, SHOP, Vec::new());
    let plan = Digest::of(b"plan");
    let approval = order(SHOP, Order::Approve(plan.clone()));
    world.done(Command::SetOverride(approval));
    let with = |world: &mut World, consent: Option<&[u8]>, released| {
        let Command::Accept(accept) = world.stage(SHOP, Vec::new(), Vec::new()) else {
            unreachable!()
        };
        Command::Accept(Accept {
            consent: consent.map(Digest::of),
            released,
            ..accept
        })
    };
    let approved = with(&mut world, Some(b"one"), vec![plan]);
    world.done(approved);
    let other = with(&mut world, Some(b"other"), Vec::new());
    world.refused(other);
    assert_eq!(refusal(&mut world, SHOP, vec![web("a")]), Code::StalePlan);
    let none = with(&mut world, None, Vec::new());
    world.done(none);
    assert_eq!(refusal(&mut world, SHOP, vec![web("a")]), Code::StalePlan);
}

#[test]
fn a_revision_is_promoted_only_while_it_has_been_healthy_for_long_enough() {
    let mut world = with_shop(json!({}));
    let environments = [
        ("staging", json!({})),
        ("prod", json!({"after": "staging", "soak": "1s"})),
    ];
    world.commit(
        environments
            .map(|(name, it)| declaring("Environment", name, it))
            .into(),
        Vec::new(),
    );
    let (staging, prod) = ("Environment/staging", "Environment/prod");
    claim(&mut world, prod, &service("none"));
    accept(&mut world, staging, vec![web("a")]);
    let revision = world.applied(staging).unwrap();
    let fate = |health| {
        Command::RecordFate(RecordFate {
            source: staging.to_owned(),
            revision: revision.clone(),
            health,
            message: String::new(),
            object: None,
        })
    };
    let soak = Some(Millis(1000));
    let promote = Command::SetOverride(SetOverride {
        soak,
        ..order(prod, Order::Promote(revision.clone()))
    });
    let denial = |world: &World| {
        let key = ObjectKey::new("Environment", ns("default"), "prod");
        object_status(&world.state, &world.object(&key)).message
    };
    world.done(fate(Health::Suspended));
    let unverified = world.refused(promote.clone()).message;
    assert!(unverified.contains("on its branch"), "{unverified}");
    for (health, left) in [
        (Health::Healthy, 1000),
        (Health::Progressing, 0),
        (Health::Healthy, 600),
    ] {
        world.done(fate(health));
        let next = match world.state.sources[staging].healthy() {
            Some((_, since)) => format!("is promoted at {}", WallTime(since.0 + left)),
            None => format!("is not promoted while it is Progressing in {staging}"),
        };
        assert!(
            denial(&world).unwrap().contains(&next),
            "{:?}",
            denial(&world)
        );
        let status = json!(status_report(&world.state, Some(&ns("shop")), WallTime(0)));
        assert!(status["sources"].to_string().contains(&next), "{status}");
        world.wait(400);
        assert_eq!(world.refused(promote.clone()).code, Code::OverrideRefused);
    }
    world.wait(600);
    world.done(promote);
    assert_eq!(denial(&world), None);
    world.commit(
        vec![declaring("Environment", "prod", json!({}))],
        Vec::new(),
    );
    assert!(
        world.state.sources[prod].overrides.is_empty(),
        "it follows its branch again"
    );
    let healthy = world
        .state
        .history
        .iter()
        .filter(|it| it.outcome == Outcome::Healthy);
    assert_eq!(healthy.count(), 1, "a task that is replaced makes no row");
}

#[test]
fn an_owners_value_in_an_ignored_field_is_no_drift_and_survives_commits() {
    let mut world = with_shop(json!({}));
    let key = web("a").key;
    let scaled = |version| {
        let mut web = web(version);
        let (path, owner) = ("/spec/instances".to_owned(), "scaler-*".to_owned());
        web.lifecycle.ignore = vec![Ignored { path, owner }];
        web
    };
    let set = |world: &mut World, who, instances: u32| {
        let path = "/spec/instances".to_owned();
        let set = SetField {
            object: key.clone(),
            path,
            value: json!(instances),
        };
        world.apply_as_user(who, Command::SetField(set));
        world.object(&key).sync()
    };
    world.commit(vec![scaled("a")], Vec::new());
    assert_eq!(set(&mut world, "scaler-1", 5), Sync::Synced);
    assert_eq!(newest(&world).outcome, Outcome::Applied);
    assert_eq!(set(&mut world, "bob", 9), Sync::OutOfSync);
    world.commit(vec![scaled("b")], Vec::new());
    assert_eq!(world.object(&key).spec.value(), spec("b", 5));
    assert!(through_snapshot(&world.state) == world.state);
}

#[test]
fn removing_an_owned_list_item_duplicates_no_other() {
    let mut world = with_shop(json!({}));
    let listing = |version| {
        let (mut web, mut listed) = (web(version), spec(version, 1));
        listed["more"] = json!(["a", "b"]);
        web.spec = listed.into();
        let (path, owner) = ("/spec/more/0".to_owned(), "ada".to_owned());
        web.lifecycle.ignore = vec![Ignored { path, owner }];
        web
    };
    let key = web("a").key;
    world.commit(vec![listing("a")], Vec::new());
    let set = SetField {
        object: key.clone(),
        path: "/spec/more/0".to_owned(),
        value: json!(null),
    };
    world.apply_as_user("ada", Command::SetField(set));
    assert_eq!(world.object(&key).sync(), Sync::OutOfSync);
    world.commit(vec![listing("b")], Vec::new());
    assert_eq!(world.object(&key).spec.value()["more"], json!(["a", "b"]));
}

#[test]
fn the_history_is_bounded_in_rows_and_in_changes_at_the_cost_of_the_source_that_has_most() {
    let mut world = with_shop(json!({}));
    accept(&mut world, SHOP, vec![web("a")]);
    for _ in 0..Happening::MAX_ROWS + 10 {
        world.done(Command::SetOverride(order(SOURCE, Order::Pin(revision(1)))));
    }
    assert_eq!(world.state.history.len(), Happening::MAX_ROWS);
    for source in [SOURCE, SHOP] {
        let applied = world.applied(source).unwrap();
        assert!(world.state.has_applied(source, &applied), "{source}");
    }
    let earlier = world.state.hashed();
    let many =
        (0..2 * Happening::MAX_CHANGES).map(|n| declaring("Note", &format!("n{n}"), json!({})));
    accept(&mut world, SHOP, many.collect());
    let last = world.state.history.last().unwrap();
    assert_eq!(
        (last.changes.len(), last.more),
        (Happening::MAX_CHANGES, 1000)
    );
    // A row was evicted from the middle.
    assert_eq!(world.state.hashed_from(&earlier).hash(), world.state.hash());
}

#[test]
fn a_planned_transfer_does_not_delete_an_object_that_no_source_declares_any_more() {
    let mut world = with_shop(json!({}));
    world.commit(vec![web("a")], Vec::new());
    let Command::Accept(accept) = world.stage(SOURCE, Vec::new(), vec![web("a").key]) else {
        unreachable!()
    };
    world.refused(Command::Accept(Accept {
        transfers: 1,
        ..accept
    }));
}

#[test]
fn a_source_whose_parent_was_removed_sets_and_removes_nothing() {
    let mut world = with_shop(json!({"may": {"kinds": ["*", KIND]}}));
    accept(&mut world, SHOP, vec![declaring(KIND, "child", json!({}))]);
    accept(&mut world, "Source/child", vec![web("a")]);
    world.commit(
        Vec::new(),
        vec![ObjectKey::new(KIND, ns("default"), "shop")],
    );
    let removing = world.stage("Source/child", Vec::new(), vec![web("a").key]);
    assert!(world.refused(removing).message.contains("orphan"));
}

#[test]
fn the_secrets_of_a_source_are_in_use_and_their_files_are_kept() {
    let mut world = with_shop(json!({}));
    let [key, hook] = [&b"key"[..], &b"hook"[..]].map(Digest::of);
    let blobs = vec![(key.clone(), 9), (hook.clone(), 9)];
    world.done(Command::RecordBlobs(RecordBlobs { blobs }));
    let git = json!({
        "auth": {"secretRef": "key", "digest": key},
        "webhookSecret": {"secretRef": "hook", "digest": hook},
    });
    world.commit(
        vec![declaring(KIND, "shop", json!({"git": git}))],
        Vec::new(),
    );
    assert_eq!(world.state.secrets_in_use().len(), 2);
    assert!(
        world
            .state
            .referenced_blobs()
            .is_superset(&[key, hook].into())
    );
}

#[test]
fn an_expired_override_gets_one_history_row() {
    let mut world = with_shop(json!({}));
    accept(&mut world, SHOP, vec![web("a")]);
    world.done(Command::SetOverride(SetOverride {
        lasts: Some(Millis(1000)),
        ..order(SHOP, Order::Suspend(None))
    }));
    for (wait, rows) in [(999, 0), (1, 1), (1, 1)] {
        world.wait(wait);
        claim(&mut world, SHOP, &service("none"));
        let all = world.state.history.iter();
        assert_eq!(all.filter(|it| it.outcome == Outcome::Lifted).count(), rows);
        assert_eq!(world.state.sources[SHOP].overrides.len(), 1 - rows);
    }
}

#[test]
fn a_history_row_names_the_changed_fields_or_their_parents_if_there_are_too_many() {
    let mut world = with_shop(json!({}));
    let mut fields = |spec: Value| {
        accept(&mut world, SHOP, vec![declaring("Note", "n", spec)]);
        newest(&world).changes[0].fields.join(" ")
    };
    assert_eq!(fields(json!({"a": {"b": 1, "c": 1}, "gone": 1})), "");
    let some = json!({"a": {"b": 1, "c": [2], "d/e": 2}});
    assert_eq!(fields(some), "/spec/a/c /spec/a/d~1e /spec/gone");
    let many = (0..=Change::MAX_FIELDS).map(|n| (n.to_string(), json!(1)));
    let many = Value::Object(many.collect());
    assert_eq!(fields(json!({"a": many, "z": 1})), "/spec/a /spec/z");
    let long = "x".repeat(Change::MAX_POINTER);
    assert_eq!(fields(json!({long: 1})), "/spec");
}

#[test]
fn a_manual_change_has_a_history_row_with_its_principal_and_no_value() {
    let mut world = with_shop(json!({}));
    let (key, agent) = (web("a").key, world.agent(4, 1024));
    world.commit(vec![web("a")], Vec::new());
    let task = world.launch(&key, 0, agent);
    world.set_manually(&key, "/spec/word", json!("canary"));
    let row = newest(&world);
    assert_eq!((row.outcome, &*row.source), (Outcome::Edited, SOURCE));
    assert_eq!(row.by.actor, "alice");
    assert_eq!(row.changes[0].fields, ["/spec/word"]);
    assert!(!json!(row).to_string().contains("canary"));
    let skip = SkipWorkload {
        object: key,
        skips: true,
    };
    let object = declaring(KIND, "zoo", json!({}));
    for (who, command) in [
        ("bob", Command::StopTask(StopTask { task })),
        ("cy", Command::SkipWorkload(skip)),
        (
            "di",
            Command::DeclareSource(Box::new(DeclareSource { object })),
        ),
    ] {
        world.apply_as_user(who, command);
        let row = newest(&world);
        assert_eq!((row.outcome, &*row.by.actor), (Outcome::Edited, who));
    }
    world.apply_as_user("eve", Command::StopTask(StopTask { task }));
    assert_eq!(newest(&world).by.actor, "di", "it was asked to end already");
    assert!(through_snapshot(&world.state) == world.state);
}

#[test]
fn the_notification_cursor_only_increases_and_is_stored() {
    let mut world = with_shop(json!({}));
    for number in [2, 1] {
        world.done(Command::RecordNotified(RecordNotified { number }));
    }
    assert_eq!(through_snapshot(&world.state).notified_through, 2);
}

#[test]
fn the_revision_that_adopts_a_manual_change_lists_it_also_after_a_suspension() {
    let key = web("a").key;
    for is_late in [false, true] {
        let mut world = with_shop(json!({}));
        accept(&mut world, SHOP, vec![web("a")]);
        world.set_manually(&key, "/spec/instances", json!(2));
        let taking = world.stage(SHOP, vec![desired(&key, spec("a", 2))], Vec::new());
        let Command::Accept(mut taking) = taking else {
            unreachable!()
        };
        if is_late {
            // The revision is applied without the object first.
            world.done(Command::Accept(Accept {
                parts: 0,
                objects: 0,
                ..taking.clone()
            }));
            world.done(Command::Stage(Stage {
                source: SHOP.to_owned(),
                revision: taking.revision.clone(),
                part: 0,
                objects: vec![desired(&key, spec("a", 2))],
                prune: Vec::new(),
            }));
            taking.previous = world.applied(SHOP);
        }
        world.done(Command::Accept(taking));
        let row = newest(&world);
        assert_eq!(
            (row.outcome, row.changes[0].generation),
            (Outcome::Applied, 2)
        );
        assert_eq!(row.changes[0].fields, ["/spec/instances"]);
    }
}

#[test]
fn a_revert_is_one_generation_with_one_row_and_needs_the_role_for_what_it_changes() {
    let mut world = with_shop(json!({}));
    let key = web("a").key;
    accept(&mut world, SHOP, vec![web("a")]);
    world.set_manually(&key, "/spec/instances", json!(2));
    world.set_manually(&key, "/spec/run/command", json!("b"));
    let revert = |object: &ObjectKey| {
        Command::SetField(SetField {
            object: object.clone(),
            path: "/spec".to_owned(),
            value: Value::Null,
        })
    };
    world.done(revert(&key));
    let (object, row) = (world.object(&key), newest(&world));
    assert_eq!((object.sync(), object.generation), (Sync::Synced, 4));
    assert_eq!(object.spec.value(), spec("a", 1));
    assert_eq!(row.outcome, Outcome::Restored);
    assert_eq!(
        row.changes[0].fields,
        ["/spec/instances", "/spec/run/command"]
    );
    assert_eq!(world.refused(revert(&key)).code, Code::UnsettableField);

    let birds = declaring("Framework", "birds", json!({}));
    let key = birds.key.clone();
    world.commit(vec![birds], Vec::new());
    for (path, role) in [
        ("/spec/digest", Role::Operator),
        ("/spec/certified", Role::Admin),
    ] {
        world.set_manually(&key, path, json!({}));
        assert_eq!(revert(&key).required_role(&world.state).unwrap().0, role);
    }
}
