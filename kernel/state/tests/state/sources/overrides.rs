//! Who may change an override, what a change must have seen, and what an override covers.

use kelson_model::code::Code;
use kelson_model::declared::ApprovalMode;
use kelson_model::id::Revision;
use kelson_model::outlook::{Outlook, WaitingRevision};
use kelson_model::overrides::{Order, SetOverride};
use kelson_model::principal::Principal;
use kelson_model::request::{RestartWorkload, SetField, SourceReport, StopTask};
use kelson_model::rollback::UndoRollout;
use kelson_state::command::{CallFramework, Command};
use kelson_state::{Entry, Reply, RequestOrigin};
use serde_json::json;

use crate::support::sources::{SHOP, accept, declaring, order, shop_in, web, with_shop};
use crate::support::world::{World, ns, revision, through_snapshot};

const PROD: &str = "Environment/prod";

fn set(world: &mut World, source: &str, it: Order) {
    world.wait(1);
    world.done(Command::SetOverride(order(source, it)));
}

/// Lifts the newest override of a source.
fn lift(world: &World, source: &str, anyway: bool) -> Command {
    let seen = world.source(source).overrides.last().unwrap();
    Command::SetOverride(SetOverride {
        anyway,
        ..SetOverride::lifting(source, seen)
    })
}

fn report_outlook(world: &mut World, source: &str, outlook: Outlook) {
    world.done(Command::ReportSource(SourceReport {
        source: source.to_owned(),
        outlook,
        ..SourceReport::default()
    }));
}

/// `shop` has run `web` v1 and v2, and is pinned to v1 again. Returns the two revisions.
fn rolled_back() -> (World, Revision, Revision) {
    let mut world = with_shop(json!({}));
    let [good, bad] = ["v1", "v2"].map(|it| {
        accept(&mut world, SHOP, vec![web(it)]);
        world.applied(SHOP).unwrap()
    });
    set(&mut world, SHOP, Order::Pin(good.clone()));
    world.accept_at(SHOP, &good, vec![web("v1")]);
    (world, good, bad)
}

/// `prod` reads `shop` and runs `web`.
fn with_environment(source: serde_json::Value, mut own: serde_json::Value) -> World {
    let mut world = with_shop(source);
    own["source"] = json!("shop");
    world.commit(vec![declaring("Environment", "prod", own)], Vec::new());
    report_outlook(&mut world, SHOP, Outlook::default());
    world
}

fn scale(instances: u32) -> Command {
    Command::SetField(SetField {
        object: web("").key,
        path: "/spec/instances".to_owned(),
        value: json!(instances),
    })
}

/// The code with which a team's request is refused, if it is.
fn by_team(world: &mut World, mut command: Command) -> Option<Code> {
    if let Command::SetOverride(set) = &mut command {
        set.by_team = true;
    }
    let entry = Entry {
        asked: Some(RequestOrigin {
            rules_revision: world.state.rules,
            from: None,
            by_team: true,
            ..RequestOrigin::default()
        }),
        ..world.entry(Principal::new("alice", "cli"), command)
    };
    match world.apply_entry(&entry) {
        Reply::Refused(refusal) => refusal.code.known(),
        _ => None,
    }
}

#[test]
fn a_team_lifts_or_replaces_only_the_pins_and_suspensions_of_a_team() {
    let mut world = with_shop(json!({}));
    accept(&mut world, SHOP, vec![web("v1")]);
    for it in [
        Order::Pin(world.applied(SHOP).unwrap()),
        Order::Suspend(None),
    ] {
        let command = |by_team, lifts| {
            Command::SetOverride(SetOverride {
                by_team,
                lifts,
                ..order(SHOP, it.clone())
            })
        };
        let (team, operator) = (|lifts| command(true, lifts), |lifts| command(false, lifts));
        world.done(team(false));
        assert!(through_snapshot(&world.state).sources[SHOP].overrides[0].by_team);
        world.done(team(true));
        world.done(operator(false));
        for lifts in [false, true] {
            assert_eq!(world.refused(team(lifts)).code, Code::Denied);
        }
        world.done(operator(true));
    }
}

#[test]
fn a_team_changes_nothing_that_an_operator_has_pinned_or_suspended() {
    let key = web("").key;
    for (source, it) in [
        (PROD, None),
        (PROD, Some(Order::Suspend(None))),
        (PROD, Some(Order::Suspend(Some(key.clone())))),
        (SHOP, Some(Order::Suspend(None))),
    ] {
        let mut world = with_environment(json!({"git": {"url": "u"}}), json!({}));
        accept(&mut world, PROD, vec![web("v1")]);
        accept(&mut world, PROD, vec![web("v2")]);
        let agent = world.agent(4, 1024);
        let task = world.launch(&key, 0, agent);
        let it = it.unwrap_or(Order::Pin(world.applied(PROD).unwrap()));
        set(&mut world, source, it.clone());
        let object = key.clone();
        let changes = [
            Command::UndoRollout(UndoRollout {
                object: key.clone(),
                generation: 2,
                to: 1,
                reason: String::new(),
                release: 0,
                anyway: true,
            }),
            scale(3),
            Command::RestartWorkload(RestartWorkload { object }),
            Command::StopTask(StopTask { task }),
            Command::CallFramework(CallFramework {
                framework: "service".to_owned(),
                namespace: ns("shop"),
                verb: "promote".to_owned(),
                arguments: json!({"name": "Service/web"}).to_string(),
            }),
            Command::SetOverride(order(PROD, Order::Suspend(Some(key.clone())))),
        ];
        for command in changes.iter().cloned().chain([lift(&world, source, true)]) {
            let name = command.name();
            assert_eq!(
                by_team(&mut world, command),
                Some(Code::Denied),
                "{name}: {it}"
            );
        }
        world.done(lift(&world, source, false));
        for command in changes {
            let name = command.name();
            assert_eq!(by_team(&mut world, command), None, "{name}");
        }
    }
}

#[test]
fn only_the_override_that_the_user_saw_is_lifted() {
    let mut world = with_shop(json!({}));
    accept(&mut world, SHOP, vec![web("v1")]);
    let pin = |number| Order::Pin(revision(number));
    for (seen, newer) in [
        (pin(1), pin(2)),
        (pin(1), pin(1)),
        (Order::Suspend(None), Order::Suspend(None)),
    ] {
        set(&mut world, SHOP, seen);
        let stale = lift(&world, SHOP, true);
        set(&mut world, SHOP, newer);
        assert_eq!(world.refused(stale).code, Code::StalePlan);
        world.done(lift(&world, SHOP, false));
    }
}

#[test]
fn an_unpin_waits_for_a_revision_without_the_rolled_back_release() {
    let (mut world, _, bad) = rolled_back();
    let waiting = |restores| Outlook {
        waiting: Some(Box::new(WaitingRevision {
            revision: bad.clone(),
            by: None,
            restores,
        })),
        ..Outlook::default()
    };
    world.state = through_snapshot(&world.state);
    let unread = world.refused(lift(&world, SHOP, false));
    assert_eq!(unread.code, Code::WouldUndo);
    report_outlook(&mut world, SHOP, waiting(vec![web("").key]));
    let refusal = world.refused(lift(&world, SHOP, false));
    assert!(refusal.message.ends_with("Service shop/web"), "{refusal}");
    let tip = revision(99);
    let mut unapplied = waiting(vec![web("").key]);
    unapplied.waiting.as_mut().unwrap().revision = tip.clone();
    report_outlook(&mut world, SHOP, unapplied);
    let pin = Command::SetOverride(order(SHOP, Order::Pin(tip)));
    assert_eq!(world.refused(pin).code, Code::WouldUndo);
    report_outlook(&mut world, SHOP, waiting(Vec::new()));
    world.done(lift(&world, SHOP, false));

    let (mut world, ..) = rolled_back();
    world.done(lift(&world, SHOP, true));
}

#[test]
fn a_rolled_back_release_is_pinned_only_on_request_and_is_then_forgotten() {
    let (mut world, good, bad) = rolled_back();
    let pin = order(SHOP, Order::Pin(bad.clone()));
    let refusal = world.refused(Command::SetOverride(pin.clone()));
    assert_eq!(refusal.code, Code::WouldUndo);
    let anyway = true;
    world.done(Command::SetOverride(SetOverride { anyway, ..pin }));
    world.accept_at(SHOP, &bad, vec![web("v2")]);
    assert_eq!(world.source(SHOP).rolled_back, []);
    set(&mut world, SHOP, Order::Pin(good));
}

#[test]
fn a_resume_waits_until_git_has_the_latest_manual_change() {
    let key = web("").key;
    for (source, object) in [(PROD, Some(key.clone())), (PROD, None), (SHOP, None)] {
        let mut world = with_environment(json!({"git": {"url": "u"}}), json!({}));
        accept(&mut world, PROD, vec![web("v1")]);
        set(&mut world, source, Order::Suspend(object));
        for instances in [4, 8] {
            world.done(scale(instances));
            let refusal = world.refused(lift(&world, source, false));
            assert_eq!(refusal.code, Code::WouldUndo);
            let committed = vec![(key.clone(), world.object(&key).generation)];
            report_outlook(
                &mut world,
                PROD,
                Outlook {
                    committed,
                    ..Outlook::default()
                },
            );
        }
        world.done(lift(&world, source, false));
    }
}

#[test]
fn an_environment_obeys_the_suspension_of_its_source_but_can_be_rolled_back() {
    let mut world = with_environment(json!({"git": {"url": "u"}}), json!({}));
    accept(&mut world, PROD, vec![web("v1")]);
    let good = world.applied(PROD).unwrap();
    accept(&mut world, PROD, vec![web("v2")]);
    set(&mut world, SHOP, Order::Suspend(None));
    let next = world.stage(PROD, vec![web("v3")], Vec::new());
    assert!(world.refused(next).message.starts_with("suspended"));
    set(&mut world, PROD, Order::Pin(good.clone()));
    world.accept_at(PROD, &good, vec![web("v1")]);
}

#[test]
fn an_environment_has_the_gates_of_its_source_unless_it_sets_its_own() {
    let windows = json!([{"deny": "0 0 * * 5", "duration": "24h"}]);
    let gated =
        json!({"git": {"url": "u"}, "approve": "manual", "apply": "atomic", "windows": windows});
    let mut world = with_environment(gated.clone(), json!({}));
    let [source, inherited] = [SHOP, PROD].map(|it| world.state.declaration(it).unwrap());
    assert_eq!(
        (inherited.approve, inherited.apply, inherited.windows),
        (ApprovalMode::Manual, source.apply, source.windows)
    );
    let unapproved = world.stage(PROD, vec![web("v1")], Vec::new());
    assert!(
        world
            .refused(unapproved)
            .message
            .contains("not been approved")
    );

    let mut world = with_environment(gated, json!({"approve": "auto", "windows": []}));
    let own = world.state.declaration(PROD).unwrap();
    assert_eq!((own.windows.len(), own.apply), (0, source.apply));
    accept(&mut world, PROD, vec![web("v1")]);
}

#[test]
fn a_pin_from_before_the_upgrade_is_lifted_only_on_request() {
    let mut world = shop_in(World::at(4), json!({}));
    accept(&mut world, SHOP, vec![web("v1")]);
    let good = world.applied(SHOP).unwrap();
    set(&mut world, SHOP, Order::Pin(good));
    world.raise(5);
    let waiting = Some(Box::new(WaitingRevision {
        revision: revision(99),
        by: None,
        restores: Vec::new(),
    }));
    report_outlook(
        &mut world,
        SHOP,
        Outlook {
            waiting,
            ..Outlook::default()
        },
    );
    let refusal = world.refused(lift(&world, SHOP, false));
    assert_eq!(refusal.code, Code::WouldUndo);
    world.done(lift(&world, SHOP, true));
}

#[test]
fn the_owner_of_an_ignored_count_still_sets_it_under_an_operators_suspension() {
    let mut world = with_shop(json!({}));
    let mut scaled = web("v1");
    let ignore = json!([{"path": "/spec/instances", "owner": "alice"}]);
    scaled.lifecycle.ignore = serde_json::from_value(ignore).unwrap();
    accept(&mut world, SHOP, vec![scaled]);
    set(&mut world, SHOP, Order::Suspend(None));
    assert_eq!(by_team(&mut world, scale(3)), None);
}
