//! Directories in `run.files`, and symbolic links to directories.

use std::os::unix::fs::symlink;
use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::id::Digest;
use kelson_reconciler::source::{GitSource, ManifestSource as _};
use serde_json::json;

use crate::support::*;

fn site() -> Repo {
    let run = "run: {command: a, files: [{path: www, source: site/}, {path: b, content: b}]}";
    let web = document("Service", "web", run);
    Repo::with(&[
        ("kelson/web.yaml", &web),
        ("site/.a", "a"),
        ("site/css/c", "c"),
    ])
}

#[test]
fn a_directory_expands_to_its_files_and_follows_later_commits() {
    let mut repo = site();
    repo.write(".gitignore", "*.log\n");
    repo.write("site/debug.log", "");
    let mut wanted = vec![
        json!({"path": "www/.a", "source": "site/.a"}),
        json!({"path": "b", "content": "b"}),
        json!({"path": "www/css/c", "source": "site/css/c"}),
    ];
    for desired in [repo.load(None), repo.commit(None)] {
        assert_eq!(manifest(&desired)["spec"]["run"]["files"], json!(wanted));
    }
    repo.write("site/css/d", "d");
    wanted.push(json!({"path": "www/css/d", "source": "site/css/d"}));
    let before = repo.commit(None);
    assert_eq!(manifest(&before)["spec"]["run"]["files"], json!(wanted));
    assert_eq!(
        before.loaded.referenced_files.path(&Digest::of(b"d")),
        Some("site/css/d")
    );
    repo.git(&["mv", "site/css/d", "site/css/e"]);
    let written = [before, repo.commit(None)]
        .map(|it| it.loaded.objects.first().unwrap().desired.written.clone());
    assert_ne!(written[0], written[1]);
}

#[test]
fn a_directory_with_a_link_or_too_many_files_is_rejected() {
    let mut repo = site();
    symlink("css", repo.path().join("site/link")).unwrap();
    for desired in [repo.load(None), repo.commit(None)] {
        assert!(
            only_fault(&desired, Code::MissingFile)
                .message
                .contains("site/link")
        );
    }
    (0..1000).for_each(|name| repo.write(&format!("site/{name}"), ""));
    assert!(
        only_fault(&repo.load(None), Code::MissingFile)
            .message
            .contains("more than 1000")
    );
}

#[test]
fn a_link_is_a_warning_once_manifests_are_behind_it() {
    let mut repo = Repo::with(&[("kelson/a.yaml", &service("a")), ("shared/README", "")]);
    symlink("shared", repo.path().join("hop")).unwrap();
    symlink("../hop", repo.path().join("kelson/apps")).unwrap();
    symlink("../hop/README", repo.path().join("kelson/README")).unwrap();
    good(&repo.load(None));
    good(&repo.commit(None));
    let git = Arc::new(GitSource::open(repo.path(), None, None).unwrap());
    let cached = || git.at(git.resolve("main").unwrap()).files().unwrap();
    assert_eq!(cached().errors, []);
    repo.write("shared/deep/web.yaml", &service("web"));
    for desired in [repo.load(None), repo.commit(None)] {
        assert_warns_of_link(&desired);
    }
    assert_eq!(cached().errors.len(), 1);
    repo.write("kelson/.kelsonignore", "apps/\n");
    assert_eq!(repo.commit(None).warnings, []);
}

#[test]
fn a_link_that_cannot_be_resolved_is_a_warning() {
    for target in ["apps", "missing", "../../outside"] {
        let mut repo = Repo::with(&[("kelson/a.yaml", &service("a"))]);
        symlink(target, repo.path().join("kelson/apps")).unwrap();
        assert_warns_of_link(&repo.load(None));
        assert_warns_of_link(&repo.commit(None));
    }
}

#[track_caller]
fn assert_warns_of_link(desired: &kelson_reconciler::DesiredState) {
    assert_eq!(good(desired), ["default/a"]);
    assert_eq!(desired.warnings[0].file, "kelson/apps");
    assert!(!desired.warnings[0].is_blocking());
    assert_eq!(desired.loaded.links.len(), 1);
}
