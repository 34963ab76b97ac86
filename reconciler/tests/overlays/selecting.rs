//! Which objects a commit with overlays declares, and what an error blocks.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::report::Validation;
use kelson_reconciler::{
    Components, OverlayLookupError, check_source, check_tree, environment_options,
};

use crate::policies::policy;
use crate::support::*;

fn shop() -> Repo {
    Repo::with(&[
        ("plain.yaml", &service("plain")),
        ("base/web.yaml", &service("web")),
        ("other/db.yaml", &service("db")),
        (
            "prod.yaml",
            &overlay("prod", "bases: [base]\nnamespace: prod"),
        ),
        ("test.yaml", &overlay("test", "bases: [other/db.yaml]")),
    ])
}

#[test]
fn bases_are_no_objects_and_an_overlay_counts_where_it_is_named() {
    let mut repo = shop();
    assert_eq!(good(&repo.commit(None)), ["default/plain"]);
    assert_eq!(good(&repo.commit(Some("prod"))), ["prod/web"]);
    let unknown = repo.commit(Some("prud"));
    assert_eq!(
        only_fault(&unknown, Code::BadOverlay).hint,
        "did you mean prod?"
    );
    repo.write("again.yaml", &overlay("prod", "bases: [other]"));
    let twice = repo.commit(Some("prod"));
    assert_eq!((twice.loaded.faults.len(), names(&twice).len()), (2, 0));
}

#[test]
fn the_namespace_of_an_overlay_is_known_to_every_source_where_it_is_sure() {
    let mut repo = shop();
    let known = |repo: &mut Repo, selected: Option<&str>| -> Vec<String> {
        let all = repo.commit(selected).overlays.into_iter();
        all.map(|(name, of)| format!("{name} in {of}")).collect()
    };
    for selected in [None, None, Some("test")] {
        assert_eq!(known(&mut repo, selected), ["prod in prod"]);
    }
    let by_variable = "bases: [other]\nnamespace: $(vars.at)\nvars: {at: qa}";
    repo.write("test.yaml", &overlay("test", by_variable));
    repo.write(
        "again.yaml",
        &overlay("prod", "bases: [other]\nnamespace: qa"),
    );
    assert!(known(&mut repo, None).is_empty());
}

#[test]
fn no_typo_in_an_overlay_makes_objects_of_its_bases_or_blocks_another_overlay() {
    let text = overlay("prod", "bases: [base]\nnamespace: prod");
    for (right, wrong) in [
        ("[base]", "[base"),
        ("[base]", "[bsae]"),
        ("[base]", "[]"),
        ("[base]", "base"),
        ("[base]", "[../base]"),
        ("bases", "base"),
        ("Overlay", "Overlya"),
        ("Overlay", "overlay"),
        ("kind: Overlay\n", ""),
        ("kind: Overlay", "kind:Overlay"),
        ("kelson/v1", "v1"),
        ("spec:", "<<<<<<< HEAD\nspec:"),
        ("spec:", "---\nspec:"),
        ("{name: prod}", "{}"),
    ] {
        let mut repo = shop();
        repo.write("prod.yaml", &text.replace(right, wrong));
        for desired in [repo.load(None), repo.load(Some("prod"))] {
            assert!(names(&desired).is_empty(), "{wrong}");
            assert!(!desired.loaded.faults.is_empty(), "{wrong}");
        }
        assert_eq!(good(&repo.load(Some("test"))), ["default/db"], "{wrong}");
    }
}

#[test]
fn an_overlay_that_cannot_be_read_any_more_keeps_its_bases() {
    let mut repo = shop();
    repo.commit(None);
    std::fs::remove_file(repo.path().join("prod.yaml")).unwrap();
    symlink("test.yaml", repo.path().join("prod.yaml")).unwrap();
    for _ in 0..2 {
        assert!(names(&repo.commit(None)).is_empty());
    }
    assert_eq!(good(&repo.commit(Some("test"))), ["default/db"]);
}

#[test]
fn an_error_blocks_only_the_affected_objects() {
    let mut repo = shop();
    let patch = "bases: [base]\npatches: [{target: {name: api}, mrege: {}}]";
    repo.write(
        "test.yaml",
        &overlay("test", &patch.replace("[base]", "[other]")),
    );
    repo.write(
        "prod.yaml",
        &overlay("prod", &patch.replace("mrege", "merge")),
    );
    repo.write("base/api.yaml", "a: [");
    assert_eq!(good(&repo.load(None)), ["default/plain"]);
    repo.write("plain.yaml", "a: [");
    let prod = repo.load(Some("prod"));
    assert_eq!(only_fault(&prod, Code::Syntax).file, "base/api.yaml");
    assert_eq!(names(&prod), ["default/web"]);
}

#[test]
fn a_base_never_vanishes_without_an_error() {
    let mut repo = shop();
    let both = format!("{}---\n{}", service("api"), overlay("x", "bases: [.]"));
    repo.write("base/api.yaml", &both);
    only_fault(&repo.load(Some("prod")), Code::BadOverlay);
    std::fs::remove_file(repo.path().join("base/api.yaml")).unwrap();
    symlink("web.yaml", repo.path().join("base/api.yaml")).unwrap();
    only_fault(&repo.commit(Some("prod")), Code::UnreadableFile);
}

#[test]
fn bases_may_be_ignored_as_manifests() {
    let mut repo = shop();
    repo.write(".kelsonignore", "base/\n");
    assert_eq!(good(&repo.load(Some("prod"))), ["prod/web"]);
    assert_eq!(good(&repo.commit(Some("prod"))), ["prod/web"]);
}

#[test]
fn the_example_is_valid_in_each_environment_until_it_breaks_its_policy() {
    let mut repo = Repo::with(&[]);
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/environments/kelson");
    let copied = Command::new("cp")
        .arg("-r")
        .arg(example)
        .arg(repo.path())
        .status();
    assert!(copied.unwrap().success());
    let sandbox: Arc<dyn Components> = Arc::new(NoComponents);
    let all = |repo: &Repo| check_tree(&repo.tree(), frameworks(), &sandbox).unwrap().0;
    let checked = all(&repo);
    assert_eq!((checked.errors, checked.objects), (Vec::new(), 5));

    let plain = repo.load(None).loaded;
    assert_eq!(
        environment_options(&repo.tree(), &plain, "x").unwrap(),
        Err(OverlayLookupError::Unknown("x".into()))
    );
    let options = environment_options(&repo.tree(), &plain, "prod").unwrap();
    let prod = check_source(
        &repo.tree(),
        frameworks(),
        Default::default(),
        &sandbox,
        options.unwrap().remove(0),
    );
    assert_eq!(manifest(&prod.unwrap().desired)["spec"]["instances"], 3);

    let path = "kelson/prod/overlay.yaml";
    let text = std::fs::read_to_string(repo.path().join(path)).unwrap();
    repo.write(path, &text.replace("instances: 3", "instances: 1"));
    repo.write(
        "kelson/qa.yaml",
        &document("Environment", "qa", "overlay: qa"),
    );
    let errors = all(&repo).errors;
    assert!(
        errors.len() == 2 && errors[1].code == Code::BadOverlay,
        "{errors:?}"
    );
    let at = [
        "kelson/base/web.yaml:4",
        "kelson/prod/overlay.yaml:3",
        "kelson/policy.yaml:7",
    ];
    assert_eq!(places(&errors[0]), at);
}

fn checked(repo: &Repo) -> Validation {
    let sandbox: Arc<dyn Components> = Arc::new(NoComponents);
    check_tree(&repo.tree(), frameworks(), &sandbox).unwrap().0
}

#[test]
fn an_error_in_a_base_is_reported_once_and_names_each_overlay() {
    let web = document("Service", "web", "run: {command: web}\ninstances: many");
    let errors = checked(&Repo::with(&[
        ("base/web.yaml", &web),
        ("a.yaml", &overlay("a", "bases: [base]\nnamespace: a")),
        ("b.yaml", &overlay("b", "bases: [base]\nnamespace: b")),
    ]))
    .errors;
    assert_eq!(errors.len(), 1, "{errors:?}");
    let at = ["base/web.yaml:6", "a.yaml:3", "b.yaml:3"];
    assert_eq!(places(&errors[0]), at);
}

#[test]
fn typos_in_environments_and_policies_give_warnings() {
    let repo = shop();
    repo.write("e.yaml", &document("Environment", "test", "overlay: test"));
    let after = |name: &str| {
        let spec = format!("overlay: prod\nafter: {name}");
        document("Environment", "prod", &spec)
    };
    let about = |kinds: &str| policy("p", "true", &format!("match: {{kinds: [{kinds}]}}"));
    let rule = |rule: &str| policy("p", rule, "match: {kinds: [Spark]}");
    for (text, hint) in [
        (after("test"), ""),
        (after("tset"), "did you mean test?"),
        (about("Service, Spark"), ""),
        (about("Services"), "did you mean Service?"),
        (rule("quantity(object.a) <= quantity('64Mi')"), ""),
        (rule("object.a == '64Mi' && object.b < 'm'"), ""),
        (rule("object.a <= '64Mi'"), "quantity('64Mi')"),
        (rule("'10s' > object.a"), "duration('10s')"),
    ] {
        repo.write("x.yaml", &text);
        let all = checked(&repo);
        assert_eq!(all.errors, [], "{text}");
        assert_eq!(all.warnings.len(), usize::from(!hint.is_empty()), "{text}");
        assert!(all.warnings.iter().all(|it| it.hint.ends_with(hint)));
    }
}
