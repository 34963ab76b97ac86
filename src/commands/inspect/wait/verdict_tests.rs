//! Tests of the verdicts of `kelson wait`.
#![expect(clippy::unwrap_used, reason = "tests")]
use super::*;
use crate::commands::inspect::wait::sources::SourceSelector;
use kelson_model::overrides::{Order, Override};
use kelson_model::principal::Principal;
use kelson_model::time::WallTime;
use serde_json::json;

const OLD: &str = "1111111111111111111111111111111111111111";
const NEW: &str = "2222222222222222222222222222222222222222";
const NEWER: &str = "3333333333333333333333333333333333333333";

fn report(source: serde_json::Value, object: serde_json::Value) -> StatusReport {
    let mut own = json!({"name": "dev", "branch": "main", "observed": NEW, "applied": NEW, "sync": "Synced", "held": null, "errors": []});
    let mut web = json!({"kind": "Service", "namespace": "shop", "name": "web", "generation": 2, "revision": NEW, "sync": "Synced",
            "health": "Healthy", "reason": null, "message": null, "origin": {"file": "web.yaml", "line": 1},
            "tasks": {"desired": 1, "running": 1, "healthy": 1}, "rollout": {"state": "complete"}});
    for (into, from) in [(&mut own, source), (&mut web, object)] {
        for (name, value) in from.as_object().unwrap() {
            into[name] = value.clone();
        }
    }
    serde_json::from_value(json!({"apiVersion": "kelson/v1", "kind": "Status", "index": 1, "source": own, "objects": [web]}))
            .unwrap()
}

fn verdict_for(report: &StatusReport, target: Option<&str>, what: Wanted) -> Verdict {
    let target: Option<Target> = target.map(|text| text.parse().unwrap());
    let question = WaitCondition {
        target: target.as_ref(),
        what,
        revision: Some(NEW),
        namespace: None,
        includes_revision: &|other| other == NEW || other == NEWER,
    };
    evaluate(report, &question).unwrap()
}

fn fault() -> serde_json::Value {
    json!([{"code": Code::UnknownField, "file": "web.yaml", "line": 1, "column": 1, "message": "", "hint": ""}])
}

#[test]
fn a_healthy_object_at_the_wanted_revision_satisfies_the_wait() {
    let report = report(json!({}), json!({}));
    assert_eq!(
        verdict_for(&report, Some("web"), Wanted::Healthy),
        Verdict::Satisfied
    );
    assert_eq!(
        verdict_for(&report, None, Wanted::Synced),
        Verdict::Satisfied
    );
    assert!(matches!(
        verdict_for(&report, Some("web"), Wanted::Gone),
        Verdict::Pending(_)
    ));
    assert_eq!(
        verdict_for(&report, Some("api"), Wanted::Gone),
        Verdict::Satisfied
    );
    assert!(matches!(
        verdict_for(&report, Some("api"), Wanted::Healthy),
        Verdict::Pending(_)
    ));
}

#[test]
fn an_error_in_another_file_fails_the_wait_if_the_object_was_skipped() {
    for (name, reason, count, revision, fails) in [
        ("web", "FaultsElsewhere", 1, OLD, true),
        ("web", "BadFile", 1, OLD, true),
        ("web", "DriftReported", 1, OLD, false),
        ("api", "FaultsElsewhere", 1, OLD, false),
        ("api", "FaultsElsewhere", 160, OLD, true),
        ("api", "FaultsElsewhere", 160, NEW, false),
        ("worker", "FaultsElsewhere", 160, OLD, false),
    ] {
        let object = json!({"kind": "Service", "namespace": "shop", "name": name});
        let kept = vec![json!({"object": object, "reason": reason, "message": ""}); count];
        let web = json!({"revision": revision, "origin": {"file": "valid.yaml", "line": 1}});
        let report = report(json!({"errors": fault(), "kept": kept}), web);
        for what in [Wanted::Healthy, Wanted::Synced] {
            let verdict = verdict_for(&report, Some("web"), what);
            assert_eq!(
                matches!(verdict, Verdict::Failed(_)),
                fails,
                "{name} {reason} {count}: {verdict:?}"
            );
        }
    }
}

#[test]
fn a_failure_ends_the_wait_unless_its_fix_is_pending() {
    let api = json!({"kind": "Service", "namespace": "shop", "name": "api"});
    let source = json!({"kept": [{"object": api, "reason": "WaitsForOthers", "message": ""}]});
    for (sync, is_final) in [("Synced", true), ("OutOfSync", false)] {
        let failed =
            json!({"sync": sync, "health": "Degraded", "rollout": {"state": "rolledBack"}});
        let verdict = verdict_for(&report(source.clone(), failed), None, Wanted::Healthy);
        assert_eq!(
            matches!(verdict, Verdict::Failed(_)),
            is_final,
            "{verdict:?}"
        );
    }
}

#[test]
fn a_closed_window_holds_only_unreleased_objects() {
    let api = json!({"kind": "Service", "namespace": "shop", "name": "api"});
    let held = json!({"reason": "Window", "confirm": null, "message": "it is Friday"});
    let kept = json!([{"object": api, "reason": "WaitsForOthers", "message": ""}]);
    let source = json!({"sync": "OutOfSync", "held": held, "holds": [held], "kept": kept});
    let report = report(source, json!({}));
    for target in [None, Some("api")] {
        let verdict = verdict_for(&report, target, Wanted::Healthy);
        let is_held = matches!(&verdict, Verdict::Held(why, None) if why.contains("Friday"));
        assert!(is_held, "{verdict:?}");
    }
    assert_eq!(
        verdict_for(&report, Some("web"), Wanted::Healthy),
        Verdict::Satisfied
    );
}

#[test]
fn a_pending_change_to_a_suspended_object_fails_the_wait() {
    let web = ObjectKey::new("Service", "shop".parse().unwrap(), "web");
    let suspension = Override {
        order: Order::Suspend(Some(web.clone())),
        by: Principal::new("alice", "cli"),
        reason: "load".to_owned(),
        at: WallTime(0),
        lasts: None,
        by_team: false,
    };
    let kept = json!([{"object": web, "reason": "Suspended", "message": suspension.to_string()}]);
    let is_no = |overrides: &[Override], wanted: &str| {
        let source = json!({"health": "Progressing", "kept": kept, "overrides": overrides});
        let mut report = report(source, json!({"source": "dev"}));
        report.sources = report.source.iter().cloned().collect();
        let sources = SourceSelector {
            named: Some("dev"),
            namespace: kelson_model::object::Namespace::default_namespace(),
            repository: None,
            is_implied: false,
            started: tokio::time::Instant::now(),
        };
        let question = WaitCondition {
            target: None,
            what: Wanted::Healthy,
            revision: Some(wanted),
            namespace: None,
            includes_revision: &|other| other == wanted,
        };
        let verdict = sources.evaluate(&mut report, &question).unwrap();
        matches!(verdict, Verdict::Failed(why) if why.ends_with("load"))
    };
    let suspended = [suspension];
    assert!(is_no(&suspended, NEW));
    assert!(!is_no(&suspended, NEWER), "that one may take it back");
    assert!(!is_no(&[], NEW), "it was resumed a moment ago");
}

#[test]
fn an_object_is_not_healthy_until_the_pinned_revision_is_applied() {
    let verdict = |pinned: &str| {
        let pin = Override {
            order: Order::Pin(pinned.parse().unwrap()),
            by: Principal::new("alice", "cli"),
            reason: "bad release".to_owned(),
            at: WallTime(0),
            lasts: None,
            by_team: false,
        };
        let mut report = report(json!({"overrides": [pin]}), json!({"source": "dev"}));
        report.sources = report.source.iter().cloned().collect();
        let sources = SourceSelector {
            named: None,
            namespace: kelson_model::object::Namespace::default_namespace(),
            repository: None,
            is_implied: false,
            started: tokio::time::Instant::now(),
        };
        let question = WaitCondition {
            target: Some(&"web".parse().unwrap()),
            what: Wanted::Healthy,
            revision: None,
            namespace: None,
            includes_revision: &|_| true,
        };
        sources.evaluate(&mut report, &question).unwrap()
    };
    assert!(matches!(verdict(OLD), Verdict::Pending(_)));
    assert_eq!(verdict(NEW), Verdict::Satisfied);
}

#[test]
fn a_window_hold_on_a_newer_revision_does_not_affect_the_applied_one() {
    let api = json!({"kind": "Service", "namespace": "shop", "name": "api"});
    let held = json!({"reason": "Window", "confirm": null, "message": "it is Friday"});
    let kept = json!([{"object": api, "reason": "WaitsForOthers", "message": ""}]);
    let source = json!({"observed": "3".repeat(40), "held": held, "holds": [held], "kept": kept});
    let verdict = verdict_for(&report(source, json!({})), None, Wanted::Healthy);
    assert!(!matches!(verdict, Verdict::Held(..)), "{verdict:?}");
}

#[test]
fn an_empty_revision_is_complete_once_applied() {
    let empty = |source: serde_json::Value| {
        let mut report = report(source, json!({}));
        report.objects.clear();
        report
    };
    let applied = empty(json!({}));
    for what in [Wanted::Healthy, Wanted::Synced, Wanted::Gone] {
        assert_eq!(
            verdict_for(&applied, None, what),
            Verdict::Satisfied,
            "{what:?}"
        );
    }
    for source in [
        json!({"sync": "OutOfSync"}),
        json!({"applied": null, "sync": "OutOfSync"}),
        json!({"applied": OLD, "sync": "OutOfSync"}),
    ] {
        let verdict = verdict_for(&empty(source), None, Wanted::Healthy);
        assert!(matches!(verdict, Verdict::Pending(_)), "{verdict:?}");
    }
    let named = verdict_for(&applied, Some("web"), Wanted::Healthy);
    assert!(matches!(named, Verdict::Pending(_)), "{named:?}");
}

#[test]
fn without_a_revision_the_wait_needs_one_to_be_applied() {
    let of = |source: serde_json::Value| {
        let mut report = report(source, json!({}));
        report.objects.clear();
        let question = WaitCondition {
            target: None,
            what: Wanted::Healthy,
            revision: None,
            namespace: None,
            includes_revision: &|_| true,
        };
        assert!(has_nothing_to_await(&report, &question));
        evaluate(&report, &question).unwrap()
    };
    assert_eq!(of(json!({})), Verdict::Satisfied);
    for source in [json!({"applied": null}), json!({"sync": "OutOfSync"})] {
        let verdict = of(source);
        assert!(matches!(verdict, Verdict::Pending(_)), "{verdict:?}");
    }
}

#[test]
fn an_older_applied_revision_is_pending() {
    let report = report(json!({"applied": OLD, "observed": OLD}), json!({}));
    assert!(matches!(
        verdict_for(&report, Some("web"), Wanted::Healthy),
        Verdict::Pending(_)
    ));
}

#[test]
fn a_hold_on_an_unapplied_revision_takes_precedence_over_errors() {
    let report = report(
        json!({"applied": OLD, "sync": "OutOfSync", "errors": fault(),
                "held": {"reason": "ForcePush", "confirm": "kelson confirm 2222222", "message": "rewritten", "objects": []}}),
        json!({"revision": OLD, "origin": {"file": "other.yaml", "line": 1}}),
    );
    for target in [None, Some("web")] {
        let verdict = verdict_for(&report, target, Wanted::Healthy);
        assert!(matches!(verdict, Verdict::Held(..)), "{verdict:?}");
    }
}

#[test]
fn a_non_blocking_error_is_ignored() {
    let drift = json!([{"code": Code::TooMuchDrift, "file": "", "line": 0, "column": 0, "message": "", "hint": ""}]);
    let report = report(json!({"errors": drift}), json!({}));
    for target in [None, Some("web")] {
        assert_eq!(
            verdict_for(&report, target, Wanted::Healthy),
            Verdict::Satisfied
        );
    }
}

#[test]
fn waiting_for_a_framework_is_pending_and_a_held_framework_is_reported() {
    let of = |reason: &str, errors: serde_json::Value| {
        let web = json!({"kind": "Service", "namespace": "shop", "name": "web"});
        let kept = json!([{"object": web, "reason": reason, "message": "so it is"}]);
        report(
            json!({"kept": kept, "errors": errors}),
            json!({"revision": OLD, "origin": {"file": "other.yaml", "line": 1}}),
        )
    };
    for errors in [json!([]), fault()] {
        let waits = of("WaitsForFramework", errors.clone());
        let verdict = verdict_for(&waits, Some("web"), Wanted::Healthy);
        assert!(matches!(verdict, Verdict::Pending(_)), "{verdict:?}");
        let held = of("FrameworkHeld", errors);
        let verdict = verdict_for(&held, Some("web"), Wanted::Healthy);
        assert!(matches!(verdict, Verdict::FrameworkHeld(..)), "{verdict:?}");
    }
}

#[test]
fn with_a_truncated_list_objects_at_other_revisions_are_pending() {
    let of = |revision: &str| report(json!({"waitingMore": 3}), json!({"revision": revision}));
    for target in [None, Some("web")] {
        let verdict = verdict_for(&of(OLD), target, Wanted::Healthy);
        assert!(matches!(verdict, Verdict::Pending(_)), "{verdict:?}");
        assert_eq!(
            verdict_for(&of(NEW), target, Wanted::Healthy),
            Verdict::Satisfied
        );
    }
}

#[test]
fn a_rejected_revision_fails_immediately() {
    let report = report(json!({"errors": fault()}), json!({}));
    assert!(matches!(
        verdict_for(&report, None, Wanted::Synced),
        Verdict::Failed(_)
    ));
    assert!(matches!(
        verdict_for(&report, Some("web"), Wanted::Healthy),
        Verdict::Failed(_)
    ));
}

#[test]
fn an_error_in_another_file_does_not_affect_an_object() {
    let report = report(
        json!({"errors": fault()}),
        json!({"origin": {"file": "other.yaml", "line": 1}}),
    );
    assert_eq!(
        verdict_for(&report, Some("web"), Wanted::Healthy),
        Verdict::Satisfied
    );
}

#[test]
fn a_revision_that_breaks_another_file_and_changes_nothing_else_is_not_waited_for() {
    let report = report(
        json!({"applied": OLD, "errors": fault(), "sync": "OutOfSync"}),
        json!({"origin": {"file": "other.yaml", "line": 1}, "revision": OLD}),
    );
    assert_eq!(
        verdict_for(&report, Some("web"), Wanted::Healthy),
        Verdict::Satisfied
    );
    assert!(matches!(
        verdict_for(&report, None, Wanted::Healthy),
        Verdict::Failed(_)
    ));
    assert!(matches!(
        verdict_for(&report, Some("web"), Wanted::Gone),
        Verdict::Failed(_)
    ));
}

#[test]
fn a_revision_wide_error_affects_every_object() {
    let whole = json!([{"code": Code::NotStaged, "file": "", "line": 0, "column": 0, "message": "too large", "hint": ""}]);
    let report = report(
        json!({"applied": OLD, "errors": whole, "sync": "OutOfSync"}),
        json!({"origin": {"file": "other.yaml", "line": 1}}),
    );
    assert!(matches!(
        verdict_for(&report, Some("web"), Wanted::Healthy),
        Verdict::Failed(_)
    ));
}

#[test]
fn a_rejected_component_or_an_unhandled_kind_fails_the_wait() {
    let of = |kind: &str, standing: Option<Standing>| {
        report(
            json!({}),
            json!({"kind": kind, "health": "Degraded", "reason": "NoFramework", "rollout": null,
                    "standing": standing}),
        )
    };
    for (kind, standing) in [
        (FRAMEWORK, Standing::Refused),
        ("Bird", Standing::Unhandled),
    ] {
        let verdict = verdict_for(&of(kind, Some(standing)), Some("web"), Wanted::Healthy);
        assert!(
            matches!(verdict, Verdict::Failed(_)),
            "{standing:?}: {verdict:?}"
        );
    }
    let mut two = of(FRAMEWORK, Some(Standing::Refused));
    let mut crows = two.objects.clone();
    crows.iter_mut().for_each(|it| it.name = "crows".to_owned());
    two.objects.append(&mut crows);
    let reported = verdict_for(&two, None, Wanted::Healthy);
    assert!(
        matches!(reported, Verdict::Failed(why) if why.contains("web") && why.contains("crows"))
    );
    // A scheduler's own reason never counts as a rejection, whatever its text.
    let message = verdict_for(&of("Bird", None), Some("web"), Wanted::Healthy);
    assert!(matches!(message, Verdict::Pending(_)), "{message:?}");
    let mut awaited = of("Bird", Some(Standing::Unhandled));
    let mut framework = of(FRAMEWORK, None).objects;
    for object in &mut framework {
        object.name = "birds".to_owned();
        object.health = Health::Progressing;
    }
    awaited.objects.append(&mut framework);
    let verdict = verdict_for(&awaited, Some("web"), Wanted::Healthy);
    assert!(matches!(verdict, Verdict::Pending(_)), "{verdict:?}");
}

#[test]
fn an_error_does_not_block_an_object_that_is_already_terminating() {
    let removed = |standing: Option<Standing>| {
        report(
            json!({"errors": fault()}),
            json!({"reason": "Removed", "standing": standing}),
        )
    };
    let verdict = |standing| verdict_for(&removed(standing), Some("web"), Wanted::Gone);
    assert!(matches!(
        verdict(Some(Standing::Removed)),
        Verdict::Pending(_)
    ));
    assert!(matches!(verdict(None), Verdict::Failed(_)));
}

#[test]
fn a_rolled_back_object_fails_immediately() {
    let report = report(
        json!({"sync": "OutOfSync"}),
        json!({"sync": "OutOfSync", "health": "Degraded", "reason": "RolledBack", "rollout": {"state": "rolledBack"}}),
    );
    assert!(matches!(
        verdict_for(&report, Some("Service/web"), Wanted::Synced),
        Verdict::Failed(_)
    ));
}

#[test]
fn a_reset_branch_is_held_even_if_its_commit_was_applied_before() {
    let held = json!({"reason": "ForcePush", "confirm": null, "message": "history was rewritten", "objects": []});
    let report = report(
        json!({"applied": OLD, "sync": "OutOfSync", "held": held}),
        json!({}),
    );
    let question = WaitCondition {
        target: None,
        what: Wanted::Healthy,
        revision: Some(NEW),
        namespace: None,
        // The applied revision is a descendant of the wanted one.
        includes_revision: &|_| true,
    };
    let verdict = evaluate(&report, &question).unwrap();
    assert!(matches!(verdict, Verdict::Held(..)), "{verdict:?}");
}

#[test]
fn a_deletion_that_needs_confirmation_is_held() {
    let key = json!({"kind": "Service", "namespace": "shop", "name": "web"});
    let hold = |key: serde_json::Value| json!([{"reason": "PruneConfirm", "confirm": "kelson confirm 2222222", "message": "web would go", "objects": [key]}]);
    let held = report(json!({"holds": hold(key)}), json!({}));
    let verdict = verdict_for(&held, Some("web"), Wanted::Gone);
    assert!(matches!(verdict, Verdict::Held(_, Some(_))), "{verdict:?}");
    assert_eq!(
        verdict_for(&held, Some("web"), Wanted::Healthy),
        Verdict::Satisfied
    );
    let other = json!({"kind": "Service", "namespace": "shop", "name": "api"});
    let verdict = verdict_for(
        &report(json!({"holds": hold(other)}), json!({})),
        Some("web"),
        Wanted::Gone,
    );
    assert!(matches!(verdict, Verdict::Pending(_)), "{verdict:?}");
}

#[test]
fn a_framework_retained_for_its_objects_does_not_block_the_wait() {
    let mut leaving = report(
        json!({}),
        json!({"kind": FRAMEWORK, "health": "Progressing", "reason": "Held", "standing": "removed", "rollout": null}),
    );
    assert_eq!(
        verdict_for(&leaving, None, Wanted::Healthy),
        Verdict::Satisfied
    );
    let nobodys = report(
        json!({}),
        json!({"kind": "Bird", "standing": "unhandled", "rollout": null}),
    );
    leaving.objects.extend(nobodys.objects);
    let verdict = verdict_for(&leaving, None, Wanted::Healthy);
    assert!(matches!(verdict, Verdict::Failed(_)), "{verdict:?}");
}

#[test]
fn a_held_revision_names_the_command_that_releases_it() {
    let report = report(
        json!({"applied": OLD, "sync": "OutOfSync", "held": {"reason": "PruneGuard", "confirm": "kelson confirm 2222222", "message": "all would go", "objects": []}}),
        json!({}),
    );
    assert_eq!(
        verdict_for(&report, None, Wanted::Synced),
        Verdict::Held(
            "revision 2222222 is held: all would go".into(),
            Some("kelson confirm 2222222".into())
        )
    );
}

#[test]
fn the_changes_of_a_newer_held_revision_do_not_block_the_wait() {
    let held = json!({"reason": "Approval", "confirm": null, "message": "it waits"});
    let web = json!({"kind": "Service", "namespace": "shop", "name": "web"});
    let kept = json!([{"object": web, "reason": "WaitsForOthers", "message": ""}]);
    let of = |health: &str, kept: &serde_json::Value, object: serde_json::Value, what| {
        let source = json!({"observed": NEWER, "sync": "OutOfSync", "held": held,
            "kept": kept, "health": health});
        verdict_for(&report(source, object), None, what)
    };
    let waits = || json!({"sync": "OutOfSync"});
    assert_eq!(
        of("Healthy", &kept, waits(), Wanted::Healthy),
        Verdict::Satisfied
    );
    let in_flight = of("Progressing", &kept, waits(), Wanted::Healthy);
    assert!(matches!(in_flight, Verdict::Pending(_)), "{in_flight:?}");
    let failed = json!({"sync": "OutOfSync", "rollout": {"state": "rolledBack"}});
    let failed = of("Degraded", &kept, failed, Wanted::Healthy);
    assert!(matches!(failed, Verdict::Failed(_)), "{failed:?}");
    for synced in [
        of("Healthy", &kept, waits(), Wanted::Synced),
        of("Progressing", &json!([]), json!({}), Wanted::Synced),
    ] {
        assert!(matches!(synced, Verdict::Held(..)), "{synced:?}");
    }
}

#[test]
fn a_source_is_not_synced_behind_a_newer_revision_that_is_refused() {
    let source = json!({"observed": NEWER, "sync": "OutOfSync", "errors": fault()});
    let report = report(source, json!({}));
    assert!(matches!(
        verdict_for(&report, None, Wanted::Synced),
        Verdict::Failed(_)
    ));
    assert_eq!(
        verdict_for(&report, None, Wanted::Healthy),
        Verdict::Satisfied
    );
}

#[test]
fn stale_errors_of_the_previous_revision_are_ignored() {
    let source = json!({"observed": OLD, "sync": "OutOfSync", "errors": fault()});
    let verdict = verdict_for(&report(source, json!({})), None, Wanted::Synced);
    assert!(matches!(verdict, Verdict::Pending(_)), "{verdict:?}");
}

#[test]
fn an_error_of_a_newer_revision_in_another_file_does_not_concern_an_object() {
    let source =
        json!({"observed": NEWER, "sync": "OutOfSync", "errors": fault(), "health": "Healthy"});
    let drifted = json!({"sync": "OutOfSync", "origin": {"file": "other.yaml", "line": 1}});
    let verdict = verdict_for(&report(source, drifted), Some("web"), Wanted::Synced);
    assert!(matches!(verdict, Verdict::Pending(_)), "{verdict:?}");
}

#[test]
fn the_applied_revision_is_held_if_it_would_now_prune_too_much() {
    for (reason, is_held) in [("PruneGuard", true), ("Unreachable", false)] {
        let held = json!({"reason": reason, "confirm": null, "message": ""});
        let report = report(json!({"held": held}), json!({}));
        let verdict = verdict_for(&report, None, Wanted::Healthy);
        assert_eq!(matches!(verdict, Verdict::Held(..)), is_held, "{reason}");
    }
}

#[test]
fn an_unknown_instance_is_awaited_only_while_its_fleet_may_create_it() {
    let is_awaited = |fleet: serde_json::Value, branch: Option<&str>, seconds: u64| {
        let instance = json!({"fleet": "Environment/shops", "branch": branch});
        let instance = json!({"name": "Environment/shops-a", "instance": instance});
        let [mut fleet, instance] =
            [fleet, instance].map(|it| report(it, json!({})).source.unwrap());
        (fleet.name, fleet.is_fleet) = ("Environment/shops".to_owned(), true);
        let mut report = report(json!({}), json!({}));
        report.sources = vec![fleet, instance];
        let sources = SourceSelector {
            named: Some("shops-typo"),
            namespace: kelson_model::object::Namespace::default_namespace(),
            repository: None,
            is_implied: false,
            started: tokio::time::Instant::now() - std::time::Duration::from_secs(seconds),
        };
        let question = WaitCondition {
            target: None,
            what: Wanted::Healthy,
            revision: Some(NEW),
            namespace: None,
            includes_revision: &|other| other == NEW,
        };
        sources.evaluate(&mut report, &question).is_ok()
    };
    assert!(is_awaited(json!({}), None, 0) && !is_awaited(json!({}), None, 11));
    assert!(is_awaited(json!({"applied": OLD}), None, 11));
    assert!(!is_awaited(json!({"applied": OLD}), Some("a"), 11));
    assert!(is_awaited(json!({"fetchSeconds": 30}), Some("a"), 11));
    assert!(!is_awaited(json!({"fetchSeconds": 30}), Some("a"), 41));
}

#[test]
fn a_release_that_its_steps_have_stopped_fails_the_wait_for_that_revision() {
    let fails = |reason: &str, named: Option<&str>, wanted: &str| {
        let object = json!({"kind": "Environment", "namespace": "default", "name": "shops-b"});
        let kept = json!([{"object": object, "reason": reason, "message": "shops-a has failed"}]);
        let fleet = json!({"name": "Environment/shops", "isFleet": true, "kept": kept});
        let instance = json!({"fleet": "Environment/shops", "revision": OLD});
        let instance = json!({"name": "Environment/shops-b", "applied": OLD, "instance": instance});
        let sources = [fleet, instance].map(|it| report(it, json!({})).source.unwrap());
        let mut report = report(json!({}), json!({"health": "Degraded"}));
        report.sources = sources.to_vec();
        let sources = SourceSelector {
            named,
            namespace: kelson_model::object::Namespace::default_namespace(),
            repository: None,
            is_implied: false,
            started: tokio::time::Instant::now() - crate::commands::inspect::wait::STATUS_LAG,
        };
        let question = WaitCondition {
            target: None,
            what: Wanted::Healthy,
            revision: Some(wanted),
            namespace: None,
            includes_revision: &|other| other == wanted,
        };
        let verdict = sources.evaluate(&mut report, &question).unwrap();
        matches!(verdict, Verdict::Failed(why) if why.contains("shops-a has failed"))
    };
    for named in [None, Some("shops"), Some("shops-b")] {
        assert!(fails("StepStopped", named, NEW), "{named:?}");
        assert!(!fails("StepStopped", named, NEWER), "{named:?}");
        assert!(!fails("WaitsForOthers", named, NEW), "{named:?}");
    }
}
