//! Tests of frameworks committed together with their objects, and of referenced files.

use kelson_model::code::Code;
use kelson_model::id::{Digest, Revision};
use serde_json::json;

use super::fake_kernel::framework;
use super::harness::{Harness, service};

const BIRDS: &str = "apiVersion: kelson/v1\nkind: Framework\nmetadata: {name: birds, namespace: data}\nspec:\n  component: {path: frameworks/birds.wasm}\n";

fn bird() -> String {
    service("robin", 1)
        .replace("kind: Service", "kind: Bird")
        .replace("namespace: shop", "namespace: data")
}

/// The kernel's row of that framework, once it has described itself.
fn birds(kinds: &[&str]) -> serde_json::Value {
    let mut row = framework("birds", kinds);
    row["namespace"] = json!("data");
    row
}

#[tokio::test]
async fn objects_of_a_new_framework_wait_for_it_and_follow() {
    let mut harness = Harness::new();
    let commit = harness.commit(&[
        ("birds.yaml", BIRDS),
        ("robin.yaml", &bird()),
        ("frameworks/birds.wasm", "a component"),
    ]);
    harness.start();
    harness
        .kernel
        .until("the framework is accepted and the rest waits", |state| {
            let source = &state.source;
            let waits = state.names() == ["birds"]
                && source.observed.as_ref() == Some(&commit)
                && source.sync == kelson_model::object::Sync::OutOfSync;
            waits.then_some(())
        })
        .await;
    harness.kernel.inspect(|state| {
        assert!(state.source.errors.is_empty(), "{:?}", state.source.errors);
        let digest = Digest::of(b"a component");
        assert_eq!(state.spec("birds").unwrap()["digest"], digest.to_string());
        assert!(state.blobs.contains_key(&digest), "the blob came too late");
    });
    harness.kernel.put_framework("birds", birds(&["Bird"]));
    harness.settled(&commit).await;
    harness
        .kernel
        .inspect(|state| assert_eq!(state.names(), ["robin", "birds"]));
}

#[tokio::test]
async fn objects_of_a_framework_that_cannot_be_loaded_are_errors() {
    let mut harness = Harness::new();
    let commit = harness.commit(&[
        ("birds.yaml", BIRDS),
        ("robin.yaml", &bird()),
        ("frameworks/birds.wasm", "no component"),
    ]);
    harness.start();
    harness
        .kernel
        .until("the framework is accepted", |state| {
            (state.names() == ["birds"]).then_some(())
        })
        .await;
    harness.kernel.put_framework(
        "birds",
        json!({"name": "birds", "namespace": "data", "builtIn": false, "component": null, "fault": "it is no component",
            "faultOf": Digest::of(b"no component"), "namespaces": [], "description": null}),
    );
    harness.reported(&commit).await;
    harness.kernel.inspect(|state| {
        let fault = &state.source.errors[0];
        assert_eq!(
            (fault.code.known(), &*fault.file),
            (Some(Code::UnknownKind), "robin.yaml")
        );
    });
    // A component that can be loaded: its objects wait again, and follow.
    let mended = harness.commit(&[("frameworks/birds.wasm", "a component")]);
    harness
        .kernel
        .until("nothing is at fault any more", |state| {
            let source = &state.source;
            (source.observed.as_ref() == Some(&mended) && source.errors.is_empty()).then_some(())
        })
        .await;
    harness.kernel.put_framework("birds", birds(&["Bird"]));
    harness.settled(&mended).await;
}

#[tokio::test]
async fn an_object_of_a_kind_added_by_an_upgrade_waits_for_it() {
    let mut harness = Harness::new();
    let first = harness.commit(&[
        ("birds.yaml", BIRDS),
        ("robin.yaml", &bird()),
        ("frameworks/birds.wasm", "version 1"),
    ]);
    let row = |kinds: &[&str], component: &[u8]| {
        let mut row = birds(kinds);
        row["component"] = json!(Digest::of(component));
        row
    };
    harness
        .kernel
        .put_framework("birds", row(&["Bird"], b"version 1"));
    harness.start();
    harness.settled(&first).await;
    let nest = bird()
        .replace("robin", "nest")
        .replace("kind: Bird", "kind: Nest");
    let second = harness.commit(&[("frameworks/birds.wasm", "version 2"), ("nest.yaml", &nest)]);
    harness
        .kernel
        .until("the upgrade is accepted and reported", |state| {
            let source = &state.source;
            (source.applied.as_ref() == Some(&second) && source.observed.as_ref() == Some(&second))
                .then_some(())
        })
        .await;
    harness.kernel.inspect(|state| {
        assert!(state.source.errors.is_empty(), "{:?}", state.source.errors);
        assert_eq!(state.names(), ["robin", "birds"]);
    });
    harness
        .kernel
        .put_framework("birds", row(&["Bird", "Nest"], b"version 2"));
    harness.settled(&second).await;
    harness
        .kernel
        .inspect(|state| assert_eq!(state.names(), ["robin", "birds", "nest"]));
}

/// The kernel's row once this component is active. Its birds accept these additional fields.
fn birds_with(component: &[u8], fields: &[&str]) -> serde_json::Value {
    let mut row = birds(&["Bird"]);
    row["component"] = json!(Digest::of(component));
    for field in fields {
        row["description"]["kinds"][0]["schema"]["properties"][*field] = json!({"type": "string"});
    }
    row
}

/// Version 1 with one bird, and then a commit that pins version 2 and has this robin.
async fn upgraded_with(robin: &str) -> (Harness, Revision) {
    let mut harness = Harness::new();
    let first = harness.commit(&[
        ("birds.yaml", BIRDS),
        ("robin.yaml", &bird()),
        ("frameworks/birds.wasm", "version 1"),
    ]);
    harness
        .kernel
        .put_framework("birds", birds_with(b"version 1", &[]));
    harness.start();
    harness.settled(&first).await;
    let second = harness.commit(&[
        ("frameworks/birds.wasm", "version 2"),
        ("robin.yaml", robin),
    ]);
    harness
        .kernel
        .until("the upgrade is accepted", |state| {
            (state.source.applied.as_ref() == Some(&second)).then_some(())
        })
        .await;
    (harness, second)
}

#[tokio::test]
async fn an_upgrade_and_the_use_of_its_new_field_are_one_valid_commit() {
    let sings = bird().replace("  instances: 1\n", "  instances: 2\n  song: hello\n");
    let (harness, second) = upgraded_with(&sings).await;
    harness.kernel.inspect(|state| {
        assert!(state.source.errors.is_empty(), "{:?}", state.source.errors);
        // A client that sees the revision as applied also sees the waiting objects.
        let kept = &state.source.kept[0];
        assert_eq!(
            (&*kept.object.name, kept.reason.word()),
            ("robin", "WaitsForFramework")
        );
        assert!(kept.message.contains("`song`"), "{}", kept.message);
        assert_eq!(state.spec("robin").unwrap()["instances"], 1);
        let digest = Digest::of(b"version 2");
        assert_eq!(state.spec("birds").unwrap()["digest"], digest.to_string());
    });
    harness
        .kernel
        .put_framework("birds", birds_with(b"version 2", &["song"]));
    harness.settled(&second).await;
    harness.kernel.inspect(|state| {
        let robin = state.spec("robin").unwrap();
        assert_eq!(
            (&robin["instances"], &robin["song"]),
            (&json!(2), &json!("hello"))
        );
    });
}

#[tokio::test]
async fn an_object_that_the_new_version_also_rejects_becomes_an_error() {
    let typo = bird().replace("  instances: 1\n", "  instances: 1\n  sogn: hello\n");
    let (harness, _) = upgraded_with(&typo).await;
    // While the upgrade is held, the objects that it may accept keep waiting.
    let mut held = birds_with(b"version 1", &[]);
    held["fault"] = json!("kind Nest has living tasks");
    held["faultOf"] = json!(Digest::of(b"version 2"));
    held["faultCause"] = json!("held");
    harness.kernel.put_framework("birds", held);
    let third = harness.commit(&[("README.md", "a word")]);
    harness
        .kernel
        .until("the next commit is looked at", |state| {
            (state.source.observed.as_ref() == Some(&third)).then_some(())
        })
        .await;
    harness
        .kernel
        .inspect(|state| assert!(state.source.errors.is_empty()));
    harness
        .kernel
        .put_framework("birds", birds_with(b"version 2", &["song"]));
    harness.reported(&third).await;
    harness.kernel.inspect(|state| {
        let fault = &state.source.errors[0];
        assert_eq!(
            (fault.code.id(), &*fault.file, fault.line),
            (Code::UnknownField.id(), "robin.yaml", 6)
        );
        assert_eq!(state.spec("robin").unwrap()["instances"], 1);
    });
}

#[tokio::test]
async fn a_rejection_by_the_outgoing_version_is_not_final() {
    struct Mute;
    impl crate::Validator for Mute {
        fn validate(
            &self,
            key: &kelson_model::object::ObjectKey,
            spec: &kelson_model::spec::Spec,
        ) -> Vec<crate::Problem> {
            let is_bad = key.kind == "Bird" && spec.pointer("/instances") == Some(2.into());
            let problem = crate::Problem {
                pointer: "/instances".to_owned(),
                message: "two birds are too many".to_owned(),
            };
            is_bad.then_some(problem).into_iter().collect()
        }
    }
    let mut harness = Harness::new();
    harness.validator = std::sync::Arc::new(Mute);
    harness
        .kernel
        .put_framework("birds", birds_with(b"version 1", &[]));
    let commit = harness.commit(&[
        ("birds.yaml", BIRDS),
        (
            "robin.yaml",
            &bird().replace("instances: 1", "instances: 2"),
        ),
        ("frameworks/birds.wasm", "version 2"),
    ]);
    harness.start();
    harness
        .kernel
        .until("what waits is told", |state| {
            let kept = state.source.kept.first()?;
            (state.source.applied.as_ref() == Some(&commit)).then(|| kept.message.clone())
        })
        .await;
    harness.kernel.inspect(|state| {
        assert!(state.source.errors.is_empty());
        assert!(state.source.kept[0].message.contains("too many"));
        assert_eq!(state.names(), ["birds"]);
    });
    harness
        .kernel
        .put_framework("birds", birds_with(b"version 2", &[]));
    harness.reported(&commit).await;
    harness.kernel.inspect(|state| {
        let fault = &state.source.errors[0];
        assert_eq!((fault.code.id(), fault.line), (Code::Rejected.id(), 5));
    });
}

#[tokio::test]
async fn a_file_that_the_kernel_has_lost_is_uploaded_again_without_a_commit() {
    let mut harness = Harness::new();
    let with_file = service("web", 1).replace(
        "command: web",
        "command: web, files: [{path: index.html, source: site/index.html}]",
    );
    let commit = harness.commit(&[("web.yaml", &*with_file), ("site/index.html", "one")]);
    harness.start();
    harness.settled(&commit).await;
    harness.stop().await;
    harness.kernel.lose_blobs();
    harness.start();
    harness
        .kernel
        .until("it is there again", |state| {
            state.blobs.get(&Digest::of(b"one")).map(drop)
        })
        .await;
}

#[tokio::test]
async fn files_are_pinned_stored_before_they_are_needed_and_stored_once() {
    let mut harness = Harness::new();
    let with_file = service("web", 1).replace(
        "command: web",
        "command: web, files: [{path: index.html, source: site/index.html}]",
    );
    let first = harness.commit(&[("web.yaml", &*with_file), ("site/index.html", "one")]);
    harness.start();
    harness.settled(&first).await;
    let pinned = || {
        harness
            .kernel
            .inspect(|state| state.spec("web").unwrap()["run"]["files"][0]["digest"].clone())
    };
    assert_eq!(pinned(), Digest::of(b"one").to_string());
    let second = harness.commit(&[("site/index.html", "two")]);
    harness.settled(&second).await;
    assert_eq!(pinned(), Digest::of(b"two").to_string());
    harness.kernel.inspect(|state| {
        assert_eq!(state.count("blob"), 2);
        let blob = state.requests.iter().position(|it| *it == "blob");
        let accept = state.requests.iter().position(|it| *it == "accept");
        assert!(blob < accept, "{:?}", state.requests);
    });
    let third = harness.remove(&["site/index.html"]);
    harness.reported(&third).await;
    harness.kernel.inspect(|state| {
        let fault = &state.source.errors[0];
        assert_eq!(
            (fault.code.known(), &*fault.file),
            (Some(Code::MissingFile), "web.yaml")
        );
    });
    assert_eq!(pinned(), Digest::of(b"two").to_string());
}
