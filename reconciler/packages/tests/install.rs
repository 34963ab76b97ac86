//! Options, versions, dependencies and secrets of a new instance.

use kelson_model::secret::{KeyView, KeysReport, key_id};
use kelson_model::time::WallTime;
use kelson_package_manager::{
    Catalog, InstallRequest, Repository, SecretValues, UpgradeRequest, manifest_directory,
    uninstall, upgrade,
};
use kelson_reconciler::source::EditedSource;
use kelson_trust::{AgeKey, CertificateAuthority, Secret};
use serde_json::json;

use crate::fixtures::*;

#[test]
fn an_option_value_stays_a_string_whatever_it_looks_like() {
    let catalog = catalog([package("web", &[])]);
    for value in [
        "1.10",
        "no",
        "",
        "a: b\n---\n# c",
        "\"}], x: [{",
        "é\u{85}\u{2028}\\",
        "*a",
    ] {
        let repository = installed(&catalog, &request("web", &[&format!("greeting={value}")]));
        assert_eq!(
            spec(&repository, "web")["run"]["files"][0]["content"],
            value
        );
    }
}

#[test]
fn quantities_take_the_spellings_of_manifests_and_the_type_of_their_default() {
    let catalog = catalog([package(
        "web",
        &[
            (
                "package.yaml",
                "  options:\n",
                "  options:\n    cpus: {type: cpus, description: CPUs.}\n",
            ),
            ("profiles/dev.yaml", "  vars:\n", "  vars:\n    cpus: 0.1\n"),
            ("base/server.yaml", "cpus: 0.1", "cpus: $(vars.cpus)"),
        ],
    )]);
    let repository = installed(&catalog, &request("web", &["cpus=500m", "memory=1.5Gi"]));
    assert!(
        text(&repository, "kelson/packages/web.yaml")
            .ends_with("cpus: 0.5\n    memory: \"1536Mi\"\n")
    );
    assert_eq!(spec(&repository, "web")["resources"]["memory"], "1536Mi");
}

#[test]
fn a_wrong_option_is_refused_with_its_fix() {
    let catalog = catalog([package("web", &[])]);
    for (set, wanted) in [
        (
            "instnces=2",
            "has no option \"instnces\"; did you mean \"instances\"?",
        ),
        ("color=red", "choose from: instances, memory, greeting"),
        ("name=other", "use --name"),
        ("image=web:1", "has no option \"image\""),
        ("instances=two", "\"two\" is not a whole number"),
        ("instances=0", "0 is below the minimum, 1"),
        ("instances=101", "101 is above the maximum, 100"),
        ("memory=1Mi", "1Mi is below the minimum, 32Mi"),
        ("memory=512m", "\"512m\" is not"),
        ("greeting=$(vars.name)", "cannot refer to a variable"),
        ("db.memory=1Gi", "has no dependency \"db\""),
    ] {
        let message = refusal(install(
            &Repository::empty(),
            &catalog,
            &request("web", &[set]),
        ));
        assert!(message.contains(wanted), "{set}: {message}");
    }
}

#[test]
fn the_newest_release_is_the_default_version() {
    let version = |it: &str| package(&format!("web/{it}"), &[("package.yaml", "0.1.0", it)]);
    let catalog = catalog(["1.9.0", "1.10.0", "2.0.0-rc.1"].map(version));
    let chosen = |wanted| catalog.package("web", wanted).map(|it| it.spec.version);
    assert_eq!(chosen(None).unwrap(), "1.10.0");
    assert_eq!(chosen(Some("1.9.0")).unwrap(), "1.9.0");
    assert_eq!(
        chosen(Some("3")).unwrap_err().hint,
        "choose from: 2.0.0-rc.1, 1.10.0, 1.9.0"
    );
}

#[test]
fn the_build_can_supply_a_file_of_a_built_in_package() {
    let catalog = Catalog::built_in(&[("valkey/base/scheduler.wasm", b"\0asm")]);
    let package = catalog.package("valkey", None).unwrap();
    let source = Catalog::built_in(&[]).package("valkey", None).unwrap();
    assert_eq!(package.digest(), source.digest());
    let files = package.files;
    assert_eq!(files["base/scheduler.wasm"], b"\0asm"[..]);
}

#[test]
fn dependencies_come_first_take_their_options_and_are_reused() {
    let catalog = catalog([
        package("db", &[]),
        dependent("api", "db", ""),
        dependent("web", "api", ""),
    ]);
    let change = install(
        &Repository::empty(),
        &catalog,
        &request("web", &["api.db.instances=3"]),
    )
    .unwrap();
    assert_eq!(
        Vec::from_iter(change.instances().map(|it| &it.name)),
        ["db", "api", "web"]
    );
    let repository = Repository::empty().edited(change.files);
    assert_eq!(spec(&repository, "db")["instances"], 3);

    let second = |namespace: &str, set: &[&str]| {
        let (name, namespace) = (Some("second".to_owned()), namespace.parse().unwrap());
        install(
            &repository,
            &catalog,
            &InstallRequest {
                name,
                namespace,
                ..request("api", set)
            },
        )
    };
    let change = second("default", &["db.instances=3"]).unwrap();
    assert_eq!((change.added.len(), change.reused.len()), (0, 1));
    assert!(second("default", &["db="]).unwrap().reused.is_empty());
    assert_eq!(
        second("shop", &["db=shop-db"]).unwrap().added[0]
            .namespace
            .as_str(),
        "shop"
    );
    assert!(refusal(second("shop", &[])).contains("is in namespace default, not shop"));
    assert!(refusal(second("default", &["db=web"])).contains("is of the package web"));
    assert!(refusal(second("default", &["db.instances=2"])).contains("kelson package upgrade db"));
    assert!(refusal(uninstall(&repository, "db", false)).contains("it is a dependency of api"));
}

#[test]
fn a_shared_dependency_serves_all_namespaces_and_a_cycle_is_refused() {
    let catalog = catalog([
        package("db", &[]),
        dependent("api", "db", ", shared: true"),
        dependent("hen", "egg", ""),
        dependent("egg", "hen", ""),
    ]);
    let name = Some("central".to_owned());
    let repository = installed(
        &catalog,
        &InstallRequest {
            name,
            ..request("db", &[])
        },
    );
    let namespace = "shop".parse().unwrap();
    let change = install(
        &repository,
        &catalog,
        &InstallRequest {
            namespace,
            ..request("api", &[])
        },
    )
    .unwrap();
    assert!(change.added.is_empty());
    assert_eq!(change.instance.set["db"], "central");
    assert!(
        refusal(install(&repository, &catalog, &request("hen", &[]))).contains("depends on itself")
    );
}

#[test]
fn secrets_are_generated_once_and_only_for_a_cluster_that_can_decrypt_them() {
    let declared = "  secrets: {password: {generate: password}, ca: {generate: certificateAuthority}, \
        address: {generate: template, template: '$(secrets.password)@$(vars.name).$(zone)'}, \
        cert: {generate: template, template: $(secrets.ca)}}\n  options:\n";
    let catalog = catalog([package(
        "web",
        &[("package.yaml", "  options:\n", declared)],
    )]);
    let report = |key: &AgeKey| {
        let items: Vec<KeyView> =
            serde_json::from_value(json!([{"key": key_id(&key.public()), "dropped": false}]))
                .unwrap();
        KeysReport {
            items,
            recipient: key.public(),
            lacking: Vec::new(),
        }
    };
    let (key, empty, now) = (
        AgeKey::generate(),
        Repository::empty(),
        WallTime(1_800_000_000_000),
    );
    let mut change = install(&empty, &catalog, &request("web", &[])).unwrap();
    let error = change
        .clone()
        .generate_secrets(&empty, None, SecretValues::new(), now)
        .unwrap_err();
    assert!(error.hint.contains("secrets/recipients"), "{error}");
    change
        .generate_secrets(&empty, Some(&report(&key)), SecretValues::new(), now)
        .unwrap();
    let repository = empty.edited(change.files.clone());
    let open = |name: &str| {
        let file = text(&repository, &format!("secrets/default/web-{name}.age"));
        key.open(&change.instance.secret(name), file.as_bytes())
            .unwrap()
    };
    assert_eq!(open("password").expose().len(), 32);
    CertificateAuthority::from_pem(&Secret::new(open("ca").as_text().unwrap())).unwrap();
    let plain = |name: &str| open(name).as_text().unwrap().to_owned();
    assert_eq!(plain("address"), plain("password") + "@web.default");
    assert!(plain("cert").contains("CERTIFICATE") && !plain("cert").contains("PRIVATE KEY"));

    let rotate = |key: &str| {
        let request = UpgradeRequest {
            name: "web".to_owned(),
            rotate: vec![key.to_owned()],
            ..UpgradeRequest::default()
        };
        upgrade(&repository, &catalog, &checker(), &request)
    };
    let rotated = rotate("password").unwrap();
    rotated
        .check_deleted_secrets(&repository, &repository)
        .unwrap();
    let names = rotated.missing_secrets().into_iter().map(|it| it.name);
    assert_eq!(Vec::from_iter(names), ["web-password", "web-address"]);
    let lost = repository.edited([("secrets/default/web-password.age".to_owned(), None)].into());
    let unasked = UpgradeRequest {
        name: "web".to_owned(),
        ..UpgradeRequest::default()
    };
    let unasked = upgrade(&lost, &catalog, &checker(), &unasked).unwrap();
    let names = unasked.missing_secrets().into_iter().map(|it| it.name);
    assert_eq!(Vec::from_iter(names), ["web-password", "web-address"]);
    assert!(refusal(rotate("address")).contains("--rotate password"));
    assert!(refusal(rotate("ca")).contains("cannot be rotated"));
    let lost = repository.edited([("secrets/default/web-address.age".to_owned(), None)].into());
    let plain_request = UpgradeRequest {
        name: "web".to_owned(),
        ..UpgradeRequest::default()
    };
    let mut without_input = upgrade(&lost, &catalog, &checker(), &plain_request).unwrap();
    without_input
        .generate_secrets(&lost, Some(&report(&key)), SecretValues::new(), now)
        .unwrap();
    assert!(without_input.notes[0].contains("needs the value of default/web-password"));
    assert!(refusal(rotate("pasword")).contains("has no secret"));

    let removed = repository.edited(uninstall(&repository, "web", false).unwrap().files);
    assert_eq!(
        install(&removed, &catalog, &request("web", &[]))
            .unwrap()
            .missing_secrets(),
        []
    );
    let name = Some("other".to_owned());
    let mut other = install(
        &removed,
        &catalog,
        &InstallRequest {
            name,
            ..request("web", &[])
        },
    )
    .unwrap();
    let error = other.generate_secrets(
        &removed,
        Some(&report(&AgeKey::generate())),
        SecretValues::new(),
        now,
    );
    assert!(
        error
            .unwrap_err()
            .message
            .contains("has no key of this cluster")
    );
}

#[test]
fn the_image_option_replaces_the_distribution_and_the_runtime_constraints() {
    let run = "  volumes: [{name: data, size: 1Mi, path: data}]
  placement: {constraints: [{attribute: runtime.java, is: \"17\"}, {attribute: machine, unique: true}]}
  run:
    dependencies: [{client: pip, lockfile: a.lock, path: dist}]\n";
    let lock = format!(
        "files: [{{path: a.lock, content: \"a==1 --hash=sha256:{}\"}}, ",
        "0".repeat(64)
    );
    let catalog = catalog([package(
        "web",
        &[
            ("base/server.yaml", "  run:\n", run),
            ("base/server.yaml", "files: [", &lock),
        ],
    )]);
    let spec = spec(
        &installed(&catalog, &request("web", &["image=registry.example/web:1"])),
        "web",
    );
    let run = &spec["run"];
    assert_eq!(
        [
            &run["image"],
            &run["network"],
            &run["workdir"],
            &run["dependencies"],
            &spec["volumes"][0]["path"]
        ],
        [
            &json!("registry.example/web:1"),
            &json!("host"),
            &json!("/kelson"),
            &json!(null),
            &json!("/kelson/data")
        ]
    );
    assert_eq!(
        spec["placement"]["constraints"],
        json!([{"attribute": "machine", "unique": true}])
    );
}

#[test]
fn a_conditional_requirement_applies_only_while_its_option_is_set() {
    let catalog = catalog([package(
        "web",
        &[("package.yaml", "like:", "when: greeting, like:")],
    )]);
    let count = |set| {
        let change = install(&Repository::empty(), &catalog, &request("web", &[set])).unwrap();
        change.instance.requirements().count()
    };
    assert_eq!(["greeting=Hi", "greeting="].map(count), [1, 0]);
}

#[test]
fn manifests_at_the_root_are_never_hidden_by_a_new_directory() {
    let view = |folder: &str, path: &str, text: &'static str| {
        EditedSource::new(None, folder, [(path.to_owned(), Some(text.into()))].into())
    };
    let (root, compose) = (
        view("", "web.yaml", "apiVersion: kelson/v1"),
        view("", "compose.yaml", "services: {}"),
    );
    let untracked = view("kelson", "kelson/notes.txt", "");
    assert_eq!(manifest_directory(&[&root, &untracked]).unwrap(), "");
    assert_eq!(manifest_directory(&[&compose, &root]).unwrap(), "");
    assert_eq!(manifest_directory(&[&compose]).unwrap(), "kelson");
}

#[test]
fn removing_the_last_manifest_keeps_the_manifest_directory() {
    let repository = installed(&catalog([package("web", &[])]), &request("web", &[]));
    let removed = repository.edited(uninstall(&repository, "web", false).unwrap().files);
    assert_eq!(
        removed.files().paths_below("", 100).unwrap().unwrap(),
        ["kelson/.gitkeep"]
    );
}

#[test]
fn a_base_outside_the_package_is_rejected() {
    let nested = "{apiVersion: kelson/v1, kind: Overlay, metadata: {name: more}, spec: {bases: [../job.yaml]}}";
    let (dev, own) = ("profiles/dev.yaml", "[../base]");
    let cases: [(&[Replacement<'_>], &str); 3] = [
        (&[(dev, own, "[../base, ../../../job.yaml]")], dev),
        (&[(dev, own, "[../base/../../web-2/base]")], dev),
        (
            &[
                (dev, own, "[../base, ../more.yaml]"),
                ("more.yaml", "", nested),
            ],
            "more.yaml",
        ),
    ];
    for (replacements, file) in cases {
        let catalog = catalog([package("web", replacements), dependent("api", "web", "")]);
        for name in ["web", "api"] {
            let error = install(&Repository::empty(), &catalog, &request(name, &[])).unwrap_err();
            assert!(error.message.contains("outside its folder"), "{error}");
            assert_eq!(error.faults[0].file, format!("kelson/packages/web/{file}"));
        }
    }
}
