//! The effects for which the guard holds a revision, and the similar changes that pass.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use kelson_model::framework::{Description, KindDescription};
use kelson_model::reason::HoldReason;
use kelson_reconciler_core::manifest::{Kinds, LoadedCommit, ParseCache, check_security};
use kelson_reconciler_core::plan::EffectKind::{
    self, DetachesData, ExpiresBackups, RemovesProtection, ScalesDown, StopsRestarts,
};
use kelson_reconciler_core::plan::Plan;
use kelson_reconciler_core::render::FileContents;
use serde_json::json;

use crate::support::plans::{deletions, plan_with, release, rendered_lines};
use crate::support::{accepted_all, load_with};

/// A kind, the metadata after `name:`, and the fields of the specification.
type Object<'a> = (&'a str, &'a str, &'a str);

const DATA: &str = "run: {command: a}, volumes: [{name: data, size: 1Gi, path: a}]";
const STORE: &str = "url: 'file:///mnt', password: {secretRef: key}";
const RULE: &str = "language: cel, rule: 'true', message: a";

fn kinds() -> Kinds {
    let count = json!({"instances": {"type": "integer", "default": 1}});
    let description = Description {
        name: "app".to_owned(),
        version: "1".to_owned(),
        kinds: vec![KindDescription {
            kind: "App".to_owned(),
            schema: json!({"type": "object", "x-kelson-autoscale": true, "properties": count}),
            templates: vec![String::new()],
            count: Some("/instances".to_owned()),
        }],
        config_schema: None,
    };
    Kinds::new([("app", &description)]).0
}

/// Each object has a file of its own. Another one keeps the commit from being empty.
fn load(objects: &[Object<'_>], kinds: &Kinds) -> LoadedCommit {
    let other = ("App", "other, namespace: lab", "run: {command: a}");
    let file = |(kind, metadata, spec): &Object<'_>| {
        let name = metadata.split(',').next().unwrap();
        let head = format!("apiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: {metadata}}}");
        (
            format!("{name}.yaml"),
            format!("{head}\nspec: {{{spec}}}\n"),
        )
    };
    let files = Vec::from_iter(objects.iter().chain([&other]).map(file));
    let commit = Vec::from_iter(files.iter().map(|(path, it)| (&**path, it.as_bytes())));
    load_with(&commit, kinds, &mut ParseCache::default())
}

/// Plans a change, and checks that one confirmation releases all that it is held for.
fn plan(before: &[Object<'_>], after: &[Object<'_>]) -> Plan {
    let kinds = kinds();
    let before = load(before, &kinds);
    assert_eq!(before.faults, []);
    let loaded = check_security(load(after, &kinds), &kinds, Some(&[]));
    let observed = accepted_all(&before);
    let plan = plan_with(&loaded, &observed, &kinds, &[]);
    assert!(plan.has_changes(), "{:?}", loaded.faults);
    if let Some(held) = &plan.held {
        let confirmed = plan_with(&loaded, &observed, &kinds, &[release(held)]);
        assert!(!confirmed.is_blocked && confirmed.holds.is_empty());
        assert!(deletions(&confirmed).iter().all(|it| it.1.is_none()));
    }
    plan
}

#[track_caller]
fn assert_held(before: &[Object<'_>], after: &[Object<'_>], kind: EffectKind, text: &str) {
    let plan = plan(before, after);
    assert_eq!(
        Vec::from_iter(plan.effects.iter().map(|it| it.kind)),
        [kind]
    );
    let held = plan.held.unwrap();
    assert!(plan.is_blocked && held.reason == HoldReason::Destructive);
    assert!(held.message.contains(text), "{}", held.message);
}

#[track_caller]
fn assert_passes(before: &[Object<'_>], after: &[Object<'_>]) {
    let plan = plan(before, after);
    assert_eq!((plan.effects, plan.holds), (vec![], vec![]));
}

#[test]
fn a_change_that_detaches_data_is_held() {
    let db = [("App", "db", DATA)];
    let renamed = DATA.replace("name: data", "name: files");
    assert_held(
        &db,
        &[("App", "db", &renamed)],
        DetachesData,
        "'files' starts empty",
    );
    assert_held(
        &db,
        &[("App", "base", DATA)],
        DetachesData,
        "leaves volume 'data'",
    );
    assert_held(&db, &[], DetachesData, "App default/db is deleted");
    assert_held(
        &[("Volume", "a", "size: 1Gi")],
        &[],
        DetachesData,
        "its data",
    );
    assert_passes(
        &db,
        &[("App", "base, lifecycle: {movedFrom: {name: db}}", DATA)],
    );
    assert_passes(&[("App", "web", "run: {command: a}")], &[]);
}

#[test]
fn a_workload_that_stops_mounting_its_data_is_held() {
    let with = |mounts: &str, volumes: &str| {
        format!("run: {{image: a, mounts: [{mounts}]}}, volumes: [{volumes}]")
    };
    let shared = |fields: &str| with(&format!("{{path: /d, sharedVolume: {fields}}}"), "");
    let (own, unmounted) = ("{name: a, size: 1Gi, path: /d}", "{name: a, size: 1Gi}");
    fn app(spec: &str) -> [Object<'_>; 1] {
        [("App", "db", spec)]
    }
    for (before, after) in [
        (shared("a"), with("", "")),
        (shared("a"), shared("b")),
        (with("", own), with("", unmounted)),
    ] {
        let text = "no longer mount volume 'a'";
        assert_held(&app(&before), &app(&after), DetachesData, text);
    }
    let moved = with("{volume: a, path: /d}", unmounted);
    assert_passes(&app(&with("", own)), &app(&moved));
    assert_passes(&app(&shared("a, readOnly: true")), &app(&with("", "")));
}

#[test]
fn a_renamed_workload_does_not_start_empty_while_the_old_one_stays() {
    let protected = [("App", "db, lifecycle: {prune: confirm}", DATA)];
    let (renamed, invalid) = (("App", "base", DATA), ("Ap", "typo", ""));
    assert_held(&protected, &[renamed], DetachesData, "default/db");
    assert_held(
        &[("App", "db", DATA)],
        &[renamed, invalid],
        DetachesData,
        "default/db",
    );
    let deleted = plan(&protected, &[]);
    assert!(!deleted.is_blocked);
    assert_eq!(deletions(&deleted), [("db", Some("PruneConfirm"))]);
    assert!(deleted.held.unwrap().message.contains("volume 'data'"));
}

#[test]
fn lower_retention_and_the_end_of_backups_are_held() {
    let own = |backup: &str| DATA.replace("path: a", &format!("path: a, backup: {{{backup}}}"));
    let shared = |backup: &str| format!("size: 1Gi, backup: {{{backup}}}");
    for (kind, spec) in [
        ("App", &own as &dyn Fn(&str) -> String),
        ("Volume", &shared),
    ] {
        let daily = spec("store: s, schedule: '@daily'");
        let before = [(kind, "db", &*daily)];
        for (backup, effect, text) in [
            (
                "store: s, schedule: '@daily', keep: {last: 3}",
                ExpiresBackups,
                "last from 10 to 3",
            ),
            (
                "store: s, schedule: manual",
                RemovesProtection,
                "on a schedule",
            ),
            ("store: ''", RemovesProtection, "no longer backed up;"),
        ] {
            assert_held(&before, &[(kind, "db", &spec(backup))], effect, text);
        }
        assert_passes(
            &before,
            &[(kind, "db", &spec("store: t, schedule: '@hourly'"))],
        );
        for same in ["store: s", "store: s, keep: {yearly: 5}"] {
            assert_passes(&before, &[(kind, "db", &spec(same))]);
        }
        let [few, more] = [2, 3].map(|it| spec(&format!("store: s, keep: {{last: {it}}}")));
        assert_passes(&[(kind, "db", &few)], &[(kind, "db", &more)]);
    }
}

#[test]
fn removing_a_protection_is_held_but_adjusting_it_is_not() {
    for (kind, spec) in [("Namespace", ""), ("Policy", RULE), ("BackupStore", STORE)] {
        assert_held(&[(kind, "a", spec)], &[], RemovesProtection, "is deleted");
    }
    let (warns, reads) = (
        format!("{RULE}, action: warn"),
        format!("{STORE}, readOnly: true"),
    );
    let open = "hosts: [a.test], rules: [{service: a, port: b}]";
    let closed = format!("{open}, access: {{sourceRanges: [10.0.0.0/8]}}");
    let secure = format!("{open}, tls: {{acme: true}}");
    for (kind, strict, lax, text) in [
        ("Namespace", "limit: {cpus: 2}", "", "quota of cpus"),
        ("Namespace", "security: {allowRoot: false}", "", "allowRoot"),
        ("Namespace", "network: {allowFrom: []}", "", "allowFrom"),
        ("Policy", RULE, &warns, "deny"),
        ("BackupStore", STORE, &reads, "backups to it stop"),
        ("Route", &closed, open, "sourceRanges"),
        ("Route", &secure, open, "`tls`"),
        (
            "Cluster",
            "network: {encryption: wireguard}",
            "network: {encryption: none}",
            "encryption",
        ),
    ] {
        let (strict, lax) = ([(kind, "a", strict)], [(kind, "a", lax)]);
        assert_held(&strict, &lax, RemovesProtection, text);
        assert_passes(&lax, &strict);
    }
    let [low, high] = ["limit: {cpus: 2}", "limit: {cpus: 4}"].map(|it| [("Namespace", "a", it)]);
    assert_passes(&low, &high);
}

#[test]
fn a_rule_is_held_while_a_running_workload_breaks_it() {
    let shop = |security| ("Namespace", "shop", security);
    let web = |run| ("App", "web, namespace: shop/front", run);
    let (process, sandbox) = (
        web("run: {command: a}"),
        shop("security: {sandbox: isolated}"),
    );
    let text = "tasks of App shop/front/web could not restart";
    assert_held(&[process], &[sandbox, process], StopsRestarts, text);
    let sandboxed = web("run: {command: a, sandbox: isolated}");
    assert_passes(&[process], &[sandbox, sandboxed]);
    assert_passes(&[process], &[sandbox]);
    let (image, no_root) = (web("run: {image: a}"), shop("security: {allowRoot: false}"));
    assert_held(&[image], &[no_root, image], StopsRestarts, "run.user");
    let granted = shop("security: {grants: {capabilities: [NET_ADMIN]}}");
    let privileged = web("run: {image: a, capabilities: {add: [NET_ADMIN]}}");
    assert_held(
        &[granted, privileged],
        &[shop(""), privileged],
        StopsRestarts,
        "NET_ADMIN",
    );
}

#[test]
fn autoscaling_ends_without_confirmation_only_with_an_explicit_count() {
    let scaled = [("App", "web", "autoscale: {max: 9, cpu: 70%}")];
    assert_held(
        &scaled,
        &[("App", "web", "")],
        ScalesDown,
        "its count becomes 1",
    );
    assert_passes(&scaled, &[("App", "web", "instances: 1")]);
}

#[test]
fn a_plan_lists_the_effects_that_its_hold_does_not_name() {
    let names = Vec::from_iter((0..10).map(|it| format!("db-{it}")));
    let all = |spec| Vec::from_iter(names.iter().map(|name| ("App", &**name, spec)));
    let plan = plan(&all(DATA), &all("run: {command: a}"));
    assert!(plan.holds[0].message.contains("lists 2 more"));
    let lines = rendered_lines(&plan, &FileContents::new());
    assert!(
        lines
            .iter()
            .any(|it| it.starts_with("! tasks of App default/db-9"))
    );
    let json = serde_json::to_value(&plan).unwrap();
    assert_eq!(json["effects"][9]["kind"], "detachesData");
}
