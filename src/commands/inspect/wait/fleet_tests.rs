//! Tests of a wait for a fleet and its instances.
#![expect(clippy::unwrap_used, reason = "tests")]

use std::time::Duration;

use kelson_model::object::Namespace;
use kelson_model::overrides::{Order, Override};
use kelson_model::principal::Principal;
use kelson_model::report::StatusReport;
use kelson_model::time::WallTime;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::sources::SourceSelector;
use super::verdict::{Verdict, WaitCondition, Wanted};

const OLD: &str = "1111111111111111111111111111111111111111";
const REVISION: &str = "2222222222222222222222222222222222222222";

/// The verdict for the fleet `shops`, after waiting for some seconds.
fn verdict(kept: &Value, overrides: &[Override], objects: &[Value], seconds: u64) -> Verdict {
    let fleet = json!({"name": "Environment/shops", "branch": "main", "observed": REVISION,
        "applied": REVISION, "sync": "Synced", "health": "Healthy", "errors": [],
        "isFleet": true, "kept": kept});
    let instance = json!({"name": "Environment/shops-a", "branch": "main", "observed": REVISION,
        "applied": REVISION, "sync": "Synced", "errors": [], "overrides": overrides,
        "instance": {"fleet": "Environment/shops", "revision": REVISION}});
    let report = json!({"apiVersion": "kelson/v1", "kind": "Status", "index": 1,
        "source": fleet, "sources": [fleet, instance], "objects": objects});
    let mut report: StatusReport = serde_json::from_value(report).unwrap();
    let sources = SourceSelector {
        named: Some("shops"),
        namespace: Namespace::default_namespace(),
        repository: None,
        is_implied: false,
        started: Instant::now() - Duration::from_secs(seconds),
    };
    let condition = WaitCondition {
        target: None,
        what: Wanted::Healthy,
        revision: Some(REVISION),
        namespace: None,
        includes_revision: &|other| other == REVISION,
    };
    sources.evaluate(&mut report, &condition).unwrap()
}

#[test]
fn a_stop_is_final_only_once_the_fleet_has_had_time_to_see_an_earlier_command() {
    let object = json!({"kind": "Environment", "namespace": "default", "name": "shops-b"});
    let kept = json!([{"object": object, "reason": "StepStopped", "message": "it has stopped"}]);
    let (early, late) = (verdict(&kept, &[], &[], 0), verdict(&kept, &[], &[], 11));
    assert!(matches!(early, Verdict::Pending(_)), "{early:?}");
    assert!(matches!(late, Verdict::Failed(_)), "{late:?}");
}

#[test]
fn a_failed_instance_does_not_count_once_it_is_suspended() {
    let degraded = |kind: &str, name: &str, source: &str, rollout: Value| {
        json!({"kind": kind, "namespace": "default", "name": name, "source": source,
            "generation": 2, "revision": REVISION, "sync": "Synced", "health": "Degraded",
            "tasks": {"desired": 1, "running": 1, "healthy": 1}, "rollout": rollout})
    };
    let rolled_back = json!({"state": "rolledBack"});
    let objects = [
        degraded("Environment", "shops-a", "Environment/shops", Value::Null),
        degraded("Service", "web", "Environment/shops-a", rolled_back),
    ];
    let suspension = Override {
        order: Order::Suspend(None),
        by: Principal::new("alice", "cli"),
        reason: "continue without it".to_owned(),
        at: WallTime(0),
        lasts: None,
        by_team: false,
    };
    let failed = verdict(&json!([]), &[], &objects, 0);
    assert!(matches!(failed, Verdict::Failed(_)), "{failed:?}");
    let suspended = verdict(&json!([]), &[suspension], &objects, 0);
    assert_eq!(suspended, Verdict::Satisfied);
}

/// The verdict for `dev`, its fleet `shops` and the instance `shops-a`. They are healthy at the
/// awaited revision, apart from the given fields of the fleet and the instance.
fn verdict_of(
    (named, what): (Option<&str>, Wanted),
    (fleet, instance): (&Value, &Value),
    objects: &[Value],
) -> Verdict {
    let source = |parts: [&Value; 2]| {
        let mut source = json!({"branch": "main", "observed": REVISION, "applied": REVISION,
            "sync": "Synced", "health": "Healthy", "errors": []});
        for part in parts {
            let fields = part.as_object().unwrap().clone();
            source.as_object_mut().unwrap().extend(fields);
        }
        source
    };
    let dev = source([&json!({"name": "dev"}), &json!({})]);
    let fleet = source([
        &json!({"name": "Environment/shops", "isFleet": true}),
        fleet,
    ]);
    let own = json!({"name": "Environment/shops-a",
        "instance": {"fleet": "Environment/shops", "revision": REVISION}});
    let instance = source([&own, instance]);
    let report = json!({"apiVersion": "kelson/v1", "kind": "Status", "index": 1,
        "source": dev, "sources": [dev, fleet, instance], "objects": objects});
    let mut report: StatusReport = serde_json::from_value(report).unwrap();
    let sources = SourceSelector {
        named,
        namespace: Namespace::default_namespace(),
        repository: None,
        is_implied: false,
        started: Instant::now() - Duration::from_secs(60),
    };
    let condition = WaitCondition {
        target: None,
        what,
        revision: Some(REVISION),
        namespace: None,
        includes_revision: &|other| other == REVISION,
    };
    sources.evaluate(&mut report, &condition).unwrap()
}

#[test]
fn only_a_hold_or_error_of_the_awaited_revision_ends_the_wait_immediately() {
    let held = json!({"reason": "PruneGuard", "confirm": "kelson confirm", "message": ""});
    let errors = json!([{"code": kelson_model::code::Code::UnknownField, "file": "web.yaml",
        "line": 1, "column": 1, "message": "", "hint": ""}]);
    for (field, value) in [("held", held), ("errors", errors)] {
        for named in ["shops", "shops-a"] {
            let of = |fleet_observed: &str, assigned: &str| {
                let instance = json!({field: value, "observed": assigned, "applied": null,
                    "instance": {"fleet": "Environment/shops", "revision": assigned}});
                let fleet = json!({"observed": fleet_observed});
                verdict_of((Some(named), Wanted::Healthy), (&fleet, &instance), &[])
            };
            let is_final = |it: &Verdict| matches!(it, Verdict::Held(..) | Verdict::Failed(_));
            let unprocessed = of(OLD, OLD);
            assert!(
                matches!(unprocessed, Verdict::Pending(_)),
                "{unprocessed:?}"
            );
            let superseded = of(REVISION, OLD);
            assert!(
                !is_final(&superseded) && superseded != Verdict::Satisfied,
                "{superseded:?}"
            );
            let own = of(REVISION, REVISION);
            assert!(is_final(&own), "{own:?}");
        }
    }
}

#[test]
fn an_unconfirmed_deletion_ends_the_waits_that_it_blocks() {
    let held = json!({"reason": "PruneConfirm", "confirm": "kelson confirm", "message": ""});
    let objects = [
        json!({"kind": "Environment", "namespace": "default", "name": "shops",
        "source": "dev", "generation": 1, "revision": REVISION, "sync": "Synced",
        "health": "Degraded", "reason": "PruneConfirm",
        "tasks": {"desired": 0, "running": 0, "healthy": 0}}),
    ];
    let of = |named, what, observed: &str| {
        let fleet =
            json!({"observed": observed, "sync": "OutOfSync", "held": held, "holds": [held]});
        verdict_of((named, what), (&fleet, &json!({})), &objects)
    };
    for (named, what) in [(None, Wanted::Healthy), (Some("shops"), Wanted::Synced)] {
        let (current, stale) = (of(named, what, REVISION), of(named, what, OLD));
        assert!(matches!(current, Verdict::Held(_, Some(_))), "{current:?}");
        assert!(matches!(stale, Verdict::Pending(_)), "{stale:?}");
    }
    assert_eq!(of(None, Wanted::Synced, REVISION), Verdict::Satisfied);
}

#[test]
fn an_unhealthy_fleet_names_the_instance_that_causes_it() {
    let pin = Override {
        order: Order::Pin(OLD.parse().unwrap()),
        by: Principal::new("alice", "cli"),
        reason: "bad release".to_owned(),
        at: WallTime(0),
        lasts: None,
        by_team: false,
    };
    let web = json!({"kind": "Service", "namespace": "shops/a", "name": "web"});
    let rolled_back = json!({"applied": OLD, "overrides": [pin],
        "waiting": {"revision": REVISION, "restores": [web]}});
    let fleet = json!({"health": "Degraded"});
    for instance in [rolled_back, json!({"health": "Degraded"})] {
        let verdict = verdict_of((Some("shops"), Wanted::Healthy), (&fleet, &instance), &[]);
        let is_named = matches!(&verdict, Verdict::Pending(why) if why.contains("shops-a"));
        assert!(is_named, "{verdict:?}");
    }
}
