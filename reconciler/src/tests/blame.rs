//! Each staged object names the commits that changed it.

use kelson_model::id::Revision;

use super::fake_kernel::service_key;
use super::harness::{Harness, service};

fn running(name: &str, command: &str, instances: u32) -> String {
    service(name, instances).replace("command: web", &format!("command: {command}"))
}

/// Applies everything that was committed while the loop was stopped, and returns web's commits.
async fn blamed(harness: &mut Harness) -> Vec<Revision> {
    harness.start();
    harness.settled(&harness.repository.head()).await;
    harness.stop().await;
    harness.kernel.inspect(|state| {
        let commits = &state.objects[&service_key("web")].desired.commits;
        commits.iter().map(|it| it.revision.clone()).collect()
    })
}

#[tokio::test]
async fn a_release_is_blamed_on_the_commits_that_changed_what_its_tasks_run() {
    let mut harness = Harness::new();
    let both = |harness: &Harness, command: &str, instances, others| {
        let text = running("web", command, instances) + "---\n" + &service("api", others);
        harness.commit(&[("all.yaml", text)])
    };
    let created = both(&harness, "one", 1, 1);
    both(&harness, "one", 1, 2);
    assert_eq!(blamed(&mut harness).await, [created]);

    let first = both(&harness, "two", 1, 2);
    harness.commit(&[("all.yaml", "kind: [")]);
    both(&harness, "two", 1, 3);
    let second = both(&harness, "three", 1, 3);
    for count in 4..20 {
        both(&harness, "three", count, count);
    }
    harness.commit(&[("README.md", "a typo")]);
    assert_eq!(blamed(&mut harness).await, [second, first]);

    let scaling = both(&harness, "three", 2, 19);
    both(&harness, "three", 2, 1);
    assert_eq!(blamed(&mut harness).await, [scaling]);
}

#[tokio::test]
async fn a_merge_is_blamed_on_its_branch_and_not_on_what_was_applied_meanwhile() {
    let mut harness = Harness::new();
    let file = |command, others| {
        running("web", command, 1) + "#\n#\n#\n#\n---\n" + &service("api", others)
    };
    harness.commit(&[("all.yaml", file("one", 1))]);
    harness.repository.git(["checkout", "-qb", "side"]);
    harness.repository.write("all.yaml", file("two", 1));
    (harness.repository).git(["commit", "-qam", "two", "--author", "Bo <bo@example.org>"]);
    let cause = harness.repository.head();
    harness.repository.git(["checkout", "-q", "main"]);
    harness.commit(&[("all.yaml", file("one", 2))]);
    blamed(&mut harness).await;
    (harness.repository).git(["merge", "-q", "--no-ff", "-m", "merge", "side"]);
    assert_eq!(blamed(&mut harness).await, [cause]);
    let author = harness.kernel.inspect(|it| it.authors.last().cloned());
    assert_eq!(author.as_deref(), Some("Bo"));
}

#[tokio::test]
async fn bases_overlays_and_referenced_files_count() {
    let mut harness = Harness::new();
    let base = |command| {
        running(
            "web",
            &format!("{command}, files: [{{path: a, source: a.conf}}]"),
            1,
        )
    };
    let overlay = |count: u32| {
        let patch =
            format!("{{target: {{kind: Service}}, merge: {{spec: {{instances: {count}}}}}}}");
        format!(
            "apiVersion: kelson/v1\nkind: Overlay\nmetadata: {{name: prod}}\n\
             spec: {{deploy: true, bases: [../base], patches: [{patch}]}}\n"
        )
    };
    harness.commit(&[
        ("base/web.yaml", base("one")),
        ("prod/overlay.yaml", overlay(2)),
        ("a.conf", "1".to_owned()),
    ]);
    blamed(&mut harness).await;
    for change in [
        ("base/web.yaml", base("two")),
        ("prod/overlay.yaml", overlay(3)),
        ("a.conf", "2".to_owned()),
    ] {
        let cause = harness.commit(&[change]);
        harness.commit::<&str, &str>(&[]);
        assert_eq!(blamed(&mut harness).await, [cause]);
    }
}

#[tokio::test]
async fn the_deletion_of_an_overlay_is_found() {
    let mut harness = Harness::new();
    let overlay = |name: &str, fields: &str| {
        let head = "apiVersion: kelson/v1\nkind: Overlay";
        format!("{head}\nmetadata: {{name: {name}}}\nspec: {{{fields}}}\n")
    };
    let patch = "patches: [{target: {kind: Service}, merge: {spec: {run: {command: two}}}}]";
    harness.commit(&[
        ("base/web.yaml", service("web", 1)),
        (
            "prod.yaml",
            overlay("prod", &format!("deploy: true, bases: [base], {patch}")),
        ),
    ]);
    blamed(&mut harness).await;
    let cause = harness.remove(&["prod.yaml"]);
    harness.commit(&[("README.md", "a typo")]);
    harness.start();
    harness.held("Destructive").await;
    harness.kernel.confirm("Destructive");
    harness.settled(&harness.repository.head()).await;
    harness.stop().await;
    assert_eq!(blamed(&mut harness).await, [cause]);
}
