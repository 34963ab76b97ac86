//! What a source lets go of stays while another one may be about to want it.

use kelson_model::declared::source_key;
use kelson_model::id::Digest;
use kelson_model::object::{Namespace, ObjectKey, Sync};
use kelson_model::overrides::{Order, Override};
use kelson_model::principal::Principal;
use kelson_model::reason::{HoldReason, KeptReason};
use kelson_model::source::{Held, Kept, SourceRecord};
use kelson_model::time::WallTime;
use kelson_reconciler_core::plan::{
    Comparison, Plan, PlanContext, Reservation, ReservationCause, SkipReason, SourceControls,
    StepKind, apply_gates,
};
use serde_json::json;

use crate::support::plans::{change_all, deletions, plan, revision, services};
use crate::support::{accepted_all, key};

/// Where the other source reads, seen from this one.
#[derive(Clone, Copy)]
enum Reads {
    TheSameBranch,
    AnotherAddress,
}

/// Whether an object that revision b takes from `dev` stays for the other source. That one has
/// seen the revision of this digit, of which a comes before b.
fn stays(reads: Reads, seen: char, sync: Sync, held: Option<HoldReason>) -> bool {
    let mut observed = accepted_all(&services(&["a", "b", "c", "moved"]));
    let (kind, spec) = match reads {
        Reads::TheSameBranch => ("Environment", json!({"overlay": "shop"})),
        Reads::AnotherAddress => ("Source", json!({"git": {"url": "file:///shop"}})),
    };
    let mut declaring = observed[&key("a")].clone();
    declaring.key = ObjectKey::new(kind, Namespace::default_namespace(), "shop");
    declaring.spec = spec.into();
    declaring.lifecycle.prune = kelson_model::object::PrunePolicy::Never;
    observed.insert(declaring.key.clone(), declaring);
    let hold = |reason| Held {
        reason,
        ..Held::default()
    };
    let other = SourceRecord {
        name: format!("{kind}/shop"),
        observed: Some(revision(seen)),
        sync,
        holds: held.map(hold).into_iter().collect(),
        ..SourceRecord::default()
    };
    let earlier = Vec::from_iter((seen == 'a').then(|| other.name.clone()));
    let context = PlanContext {
        source: "dev",
        revision: Some(&revision('b')),
        controls: SourceControls {
            others: &[&other],
            earlier: &earlier,
            ..SourceControls::default()
        },
        ..PlanContext::default()
    };
    let plan = plan(&services(&["a", "b", "c"]), &observed, context);
    let stays = plan
        .report
        .iter()
        .any(|it| it.why == SkipReason::Transferring);
    assert_eq!(stays, deletions(&plan).is_empty());
    stays
}

#[test]
fn nothing_goes_while_a_source_of_the_same_repository_cannot_fetch() {
    for reason in [
        HoldReason::Unreachable,
        HoldReason::BadCredentials,
        HoldReason::RepositoryMissing,
    ] {
        let stays = |reads, seen| stays(reads, seen, Sync::Unknown, Some(reason.clone()));
        assert!(stays(Reads::AnotherAddress, 'a'));
        assert!(!stays(Reads::AnotherAddress, 'f'), "it is another one");
    }
}

#[test]
fn only_a_source_with_another_url_is_judged_by_its_status() {
    assert!(!stays(Reads::TheSameBranch, 'a', Sync::Synced, None));
    assert!(!stays(Reads::TheSameBranch, 'b', Sync::Synced, None));
    let on_another_branch = stays(Reads::AnotherAddress, 'a', Sync::Synced, None);
    assert!(!on_another_branch, "it may never come there");
    let unsigned = Some(HoldReason::Unverified);
    assert!(stays(Reads::AnotherAddress, 'b', Sync::OutOfSync, unsigned));
}

#[test]
fn nothing_is_deleted_before_a_source_with_errors_has_reported_them() {
    assert!(stays(Reads::AnotherAddress, 'b', Sync::Unknown, None));
    assert!(!stays(Reads::AnotherAddress, 'b', Sync::OutOfSync, None));
}

/// The plan of `Source/shop`, which has this namespace and waits for approval, for a revision that
/// adds `a` and lacks `moved`. `is_wanted`: `dev` asks for that one.
fn without_moved(namespace: &str, is_wanted: bool) -> Plan {
    without_moved_under(namespace, is_wanted, &[], None)
}

/// The same under overrides, and with the consent that was given before.
fn without_moved_under(
    namespace: &str,
    is_wanted: bool,
    overrides: &[Override],
    given: Option<&Digest>,
) -> Plan {
    let mut observed = accepted_all(&services(&["b", "c", "moved"]));
    let mut declaring = observed[&key("b")].clone();
    change_all(&mut observed, |it| {
        it.source = Some("Source/shop".to_owned())
    });
    declaring.key = ObjectKey::new("Source", Namespace::default_namespace(), "shop");
    declaring.spec = json!({"may": {"namespaces": [namespace]}}).into();
    observed.insert(declaring.key.clone(), declaring);
    let claim = Kept {
        object: key("moved"),
        reason: KeptReason::OtherSource,
        message: String::new(),
    };
    let other = SourceRecord {
        name: "dev".to_owned(),
        sync: Sync::OutOfSync,
        kept: Vec::from_iter(is_wanted.then_some(claim)),
        ..SourceRecord::default()
    };
    let context = PlanContext {
        source: "Source/shop",
        revision: Some(&revision('b')),
        controls: SourceControls {
            others: &[&other],
            overrides,
            consent: given,
            is_gated: true,
            is_manual: true,
            ..SourceControls::default()
        },
        ..PlanContext::default()
    };
    let loaded = services(&["a", "b", "c"]);
    let compared = Comparison::new(&loaded, &observed, context);
    let plan = plan(&loaded, &observed, context);
    apply_gates(plan, &loaded, &compared, context)
}

fn goes_over(plan: &Plan) -> bool {
    plan.steps.iter().any(|it| it.kind == StepKind::Transfer)
}

#[test]
fn the_approval_of_a_transfer_is_none_of_a_removal() {
    let (transfer, removal) = (without_moved("shop", true), without_moved("shop", false));
    assert!(goes_over(&transfer));
    assert_eq!(deletions(&removal), [("moved", None)]);
    assert_ne!(transfer.held.unwrap().digest, removal.held.unwrap().digest);
}

#[test]
fn nor_does_it_become_one_while_the_object_is_suspended() {
    let suspended = [override_with(Order::Suspend(Some(key("moved"))))];
    let given = without_moved_under("shop", true, &suspended, None).consent;
    let rest = without_moved_under("shop", true, &suspended, given.as_ref());
    assert!(rest.held.is_none());
    let removal = without_moved_under("shop", false, &[], given.as_ref());
    assert_eq!(removal.held.unwrap().reason, HoldReason::Approval);
}

#[test]
fn what_a_source_may_not_touch_any_more_is_not_removed_and_still_goes_over() {
    let kept = without_moved("bank", false);
    assert!(deletions(&kept).is_empty());
    let whys: Vec<SkipReason> = kept.report.iter().map(|it| it.why).collect();
    assert_eq!(whys, [SkipReason::BeyondRights]);
    assert_ne!(kept.consent, without_moved("shop", false).consent);
    let rest = Plan {
        report: kept.report,
        ..Plan::default()
    };
    assert_eq!(rest.sync(&services(&[])), Sync::Synced);
    assert!(goes_over(&without_moved("bank", true)));
}

fn override_with(order: Order) -> Override {
    Override {
        order,
        by: Principal::new("alice", "cli"),
        reason: String::new(),
        at: WallTime(1),
        lasts: None,
        by_team: false,
    }
}

/// A source that has applied revision a, under this order.
fn at_a(name: &str, order: Option<Order>) -> SourceRecord {
    SourceRecord {
        name: name.to_owned(),
        observed: Some(revision('a')),
        applied: Some(revision('a')),
        sync: Sync::Synced,
        overrides: order.map(override_with).into_iter().collect(),
        ..SourceRecord::default()
    }
}

/// What becomes of an object that revision b takes from a source; `None`: it stays for the other.
fn step_beside(source: &str, other: &SourceRecord) -> Option<StepKind> {
    let terms = SourceControls {
        others: &[other],
        earlier: std::slice::from_ref(&other.name),
        ..SourceControls::default()
    };
    step_under(source, terms)
}

fn step_under(source: &str, terms: SourceControls<'_>) -> Option<StepKind> {
    plan_under(source, terms).steps.first().map(|it| it.kind)
}

fn plan_under(source: &str, terms: SourceControls<'_>) -> Plan {
    let mut observed = accepted_all(&services(&["a", "moved"]));
    let mut declaring = observed[&key("a")].clone();
    declaring.lifecycle.prune = kelson_model::object::PrunePolicy::Never;
    change_all(&mut observed, |it| it.source = Some(source.to_owned()));
    for (name, spec) in [
        ("Environment/staging", json!({})),
        (
            "Environment/prod",
            json!({"after": "staging", "overlay": "prod"}),
        ),
        ("Source/far", json!({"git": {"url": "file:///far"}})),
    ] {
        declaring.key = source_key(name).unwrap();
        declaring.spec = spec.into();
        observed.insert(declaring.key.clone(), declaring.clone());
    }
    let context = PlanContext {
        source,
        revision: Some(&revision('b')),
        controls: terms,
        ..PlanContext::default()
    };
    let plan = plan(&services(&["a"]), &observed, context);
    let stays = plan
        .report
        .iter()
        .any(|it| it.why == SkipReason::Transferring);
    assert_eq!(stays, plan.steps.is_empty());
    plan
}

#[test]
fn a_pinned_source_of_the_same_branch_keeps_only_reserved_objects() {
    for order in [Order::Pin(revision('a')), Order::Promote(revision('a'))] {
        let prod = at_a("Environment/prod", Some(order));
        for (name, step) in [("moved", None), ("other", Some(StepKind::Delete))] {
            let terms = SourceControls {
                others: &[&prod],
                reservations: &[Reservation {
                    object: key(name),
                    cause: ReservationCause::Declared,
                    source: prod.name.clone(),
                }],
                ..SourceControls::default()
            };
            assert_eq!(step_under("dev", terms), step);
            assert_eq!(step_under("Environment/staging", terms), step);
        }
    }
}

#[test]
fn a_wanted_object_stays_and_transfers_only_to_an_applied_revision() {
    let wanting = |reason, order| SourceRecord {
        kept: vec![Kept {
            object: key("moved"),
            reason,
            message: String::new(),
        }],
        ..at_a("Source/far", order)
    };
    let applied = wanting(KeptReason::OtherSource, None);
    assert_eq!(step_beside("dev", &applied), Some(StepKind::Transfer));
    let held = SourceRecord {
        observed: Some(revision('c')),
        ..applied
    };
    let leaving = wanting(KeptReason::OtherSource, Some(Order::Pin(revision('d'))));
    let pinned = wanting(KeptReason::WantedBeforePin, Some(Order::Pin(revision('a'))));
    for other in [held, leaving, pinned] {
        assert_eq!(step_beside("dev", &other), None, "{other:?}");
    }
}

#[test]
fn a_source_that_is_pinned_or_suspended_goes_only_when_a_person_confirms() {
    let loaded = services(&["a"]);
    let mut observed = accepted_all(&loaded);
    let mut declaring = observed[&key("a")].clone();
    declaring.key = source_key("Source/far").unwrap();
    declaring.spec = json!({"git": {"url": "file:///far"}}).into();
    observed.insert(declaring.key.clone(), declaring);
    for (order, held) in [
        (Order::Pin(revision('a')), Some("PruneGuard")),
        (Order::Suspend(None), Some("PruneGuard")),
        (Order::Promote(revision('a')), None),
    ] {
        let far = at_a("Source/far", Some(order));
        let context = PlanContext {
            source: "dev",
            controls: SourceControls {
                others: &[&far],
                ..SourceControls::default()
            },
            ..PlanContext::default()
        };
        let plan = plan(&loaded, &observed, context);
        assert_eq!(deletions(&plan), [("far", held)]);
    }
}

#[test]
fn an_empty_revision_of_a_declared_source_is_held_for_one_object_too() {
    let mut observed = accepted_all(&services(&["a"]));
    let mut declaring = observed[&key("a")].clone();
    change_all(&mut observed, |it| {
        it.source = Some("Source/far".to_owned())
    });
    declaring.key = source_key("Source/far").unwrap();
    declaring.spec = json!({"git": {"url": "file:///far"}}).into();
    observed.insert(declaring.key.clone(), declaring);
    let context = PlanContext {
        source: "Source/far",
        ..PlanContext::default()
    };
    for (wanted, held) in [(vec![], Some("PruneGuard")), (vec!["b"], None)] {
        let plan = plan(&services(&wanted), &observed, context);
        assert_eq!(deletions(&plan), [("a", held)]);
    }
}

#[test]
fn an_environment_leaves_a_suspended_source_only_after_a_confirmation() {
    let declarations = |source: Option<&str>| {
        let manifest = |kind: &str, name: &str, spec| {
            let text = json!({"apiVersion": "kelson/v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
            (format!("{name}.yaml"), text.to_string())
        };
        let git = json!({"git": {"url": "https://git.test/shop"}});
        let mut files = Vec::from(["shop", "fork"].map(|it| manifest("Source", it, git.clone())));
        let spec = |it| json!({"overlay": "prod", "source": it});
        files.extend(source.map(|it| manifest("Environment", "prod", spec(it))));
        super::world::load_texts(&files)
    };
    let observed = accepted_all(&declarations(Some("shop")));
    for (order, source, is_held) in [
        (Some(Order::Suspend(None)), Some("fork"), true),
        (Some(Order::Suspend(None)), None, true),
        (Some(Order::Suspend(None)), Some("shop"), false),
        (None, Some("fork"), false),
    ] {
        let shop = at_a("Source/shop", order);
        let context = PlanContext {
            source: "dev",
            controls: SourceControls {
                others: &[&shop],
                ..SourceControls::default()
            },
            ..PlanContext::default()
        };
        let plan = plan(&declarations(source), &observed, context);
        assert_eq!(plan.is_blocked, is_held, "{source:?}: {:?}", plan.holds);
    }
}
