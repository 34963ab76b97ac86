//! Tests of commits with invalid manifests.

use kelson_model::code::{Code, ToldCode};
use kelson_model::spec::Spec;

use super::harness::{Harness, service};

#[tokio::test]
async fn an_invalid_commit_changes_nothing_and_is_reported_with_positions() {
    let harness = Harness::with(&["web"]).await;
    let good = harness.repository.head();
    let broken = service("web", 1).replace("instances", "instnaces");
    let bad = harness.commit(&[("web.yaml", broken)]);
    harness.reported(&bad).await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.source.applied, Some(good));
        let fault = &state.source.errors[0];
        assert_eq!((&*fault.file, fault.line, fault.column), ("web.yaml", 5, 3));
        assert!(fault.hint.contains("instances"), "{fault:?}");
        assert_eq!(state.spec("web").unwrap()["instances"], 1);
    });
    let mended = harness.commit(&[("web.yaml", service("web", 2))]);
    harness.settled(&mended).await;
}

#[tokio::test]
async fn one_invalid_file_blocks_no_others_and_its_objects_keep_running() {
    let names: Vec<String> = (0..100).map(|n| format!("s{n}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let harness = Harness::with(&names).await;
    let mut changes: Vec<(String, String)> = (1..10)
        .map(|n| (format!("s{n}.yaml"), service(&format!("s{n}"), 2)))
        .collect();
    changes.push(("s0.yaml".to_owned(), "kind: [".to_owned()));
    let paths = ["s50.yaml"];
    for path in paths {
        std::fs::remove_file(harness.repository.path.join(path)).unwrap();
    }
    let commit = harness.commit(&changes);
    harness.reported(&commit).await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.objects.len(), 100, "something was pruned");
        assert_eq!(state.source.applied, Some(commit.clone()));
        let files: Vec<&str> = state.source.errors.iter().map(|it| &*it.file).collect();
        assert_eq!(files, ["s0.yaml"]);
        for n in 0..10 {
            let wanted = if n == 0 { 1 } else { 2 };
            assert_eq!(state.spec(&format!("s{n}")).unwrap()["instances"], wanted);
        }
    });
    let mended = harness.commit(&[("s0.yaml", service("s0", 1))]);
    harness.settled(&mended).await;
    harness
        .kernel
        .inspect(|state| assert_eq!(state.objects.len(), 99));
}

#[tokio::test]
async fn a_file_renamed_and_broken_in_one_commit_prunes_nothing() {
    let harness = Harness::with(&["web", "api"]).await;
    std::fs::remove_file(harness.repository.path.join("web.yaml")).unwrap();
    let commit = harness.commit(&[("site.yaml", service("web", 1).replace("1\n", "one\n"))]);
    harness.reported(&commit).await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.names(), ["api", "web"]);
        assert_eq!(state.source.errors[0].file, "site.yaml");
    });
}

#[tokio::test]
async fn a_foreign_file_in_kelsonignore_blocks_nothing() {
    let harness = Harness::with(&["a", "b", "c"]).await;
    std::fs::remove_file(harness.repository.path.join("c.yaml")).unwrap();
    let unknown = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: x}\nspec: {}\n";
    let commit = harness.commit(&[("k8s/x.yaml", unknown)]);
    harness.reported(&commit).await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.names(), ["a", "b", "c"]);
        let errors = state.source.errors.iter();
        let faults: Vec<ToldCode> = errors.map(|it| it.code.clone()).collect();
        assert_eq!(faults, [Code::ApiVersion]);
        let hint = &state.source.errors[0].hint;
        assert!(hint.contains(".kelsonignore"), "{hint}");
    });
    let ignored = harness.commit(&[(".kelsonignore", "k8s/\n")]);
    harness.settled(&ignored).await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.names(), ["a", "b"]);
        assert!(state.source.errors.is_empty());
    });
}

#[tokio::test]
async fn a_framework_rejection_is_reported_at_its_field() {
    use crate::load::validator::{Problem, Validator};

    use std::sync::Arc;

    struct NoThirteen;
    impl Validator for NoThirteen {
        fn validate(&self, key: &kelson_model::object::ObjectKey, spec: &Spec) -> Vec<Problem> {
            assert_eq!(key.kind, "Service");
            let is_thirteen = spec.pointer("/instances") == Some(13.into());
            let problem = Problem {
                pointer: "/instances".to_owned(),
                message: "13 brings bad luck".to_owned(),
            };
            is_thirteen.then_some(problem).into_iter().collect()
        }
    }
    let mut harness = Harness::new();
    harness.validator = Arc::new(NoThirteen);
    harness.start();
    let bad = harness.commit(&[("web.yaml", service("web", 13))]);
    harness.reported(&bad).await;
    harness.kernel.inspect(|state| {
        let fault = &state.source.errors[0];
        assert_eq!((fault.code.known(), fault.line), (Some(Code::Rejected), 5));
        assert_eq!(fault.message, "spec.instances: 13 brings bad luck");
        assert!(fault.hint.contains("change spec.instances"), "{fault:?}");
        assert!(state.objects.is_empty());
    });
    let good = harness.commit(&[("web.yaml", service("web", 12))]);
    harness.settled(&good).await;
}

#[tokio::test]
async fn a_problem_without_a_field_blames_no_value() {
    use crate::load::validator::{Problem, Validator};

    struct Broken;
    impl Validator for Broken {
        fn validate(&self, _: &kelson_model::object::ObjectKey, _: &Spec) -> Vec<Problem> {
            let (pointer, message) = (String::new(), "cannot load it".to_owned());
            vec![Problem { pointer, message }]
        }
    }
    let mut harness = Harness::new();
    harness.validator = std::sync::Arc::new(Broken);
    harness.start();
    let commit = harness.commit(&[("web.yaml", service("web", 1))]);
    harness.reported(&commit).await;
    harness.kernel.inspect(|state| {
        let hint = &state.source.errors[0].hint;
        assert!(hint.ends_with("or in the Service scheduler"), "{hint}");
    });
}

#[tokio::test]
async fn a_rejected_change_is_revalidated_once_the_object_is_gone() {
    use super::fake_kernel::Kernel;
    use crate::load::validator::{Problem, Validator};

    struct NoChange(Kernel);
    impl Validator for NoChange {
        fn validate(&self, key: &kelson_model::object::ObjectKey, _: &Spec) -> Vec<Problem> {
            let is_there = self.0.inspect(|state| state.spec(&key.name).is_some());
            let problem = Problem {
                pointer: "/instances".to_owned(),
                message: "it cannot change".to_owned(),
            };
            is_there.then_some(problem).into_iter().collect()
        }
    }
    let mut harness = Harness::new();
    harness.validator = std::sync::Arc::new(NoChange(harness.kernel.clone()));
    let first = harness.commit(&[("web.yaml", service("web", 1))]);
    harness.start();
    harness.settled(&first).await;
    let second = harness.commit(&[("web.yaml", service("web", 2))]);
    harness.reported(&second).await;
    harness.kernel.remove("web");
    harness.settled(&second).await;
}

#[tokio::test]
async fn an_oversized_file_gets_a_hint_about_its_size() {
    let harness = Harness::with(&["web"]).await;
    let manifest = service("web", 1).replace(
        "command: web",
        "command: web, files: [{path: a, source: large.bin}]",
    );
    let large = "x".repeat((64 << 20) + 1);
    let commit = harness.commit(&[("web.yaml", manifest), ("large.bin", large)]);
    harness.reported(&commit).await;
    harness.kernel.inspect(|state| {
        let fault = &state.source.errors[0];
        assert_eq!(fault.code.known(), Some(Code::MissingFile));
        assert!(fault.message.contains("at most 67108864"), "{fault:?}");
        assert!(fault.hint.contains("smaller"), "{fault:?}");
    });
}

#[tokio::test]
async fn an_object_larger_than_a_log_entry_is_an_error_of_its_file() {
    let harness = Harness::with(&["web"]).await;
    let large = service("web", 1).replace(
        "command: web",
        &format!("command: web, env: {{A: \"{}\"}}", "x".repeat(200_000)),
    );
    let commit = harness.commit(&[("web.yaml", large)]);
    harness.reported(&commit).await;
    harness
        .kernel
        .inspect(|state| assert_eq!(state.source.errors[0].code, Code::TooBig));
}

#[tokio::test]
async fn a_transient_git_read_error_is_retried() {
    let mut harness = Harness::new();
    let commit = harness.commit(&[
        ("web.yaml", service("web", 1)),
        ("api.yaml", service("api", 1)),
    ]);
    let blob = harness.repository.git(["rev-parse", "HEAD:web.yaml"]);
    let (folder, name) = blob.trim().split_at(2);
    let object = harness
        .repository
        .path
        .join(".git/objects")
        .join(folder)
        .join(name);
    let aside = harness.repository.path.join(".git/aside");
    std::fs::rename(&object, &aside).unwrap();
    harness.start();
    harness.reported(&commit).await;
    harness.kernel.inspect(|state| {
        assert_eq!(state.source.errors[0].code, Code::UnreadableFile);
        assert!(state.names().is_empty());
    });
    std::fs::rename(&aside, &object).unwrap();
    harness.settled(&commit).await;
    harness
        .kernel
        .inspect(|state| assert_eq!(state.names(), ["api", "web"]));
}

#[tokio::test]
async fn commit_authors_and_waiting_objects_are_reported() {
    let mut harness = Harness::new();
    let commit = harness.commit(&[
        (
            "birds.yaml",
            "apiVersion: kelson/v1\nkind: Framework\nmetadata: {name: birds, namespace: data}\nspec:\n  component: {path: birds.wasm}\n",
        ),
        (
            "robin.yaml",
            &service("robin", 1).replace("kind: Service", "kind: Bird"),
        ),
        ("birds.wasm", "a component"),
    ]);
    let author = harness.repository.git(["log", "-1", "--format=%an"]);
    harness.start();
    harness
        .kernel
        .until("what waits is told", |state| {
            let source = &state.source;
            let is_seen = source.observed.as_ref() == Some(&commit) && !source.kept.is_empty();
            (is_seen && source.applied_by.is_some()).then_some(())
        })
        .await;
    harness.kernel.inspect(|state| {
        let source = &state.source;
        assert_eq!(source.kept[0].object.name, "robin");
        assert_eq!(source.kept[0].reason.word(), "WaitsForFramework");
        assert_eq!(source.observed_by.as_deref(), Some(author.trim()));
        assert_eq!(source.applied_by.as_deref(), Some(author.trim()));
    });
}
