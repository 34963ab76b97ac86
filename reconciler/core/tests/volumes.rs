//! What a plan reports about the volumes that it orphans.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use crate::support::plans::plan_with;
use crate::support::{accepted_all, load_with};
use kelson_model::code::Code;
use kelson_model::declared::Tenancy;
use kelson_model::framework::{Description, KindDescription};
use kelson_model::source::Fault;
use kelson_reconciler_core::manifest::{
    Kinds, ParseCache, check_backups, check_host_access, check_volumes, commit_warnings,
    object_warnings,
};
use kelson_reconciler_core::plan::detached_volumes;
use serde_json::json;

/// A kind whose templates are in a list.
fn kinds() -> Kinds {
    let description = Description {
        name: "store".to_owned(),
        version: "1".to_owned(),
        kinds: vec![KindDescription {
            kind: "Store".to_owned(),
            schema: json!({"type": "object", "properties": {"parts": {"type": "array"}}}),
            templates: vec!["/parts/*".to_owned()],
            count: None,
        }],
        config_schema: None,
    };
    let (kinds, errors) = Kinds::new([("store", &description)]);
    assert!(errors.is_empty(), "{errors:?}");
    kinds
}

/// The warnings of a commit.
fn warnings(before: &str, after: &str) -> Vec<Fault> {
    let kinds = kinds();
    let load = |text: &str| {
        let commit = [("db.yaml", text.as_bytes())];
        let loaded = load_with(&commit, &kinds, &mut ParseCache::default());
        assert!(loaded.faults.is_empty(), "{:?}", loaded.faults);
        loaded
    };
    let (observed, loaded) = (accepted_all(&load(before)), load(after));
    let plan = plan_with(&loaded, &observed, &kinds, &[]);
    assert!(plan.has_changes());
    let status = json!({
        "object": {"kind": "Store", "namespace": "shop", "name": "db"}, "volume": "data", "slot": 0,
        "store": "offsite", "schedule": "", "late": false, "served": 0,
        "last": {"id": "1", "time": "1970-01-01T01:00:00Z", "duration": "1s", "method": "live", "size": "1Mi", "added": "1Mi"},
    });
    let (backups, now) = (
        [serde_json::from_value(status).unwrap()],
        kelson_model::time::WallTime(3 * 3_600_000),
    );
    detached_volumes(&plan, &loaded, Some((&backups, now)))
}

/// A manifest with these parts, each with its name and that of its volume, if it has one.
fn store(parts: &[(&str, Option<&str>)]) -> String {
    let part = |(name, volume): &(&str, Option<&str>)| {
        let volumes = volume.map(|it| json!({"name": it, "size": "1Gi", "path": "here"}));
        json!({"name": name, "run": {"command": "db"}, "volumes": volumes.as_slice()})
    };
    let parts: Vec<_> = parts.iter().map(part).collect();
    let spec = serde_json::to_string(&json!({"parts": parts})).unwrap();
    format!(
        "apiVersion: kelson/v1\nkind: Store\nmetadata: {{name: db, namespace: shop}}\nspec: {spec}\n"
    )
}

#[test]
fn a_warning_gives_the_age_of_the_last_backup_of_each_volume() {
    let before = store(&[("a", Some("data")), ("b", Some("cache"))]);
    let message = &warnings(&before, &store(&[]))[0].message;
    assert!(
        message.ends_with("('cache': no backup; 'data': last backup 2h ago)"),
        "{message}"
    );
}

#[test]
fn a_volume_that_is_renamed_or_removed_is_warned_of() {
    let before = store(&[("a", Some("data"))]);
    let renamed = store(&[("a", Some("files"))]);
    let moved = renamed.replace("name: db", "name: base, lifecycle: {movedFrom: {name: db}}");
    for (after, is_new) in [
        (renamed, true),
        (moved, true),
        (store(&[("a", None)]), false),
    ] {
        let warned = warnings(&before, &after);
        assert_eq!(warned.len(), 1, "{after}");
        let warned = &warned[0];
        assert!(warned.code == Code::VolumeLeft && !warned.is_blocking());
        assert_eq!(warned.file, "db.yaml");
        assert!(warned.message.contains("without the data of volume 'data'"));
        assert_eq!(warned.message.contains("'files' starts empty"), is_new);
    }
}

#[test]
fn a_volume_is_left_although_another_template_has_one_of_its_name() {
    let before = store(&[("a", Some("data")), ("b", Some("data"))]);
    let after = store(&[("a", Some("data")), ("b", Some("files"))]);
    assert_eq!(warnings(&before, &after).len(), 1);
}

#[test]
fn a_change_that_keeps_the_data_is_not_warned_of() {
    let before = store(&[("a", Some("data")), ("b", None)]);
    for after in [
        before.replace("1Gi", "2Gi").replace("here", "there"),
        store(&[("b", None), ("a", Some("data"))]),
        store(&[("c", Some("data")), ("b", Some("more"))]),
    ] {
        assert!(warnings(&before, &after).is_empty(), "{after}");
    }
}

#[test]
fn an_object_that_is_replaced_by_another_or_leaves_its_namespace_is_warned_of() {
    let before = store(&[("a", Some("data"))]);
    let elsewhere = "namespace: bank, lifecycle: {movedFrom: {namespace: shop}}";
    for after in [
        before.replace("name: db", "name: base"),
        before.replace("namespace: shop", elsewhere),
    ] {
        let warned = warnings(&before, &after);
        assert_eq!(warned.len(), 1, "{after}");
        assert!(warned[0].message.contains("leaves volume 'data' behind"));
    }
}

#[test]
fn mistakes_with_a_shared_volume_are_reported() {
    let manifest = |kind, metadata, spec| {
        format!(
            "apiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: {metadata}}}\nspec: {spec}\n"
        )
    };
    let volume = manifest("Volume", "data", "{size: 1Gi}");
    let deleted = warnings(&volume, &store(&[("a", None)]));
    assert!(
        deleted[0]
            .message
            .ends_with("is deleted and leaves its data behind (no backup)")
    );
    let kinds = kinds();
    let user = manifest(
        "Store",
        "web",
        "{parts: [{run: {command: a, mounts: [{sharedVolume: data, path: a}]}}]}",
    );
    let renamed = manifest(
        "Volume",
        "new, lifecycle: {movedFrom: {name: data}}",
        "{size: 1Gi}",
    );
    for (text, expected) in [
        (format!("{user}---\n{volume}"), None),
        (user, Some("which is not declared")),
        (renamed, Some("cannot be renamed")),
    ] {
        let mut loaded = load_with(
            &[("a.yaml", text.as_bytes())],
            &kinds,
            &mut ParseCache::default(),
        );
        check_volumes(&mut loaded, &kinds);
        let found = [commit_warnings(&loaded, &kinds), loaded.faults].concat();
        assert_eq!(found.len(), usize::from(expected.is_some()), "{found:?}");
        assert!(
            found
                .iter()
                .zip(expected)
                .all(|(it, text)| it.message.contains(text)),
            "{found:?}"
        );
    }
}

#[test]
fn invalid_backup_settings_are_rejected_and_a_missing_store_is_warned_of() {
    let kinds = kinds();
    let check = |kind: &str, spec: &str| {
        let text = format!(
            "apiVersion: kelson/v1\nkind: {kind}\nmetadata: {{name: a}}\nspec: {{{spec}}}\n"
        );
        let mut loaded = load_with(
            &[("a.yaml", text.as_bytes())],
            &kinds,
            &mut ParseCache::default(),
        );
        check_backups(&mut loaded, &kinds, &Default::default());
        let all = loaded
            .faults
            .iter()
            .cloned()
            .chain(commit_warnings(&loaded, &kinds))
            .chain(loaded.objects.iter().flat_map(|it| object_warnings(it)));
        all.map(|it| it.message).collect::<String>()
    };
    for (fields, message) in [
        (
            "schedule: '@every 90s'",
            "BackupStore default/b, which is not declared",
        ),
        ("schedule: manual", "which is not declared"),
        ("test: {schedule: weekly}", "test.schedule is not a cron"),
        ("test: {args: [a]}", "needs a command"),
        ("schedule: hourly", "is not a cron expression"),
        ("schedule: '0 0 30 2 *'", "matches no date"),
        ("schedule: '@every 0s'", "at least 1s"),
        ("dump: {command: a, file: ../b}", "file"),
        ("exclude: [a, '/*']", "excludes every file"),
        (
            "before: {command: psql -U postgres}",
            "before.command is \"psql -U",
        ),
        (
            "dump: {command: a, file: b}, exclude: [c]",
            "does not apply to a dump",
        ),
    ] {
        let found = check(
            "Volume",
            &format!("size: 1Gi, backup: {{store: b, {fields}}}"),
        );
        assert!(found.contains(message), "{fields}: {found}");
    }
    assert_eq!(
        check("Volume", "size: 1Gi, backup: {store: '', schedule: ''}"),
        ""
    );
    for (fields, message) in [
        ("url: /mnt", "spec.url must be s3://"),
        ("url: 'rclone:a'", "spec.url must be s3://"),
        ("url: 's3://a'", "spec.endpoint is required"),
        (
            "url: 's3://a', endpoint: 'https://a.test@b.test'",
            "spec.endpoint must be",
        ),
        (
            "url: 's3://a', endpoint: 'https://a.test'",
            "spec.credentials is required",
        ),
    ] {
        let found = check(
            "BackupStore",
            &format!("{fields}, password: {{secretRef: key}}"),
        );
        assert!(found.contains(message), "{fields}: {found}");
    }
}

#[test]
fn a_tenants_task_reaches_the_files_of_its_node_only_with_a_grant() {
    let kinds = kinds();
    let mount = "mounts: [{hostPath: /srv, path: /srv}]";
    for (task, needs_grant) in [
        ("run: {command: a, sandbox: none}".to_owned(), true),
        (format!("run: {{image: a, {mount}}}"), true),
        ("run: {command: a, sandbox: isolated}".to_owned(), false),
    ] {
        for (may, is_granted) in [
            (json!({"namespaces": ["default"]}), false),
            (json!({"namespaces": ["default"], "hostAccess": true}), true),
            (json!({}), true),
        ] {
            let declaration = json!({"may": may}).into();
            let tenancy = Tenancy::resolve("Source/shop", |_| Some((&declaration, None))).unwrap();
            let text = format!(
                "apiVersion: kelson/v1\nkind: Store\nmetadata: {{name: a}}\nspec: {{parts: [{{{task}}}]}}\n"
            );
            let commit = [("a.yaml", text.as_bytes())];
            let mut loaded = load_with(&commit, &kinds, &mut ParseCache::default());
            check_host_access(&mut loaded, &kinds, &tenancy);
            let codes = Vec::from_iter(loaded.faults.iter().map(|it| it.code.clone()));
            let expected = (needs_grant && !is_granted).then_some(Code::BeyondRights);
            assert_eq!(codes, Vec::from_iter(expected), "{task} {may}");
        }
    }
}
