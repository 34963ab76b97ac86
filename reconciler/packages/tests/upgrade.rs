//! What an upgrade replaces, keeps and refuses.

use kelson_package_manager::{Catalog, Change, Error, Repository, UpgradeRequest, uninstall};
use kelson_reconciler_core::manifest::encode_like;

use crate::fixtures::*;

const OVERLAY: &str = "kelson/packages/web.yaml";

fn upgrade(
    repository: &Repository,
    catalog: &Catalog,
    request: UpgradeRequest,
) -> Result<Change, Error> {
    let name = "web".to_owned();
    kelson_package_manager::upgrade(
        repository,
        catalog,
        &checker(),
        &UpgradeRequest { name, ..request },
    )
}

fn newer(replacements: &[Replacement<'_>]) -> Catalog {
    catalog([package(
        "web",
        &[&[("package.yaml", "0.1.0", "0.2.0")], replacements].concat(),
    )])
}

#[test]
fn a_dependency_follows_a_forwarded_option_until_it_has_its_own_value() {
    let forwarding = dependent("web", "db", ", forward: [instances]");
    let catalog = catalog([package("db", &[]), forwarding]);
    let mut repository = installed(&catalog, &request("web", &["instances=2"]));
    assert_eq!(spec(&repository, "db")["instances"], 2);
    for (name, value, followed) in [("web", 3, 3), ("db", 5, 5), ("web", 4, 5)] {
        let request = UpgradeRequest {
            name: name.to_owned(),
            set: settings(&[&format!("instances={value}")]),
            ..UpgradeRequest::default()
        };
        let change = kelson_package_manager::upgrade(&repository, &catalog, &checker(), &request);
        repository = repository.edited(change.unwrap().files);
        assert_eq!(spec(&repository, "db")["instances"], followed);
    }
}

#[test]
fn only_the_requested_values_of_the_overlay_change() {
    let catalog = catalog([package("web", &[])]);
    let repository = installed(&catalog, &request("web", &[]));
    let head = "# Ours.\napiVersion: kelson/v1\nkind: Overlay\nmetadata: {name: web}\nspec:\n  deploy: true\n";
    let tail = "  # Patches.\n  patches: [{target: {}, merge: {metadata: {labels: {a: b}}}}]\n";
    let block = "  bases:\n    - web/profiles/dev.yaml # why\n  vars:\n    name: web\n    greeting: |\n      é\n    # Peak load.\n    instances: 2 # two\n";
    let cases = [
        (
            block,
            "  bases:\n    - \"web/profiles/production.yaml\" # why\n  vars:\n    name: web\n    # Peak load.\n    instances: 3 # two\n    memory: \"1Gi\"\n",
        ),
        (
            "  bases: [web/profiles/dev.yaml]\n  vars: {greeting: 'é', name: web, instances: 2} # all\n",
            "  bases: [\"web/profiles/production.yaml\"]\n  vars: {name: web, instances: 3, memory: \"1Gi\"} # all\n",
        ),
    ];
    for ((before, after), newline) in cases.into_iter().flat_map(|it| [(it, "\n"), (it, "\r\n")]) {
        let file = |middle: &str| [head, middle, tail].concat().replace('\n', newline);
        let repository = with_file(&repository, OVERLAY, &file(before));
        let request = UpgradeRequest {
            profile: Some("production".to_owned()),
            set: settings(&["instances=3", "memory=1Gi"]),
            unset: vec!["greeting".to_owned()],
            ..UpgradeRequest::default()
        };
        let upgraded = repository.edited(upgrade(&repository, &catalog, request).unwrap().files);
        assert_eq!(text(&upgraded, OVERLAY), file(after));
        assert_eq!(spec(&upgraded, "web")["instances"], 3);
    }
}

#[test]
fn an_overlay_keeps_its_encoding_and_a_block_scalar_is_replaced() {
    let catalog = catalog([package("web", &[])]);
    let repository = installed(&catalog, &request("web", &[]));
    for mark in [&b"\xef\xbb\xbf"[..], b"\xff\xfe", b"\xfe\xff"] {
        let file = |greeting: &str| {
            let text = format!(
                "apiVersion: kelson/v1\nkind: Overlay\nmetadata: {{name: web}}\nspec:\n  \
                 deploy: true\n  bases: [web/profiles/dev.yaml]\n  vars:\n    \
                 greeting: {greeting}\n    name: web\n"
            );
            encode_like(mark, &text)
        };
        let before = file("|\n      é\n      ü");
        let repository = repository.edited([(OVERLAY.to_owned(), Some(before.into()))].into());
        let request = UpgradeRequest {
            set: settings(&["greeting=hi"]),
            ..UpgradeRequest::default()
        };
        let upgraded = repository.edited(upgrade(&repository, &catalog, request).unwrap().files);
        let after = upgraded.read(OVERLAY).unwrap().unwrap();
        assert_eq!(after.to_vec(), file("\"hi\""));
    }
}

#[test]
fn the_base_is_replaced_and_changed_defaults_are_reported() {
    let old = catalog([package("web", &[("base/old.txt", "", "old")])]);
    let repository = installed(&old, &request("web", &["instances=2"]));
    let same = upgrade(&repository, &old, UpgradeRequest::default()).unwrap();
    assert!(same.differences(&repository).unwrap().is_empty());
    let new = newer(&[("profiles/dev.yaml", "64Mi", "96Mi")]);
    let change = upgrade(&repository, &new, UpgradeRequest::default()).unwrap();
    assert_eq!(change.notes, ["memory changes from \"64Mi\" to \"96Mi\""]);
    let upgraded = repository.edited(change.files);
    assert_eq!(
        upgraded.read("kelson/packages/web/base/old.txt").unwrap(),
        None
    );
    assert_eq!(text(&upgraded, OVERLAY), text(&repository, OVERLAY));
    assert!(
        refusal(upgrade(&upgraded, &old, UpgradeRequest::default())).contains("--version 0.1.0")
    );
}

#[test]
fn options_that_the_new_version_rejects_stop_the_upgrade() {
    let repository = installed(
        &catalog([package("web", &[])]),
        &request("web", &["instances=9", "greeting=Hi"]),
    );
    let cases: [(&[Replacement<'_>], &str); 3] = [
        (
            &[("package.yaml", "maximum: 100", "maximum: 5")],
            "9 is above the maximum, 5",
        ),
        (
            &[("package.yaml", "greeting:", "text:")],
            "no longer exists; pass --set greeting=VALUE or --unset greeting",
        ),
        (
            &[
                ("package.yaml", "minimum: 32Mi", "immutable: true"),
                ("profiles/dev.yaml", "64Mi", "96Mi"),
            ],
            "keep it with --set memory=64Mi",
        ),
    ];
    for (replacements, wanted) in cases {
        let message = refusal(upgrade(
            &repository,
            &newer(replacements),
            UpgradeRequest::default(),
        ));
        assert!(message.contains(wanted), "{message}");
    }
}

#[test]
fn an_edited_base_is_overwritten_only_on_request_and_line_endings_are_no_edit() {
    let repository = installed(&catalog([package("web", &[])]), &request("web", &[]));
    let base = "kelson/packages/web/base/server.yaml";
    let converted = with_file(
        &repository,
        base,
        &text(&repository, base).replace('\n', "\r\n"),
    );
    upgrade(&converted, &newer(&[]), UpgradeRequest::default()).unwrap();
    for path in [base, "kelson/packages/web/base/added.txt"] {
        let edited = with_file(&repository, path, "# mine\n");
        assert!(refusal(upgrade(&edited, &newer(&[]), UpgradeRequest::default())).contains(path));
        assert!(refusal(uninstall(&edited, "web", false)).contains(path));
        let request = UpgradeRequest {
            discard_edits: true,
            ..UpgradeRequest::default()
        };
        let upgraded = edited.edited(upgrade(&edited, &newer(&[]), request).unwrap().files);
        assert_eq!(upgraded.read(path).unwrap(), repository.read(path).unwrap());
    }
}

#[test]
fn a_record_cannot_name_files_outside_its_folder() {
    let repository = installed(&catalog([package("web", &[])]), &request("web", &[]));
    let record = "kelson/packages/web/installed.json";
    let edited = with_file(
        &repository,
        record,
        &text(&repository, record).replace("README.md", "../../other.yaml"),
    );
    assert!(refusal(uninstall(&edited, "web", true)).contains("outside its folder"));
}

#[test]
fn an_upgrade_rule_applies_once_and_yields_to_the_request() {
    let repository = installed(&catalog([package("web", &[])]), &request("web", &[]));
    let rule = "  upgrades: [{before: 0.2.0, keep: [instances], set: {greeting: old}, \
                profiles: {dev: production}, note: Moved.}]\n  options:\n";
    let catalog = newer(&[("package.yaml", "  options:\n", rule)]);
    let change = upgrade(&repository, &catalog, UpgradeRequest::default()).unwrap();
    assert_eq!(change.instance.record.profile, "production");
    assert_eq!(change.instance.set["instances"], 1);
    assert_eq!(change.instance.set["greeting"], "old");
    assert_eq!(change.notes.last().unwrap(), "Moved.");

    let explicit = UpgradeRequest {
        profile: Some("dev".to_owned()),
        unset: vec!["greeting".to_owned()],
        ..UpgradeRequest::default()
    };
    let upgraded = repository.edited(upgrade(&repository, &catalog, explicit).unwrap().files);
    let again = upgrade(&upgraded, &catalog, UpgradeRequest::default()).unwrap();
    assert_eq!(again.instance.record.profile, "dev");
    assert_eq!(Vec::from_iter(again.instance.set.keys()), ["name"]);
}

#[test]
fn an_upgrade_that_migrates_is_refused_until_it_names_a_profile() {
    let repository = installed(&catalog([package("web", &[])]), &request("web", &[]));
    let rule = "  upgrades: [{before: 0.2.0, migrates: [dev]}]\n  options:\n";
    let catalog = newer(&[("package.yaml", "  options:\n", rule)]);
    let message = refusal(upgrade(&repository, &catalog, UpgradeRequest::default()));
    assert!(
        message.contains("would migrate web") && message.contains("--profile dev"),
        "{message}"
    );

    let explicit = UpgradeRequest {
        profile: Some("dev".to_owned()),
        ..UpgradeRequest::default()
    };
    let migrated = repository.edited(upgrade(&repository, &catalog, explicit).unwrap().files);
    let again = upgrade(&migrated, &catalog, UpgradeRequest::default()).unwrap();
    assert_eq!(again.instance.record.version, "0.2.0");
}

#[test]
fn a_removed_variant_of_a_profile_is_offered_only_that_profile() {
    let mut old = package("web", &[]);
    let production = old["web/profiles/production.yaml"].clone();
    old.insert("web/profiles/production-v1.yaml".to_owned(), production);
    let mut variant = request("web", &[]);
    variant.profile = "production-v1".to_owned();
    let repository = installed(&catalog([old]), &variant);
    let message = refusal(upgrade(&repository, &newer(&[]), UpgradeRequest::default()));
    assert!(message.contains("pass --profile production;"), "{message}");
}

#[test]
fn an_upgrade_to_a_version_without_the_profile_is_refused_until_it_names_another() {
    let mut old = package("web", &[]);
    let dev = old["web/profiles/dev.yaml"].clone();
    old.insert("web/profiles/small.yaml".to_owned(), dev);
    let mut small = request("web", &[]);
    small.profile = "small".to_owned();
    let repository = installed(&catalog([old]), &small);
    let message = refusal(upgrade(&repository, &newer(&[]), UpgradeRequest::default()));
    assert!(message.contains("web has the profile small"), "{message}");
    assert!(message.contains("--profile dev or production"), "{message}");

    let explicit = UpgradeRequest {
        profile: Some("dev".to_owned()),
        ..UpgradeRequest::default()
    };
    let change = upgrade(&repository, &newer(&[]), explicit).unwrap();
    assert_eq!(change.instance.record.profile, "dev");
}

#[test]
fn a_value_that_an_upgrade_rule_sets_survives_a_later_change_of_profile() {
    let repository = installed(&catalog([package("web", &[])]), &request("web", &[]));
    let rule = "  upgrades: [{before: 0.2.0, set: {instances: 1}}]\n  options:\n";
    let catalog = newer(&[("package.yaml", "  options:\n", rule)]);
    let change = upgrade(&repository, &catalog, UpgradeRequest::default()).unwrap();
    let production = UpgradeRequest {
        profile: Some("production".to_owned()),
        ..UpgradeRequest::default()
    };
    let change = upgrade(&repository.edited(change.files), &catalog, production).unwrap();
    assert_eq!(change.instance.values().unwrap()["instances"], 1);
}

#[test]
fn a_profile_brings_its_own_options_and_dependencies() {
    let spec = "  dependencies: [{package: db, option: db, suffix: store, set: {instances: 4}}]\n  \
                options:\n    db: {type: string, profiles: [production], description: A store.}\n";
    let web = package("web", &[("package.yaml", "  options:\n", spec)]);
    let catalog = catalog([web, package("db", &[])]);
    let repository = installed(&catalog, &request("web", &[]));
    assert_eq!(repository.instances().unwrap().len(), 1);
    let to = |profile: &str, set: &[&str]| UpgradeRequest {
        profile: Some(profile.to_owned()),
        set: settings(set),
        ..UpgradeRequest::default()
    };
    let refused = refusal(upgrade(&repository, &catalog, to("dev", &["db=other"])));
    assert!(
        refused.contains("needs the profile production"),
        "{refused}"
    );

    let change = upgrade(&repository, &catalog, to("production", &[])).unwrap();
    assert_eq!(change.added[0].name, "web-store");
    assert_eq!(change.added[0].set["instances"], 4);
    let back = upgrade(&repository.edited(change.files), &catalog, to("dev", &[]));
    assert!(refusal(back).contains("--unset db"));
}
