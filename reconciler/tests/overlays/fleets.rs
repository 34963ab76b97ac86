//! The parameters of Environments, and the instances of fleets.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::declared::{ENVIRONMENT, Instance, Tenancy};
use kelson_model::id::Digest;
use kelson_model::report::Validation;
use kelson_reconciler::{Components, DesiredState, LoadOptions, check_tree, environment_options};
use kelson_reconciler_core::fleet::Fleet;
use serde_json::json;

use crate::support::{
    NoComponents, Repo, document, frameworks, good, key, manifest, only_fault, overlay, places,
};

const FLEET: &str = "overlay: customer\neach: {files: \"customers/*.yaml\"}";
const WEB: &str =
    "instances: $(vars.size)\nrun: {command: web, args: [$(each.name), $(vars.plan)]}";

fn fleet_file(more: &str) -> String {
    document("Environment", "customers", &format!("{FLEET}\n{more}"))
}

/// Two customers, whose files are outside the manifest directory.
fn customers() -> Repo {
    let vars = "bases: [base]\nvars: {size: 1, plan: free}";
    Repo::with(&[
        ("kelson/base/web.yaml", &document("Service", "web", WEB)),
        ("kelson/customer.yaml", &overlay("customer", vars)),
        ("kelson/customers.yaml", &fleet_file("")),
        ("customers/acme.yaml", "vars: {size: 3}\n"),
        ("customers/bolt.yaml", ""),
    ])
}

/// Commits, and loads an Environment or an instance.
fn render(repo: &mut Repo, name: &str) -> DesiredState {
    repo.loader.set_options(LoadOptions::default());
    let plain = repo.load(None).loaded;
    let found = environment_options(&repo.tree(), &plain, name).unwrap();
    repo.loader.set_options(found.unwrap().remove(0));
    repo.commit(Some("customer"))
}

fn validate(repo: &Repo) -> Validation {
    let sandbox: Arc<dyn Components> = Arc::new(NoComponents);
    check_tree(&repo.tree(), frameworks(), &sandbox).unwrap().0
}

/// Commits, and returns the digest of what each instance renders.
fn contents(repo: &mut Repo) -> BTreeMap<String, Digest> {
    let spec = json!({"overlay": "customer", "each": {"files": "customers/*.yaml"}});
    let key = key(ENVIRONMENT, "default", "customers");
    repo.loader.set_options(LoadOptions {
        fleet: Fleet::new(&key, &spec.into(), &Tenancy::default()),
        ..LoadOptions::default()
    });
    let loaded = repo.commit(None).loaded;
    let instances = loaded.objects.iter();
    let instances = instances.map(|it| Instance::of(&it.desired.key, &it.desired.spec).unwrap());
    instances.map(|it| (it.name, it.content.unwrap())).collect()
}

#[test]
fn a_file_overrides_the_environment_which_overrides_the_overlay() {
    let mut repo = customers();
    let vars = "vars: {size: 2, plan: \"$(each.name)@$(each.commit)\"}";
    repo.write("kelson/customers.yaml", &fleet_file(vars));
    let acme = render(&mut repo, "customers-acme");
    assert_eq!(good(&acme), ["customers/acme/web"]);
    let plan = format!("acme@{}", acme.revision.as_ref().unwrap());
    assert_eq!(
        manifest(&acme)["spec"]["run"]["args"],
        json!(["acme", plan])
    );
    assert_eq!(manifest(&acme)["spec"]["instances"], 3);
    let bolt = render(&mut repo, "customers-bolt");
    assert_eq!(manifest(&bolt)["spec"]["instances"], 2);
}

#[test]
fn a_file_gives_the_same_instance_however_it_is_saved() {
    let mut repo = customers();
    let clean = contents(&mut repo);
    let text = "\u{feff}vars:\r\n  size: 3\r\n";
    let utf16 = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    for bytes in [text.as_bytes(), utf16.as_slice()] {
        std::fs::write(repo.path().join("customers/acme.yaml"), bytes).unwrap();
        assert_eq!(contents(&mut repo), clean);
    }
}

#[test]
fn an_error_in_a_file_is_reported_at_its_line() {
    for (text, code, message) in [
        ("vars:\n  szie: 3", Code::BadOverlay, "nothing uses"),
        (
            "vars:\n  size: big",
            Code::BadOverlay,
            "overrides the number",
        ),
        ("labels: {}\nvar: {}", Code::UnknownField, "var"),
    ] {
        let mut repo = customers();
        repo.write("customers/acme.yaml", text);
        let acme = render(&mut repo, "customers-acme");
        let fault = only_fault(&acme, code);
        assert_eq!(places(fault)[0], "customers/acme.yaml:2");
        assert!(fault.message.contains(message), "{fault:?}");
        assert!(acme.loaded.objects.is_empty());
        assert_eq!(validate(&repo).errors.len(), 1);
    }
}

#[test]
fn a_commit_changes_only_the_instances_whose_objects_it_changes() {
    let mut repo = customers();
    let mut last = contents(&mut repo);
    let conf = "instances: $(vars.size)\nrun: {command: $(vars.plan), files: [{path: c, source: conf/$(each.name)}]}";
    let web = document("Service", "web", conf);
    repo.write("conf/acme", "1");
    repo.write("conf/bolt", "1");
    for (path, text, expected) in [
        ("README.md", "read me", vec![]),
        ("customers/bolt.yaml", "vars: {size: 2}", vec!["bolt"]),
        ("customers/bolt.yaml", "vars: {size: 2} # grown", vec![]),
        ("kelson/base/web.yaml", &web, vec!["acme", "bolt"]),
        ("conf/acme", "2", vec!["acme"]),
        ("customers/core.yaml", "", vec!["core"]),
    ] {
        repo.write(path, text);
        let next = contents(&mut repo);
        let changed = next.iter().filter(|it| last.get(it.0) != Some(it.1));
        assert_eq!(
            Vec::from_iter(changed.map(|it| it.0.as_str())),
            expected,
            "{path}"
        );
        last = next;
    }
    std::fs::remove_file(repo.path().join("customers/acme.yaml")).unwrap();
    assert_eq!(
        Vec::from_iter(contents(&mut repo).into_keys()),
        ["bolt", "core"]
    );
}

#[test]
fn a_commit_renders_only_the_instances_whose_inputs_it_changes() {
    let mut repo = customers();
    // Enough for two threads.
    (0..18).for_each(|it| repo.write(&format!("customers/c{it}.yaml"), ""));
    let first = contents(&mut repo);
    assert_eq!((first.len(), repo.loader.instances_rendered()), (20, 20));
    repo.write("README.md", "read me");
    assert_eq!(contents(&mut repo), first);
    assert_eq!(repo.loader.instances_rendered(), 20);
    repo.write("customers/c7.yaml", "vars: {size: 2}");
    let incremental = contents(&mut repo);
    assert_eq!(repo.loader.instances_rendered(), 21);
    // A new leader computes the same digests, so it assigns no new revision.
    repo.loader.set_options(LoadOptions::default());
    assert_eq!(contents(&mut repo), incremental);
    assert_eq!(repo.loader.instances_rendered(), 20);
}

#[test]
fn the_files_of_instances_are_not_manifests() {
    let mut repo = customers();
    let inside = fleet_file("").replace("customers/*", "kelson/customers/*");
    repo.write("kelson/customers.yaml", &inside);
    repo.write("kelson/customers/acme.yaml", "labels: {ring: canary}");
    assert_eq!(good(&repo.commit(None)), ["default/customers"]);
    assert_eq!(validate(&repo).errors, []);
}

#[test]
fn an_instance_prefers_its_own_secret_to_the_shared_one() {
    let mut repo = customers();
    let web = WEB.replace("web,", "web, env: {SECRET: {secretRef: key}},");
    repo.write("kelson/base/web.yaml", &document("Service", "web", &web));
    let missing = render(&mut repo, "customers-acme");
    assert!(
        missing.loaded.faults[0]
            .hint
            .contains("encrypt key -n customers`")
    );
    let [shared, own] = ["shared", "own"].map(kelson_trust::on_members);
    repo.write("secrets/customers/key.members", &shared);
    repo.write("secrets/customers/acme/key.members", &own);
    for (name, file) in [("customers-acme", own), ("customers-bolt", shared)] {
        let spec = pinned_spec(&render(&mut repo, name));
        let digest = Digest::of(file.as_bytes());
        assert_eq!(spec["run"]["env"]["SECRET"]["digest"], json!(digest));
    }
}

fn pinned_spec(desired: &DesiredState) -> serde_json::Value {
    good(desired);
    desired.loaded.objects.first().unwrap().desired.spec.value()
}

#[test]
fn an_instance_can_declare_its_own_namespace() {
    let mut repo = customers();
    let quota = document("Namespace", "$(each.name)", "limit: {cpus: 2}");
    repo.write("kelson/base/quota.yaml", &quota);
    let acme = render(&mut repo, "customers-acme");
    assert_eq!(good(&acme), ["customers/acme", "customers/acme/web"]);
}

#[test]
fn a_declaration_that_cannot_work_is_rejected() {
    let branches = "overlay: customer\neach: {branches: \"preview/*\"}";
    for (spec, message) in [
        (format!("{FLEET}\nnamespace: shop"), "would share"),
        (
            format!("{FLEET}\nvars: {{a: $(each.nam)}}"),
            "cannot be resolved",
        ),
        (
            format!("{FLEET}\nsteps: [{{atOnce: 1}}, {{soak: 1h}}]"),
            "no instance is left",
        ),
        (format!("{FLEET}\ninstance: {{}}"), "instance"),
        (FLEET.replace('*', "all"), "has no *"),
        (format!("{branches}\nnamespace: $(each.name)"), "top-level"),
        (
            branches.replace('}', ", allowTo: [{cidr: 10.0.0.0/8, ports: [sql]}]}"),
            "no port names",
        ),
        (format!("{branches}\nafter: staging"), "not promoted"),
        (
            format!("{branches}\nsteps: [{{atOnce: 1}}]"),
            "needs `each.files`",
        ),
    ] {
        let mut repo = customers();
        repo.write(
            "kelson/customers.yaml",
            &document("Environment", "x", &spec),
        );
        let faults = repo.load(None).loaded.faults;
        assert!(
            faults.len() == 1 && faults[0].message.contains(message),
            "{spec}: {faults:#?}"
        );
    }
}

#[test]
fn the_tracked_branch_gives_a_preview_only_the_hosts_with_its_name() {
    let mut repo = customers();
    let route = "hosts: [shop.test, \"pr-$(each.name).shop.test\"]\n\
                 rules: [{path: /, service: web, port: http}]";
    repo.write("kelson/base/route.yaml", &document("Route", "web", route));
    let spec = json!({"overlay": "customer", "each": {"pullRequests": {}}});
    let key = key(ENVIRONMENT, "default", "previews");
    repo.loader.set_options(LoadOptions {
        fleet: Fleet::new(&key, &spec.into(), &Tenancy::default()),
        ..LoadOptions::default()
    });
    let hosts = Vec::from_iter(repo.commit(None).branch_hosts);
    assert_eq!(hosts, ["pr-$(each.name).shop.test"]);
}

#[test]
fn the_empty_file_of_an_instance_is_not_an_empty_manifest() {
    let mut repo = customers();
    let inside = fleet_file("").replace("customers/*", "kelson/customers/*");
    repo.write("kelson/customers.yaml", &inside);
    repo.write("kelson/customers/acme.yaml", "");
    repo.write("kelson/other.yaml", "");
    repo.commit(None);
    let warnings = validate(&repo).warnings;
    let empty = warnings.iter().filter(|it| it.message.contains("is empty"));
    assert_eq!(
        Vec::from_iter(empty.map(|it| it.file.as_str())),
        ["kelson/other.yaml"]
    );
}

#[test]
fn the_hint_for_a_reserved_kind_names_the_flag_that_grants_it() {
    let mut repo = customers();
    let spec = kelson_model::spec::Spec::from(json!({"git": {"url": "https://git.test/a.git"}}));
    repo.loader.set_options(LoadOptions {
        tenancy: Tenancy::resolve("Source/app", |_| Some((&spec, Some("dev")))).unwrap(),
        ..LoadOptions::default()
    });
    let desired = repo.load(None);
    let fault = only_fault(&desired, Code::BeyondRights);
    assert!(fault.hint.contains("--all-kinds"), "{fault:?}");
}

#[test]
fn an_invalid_fleet_causes_no_error_in_the_bases_of_its_overlay() {
    for more in ["steps: [{atOnce: 25%}]", "maxUpdate: 1", "namespace: shop"] {
        let repo = customers();
        repo.write("kelson/customers.yaml", &fleet_file(more));
        let errors = validate(&repo).errors;
        let files = Vec::from_iter(errors.iter().map(|it| it.file.as_str()));
        assert_eq!(files, ["kelson/customers.yaml"], "{errors:#?}");
    }
}

#[test]
fn an_unknown_variable_of_an_instance_lists_the_known_ones() {
    let mut repo = customers();
    let web = WEB.replace("each.name", "each.branch");
    repo.write("kelson/base/web.yaml", &document("Service", "web", &web));
    let acme = render(&mut repo, "customers-acme");
    let hint = &acme.loaded.faults[0].hint;
    assert!(
        hint.starts_with("an instance has each.name and each.commit"),
        "{hint}"
    );
}
