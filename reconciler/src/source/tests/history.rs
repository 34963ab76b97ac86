//! Tests of ancestry, commit metadata and revision specifiers.

use super::fixture::{Repository, commit_of};
use crate::source::{SourceError, Tip};

#[test]
fn a_force_push_is_not_a_fast_forward() {
    let repository = Repository::with(&[("a.yaml", "1")]);
    let source = repository.open();
    let base = repository.head();
    let old = repository.commit(&[("a.yaml", "2")]);
    repository.git(["reset", "--quiet", "--hard", base.as_str()]);
    let new = repository.commit(&[("a.yaml", "3")]);
    assert_eq!(source.tip().unwrap(), Tip::Commit(new.clone()));
    assert!(!source.is_ancestor(&old, &new).unwrap());
    assert!(source.is_ancestor(&base, &new).unwrap());
    assert!(
        !source.is_ancestor(&new, &base).unwrap(),
        "going back is no fast-forward either"
    );
    assert!(source.is_ancestor(&new, &new).unwrap());
    repository.git(["reflog", "expire", "--expire=now", "--all"]);
    repository.git(["gc", "--quiet", "--prune=now"]);
    let source = repository.open();
    assert!(
        !source.is_ancestor(&old, &new).unwrap(),
        "what is gone comes before nothing"
    );
}

#[test]
fn both_sides_of_a_merge_are_its_ancestors() {
    let repository = Repository::with(&[("a.yaml", "1")]);
    let source = repository.open();
    repository.git(["checkout", "--quiet", "-b", "side"]);
    let side = repository.commit(&[("b.yaml", "1")]);
    repository.git(["checkout", "--quiet", "main"]);
    repository.git(["merge", "--quiet", "--no-ff", "--message", "merge", "side"]);
    let tip = commit_of(source.tip().unwrap());
    assert!(source.is_ancestor(&side, &tip).unwrap());
    assert_eq!(source.commit(&tip).unwrap().parents.len(), 2);
}

#[test]
fn the_last_change_of_a_file_is_found_through_merges_and_unrelated_commits() {
    let repository = Repository::with(&[("a.yaml", "1"), ("b.yaml", "1")]);
    let (source, first) = (repository.open(), repository.head());
    repository.git(["checkout", "--quiet", "-b", "side"]);
    let side = repository.commit(&[("a.yaml", "2")]);
    repository.git(["checkout", "--quiet", "main"]);
    repository.git(["merge", "--quiet", "--no-ff", "--message", "merge", "side"]);
    let tip = repository.commit(&[("c.yaml", "1")]);
    for (path, before, found) in [
        ("a.yaml", Some(&first), Some(&side)),
        ("b.yaml", None, Some(&first)),
        ("b.yaml", Some(&first), None),
        ("c.yaml", Some(&side), Some(&tip)),
        ("d.yaml", Some(&first), None),
    ] {
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
        let history = crate::source::FileHistory::new(&source, [path], deadline);
        let changes = history.changes(&[path], (&tip, before), 8).unwrap();
        let changes = Vec::from_iter(changes.iter().map(|it| &it.commit.revision));
        assert_eq!(changes, Vec::from_iter(found), "{path}");
    }
}

#[test]
fn a_long_range_is_searched_with_few_comparisons() {
    let repository = Repository::with(&[("a.yaml", "1")]);
    let first = repository.head();
    let cause = repository.commit(&[("a.yaml", "2")]);
    for _ in 0..60 {
        repository.git(["commit", "--quiet", "--allow-empty", "--message", "other"]);
    }
    let (source, mut count) = (repository.open(), 0);
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    let history = crate::source::FileHistory::new(&source, ["a.yaml"], deadline);
    let found = history.bisect((&repository.head(), Some(&first)), 8, &mut |new, old| {
        count += 1;
        history.differ(&["a.yaml"], new, old)
    });
    assert_eq!(found.unwrap().first().unwrap().commit.revision, cause);
    assert!(count < 15, "{count}");
}

#[test]
fn a_commit_reports_its_author_and_summary() {
    let repository = Repository::new();
    repository.write("a.yaml", "1");
    repository.git(["add", "--all"]);
    let long = "é".repeat(500);
    repository.git(["commit", "--quiet", "--message", &format!("{long}\n\nbody")]);
    let info = repository.open().commit(&repository.head()).unwrap();
    assert_eq!(
        (info.author.as_str(), info.email.as_str()),
        ("Ada", "ada@example.org")
    );
    assert_eq!(info.summary, "é".repeat(200));
    assert!(info.time > 1_500_000_000);
    assert!(info.parents.is_empty());
    let missing = "1".repeat(40).parse().unwrap();
    assert!(matches!(
        repository.open().commit(&missing),
        Err(SourceError::NoSuchRevision { .. })
    ));
}

#[test]
fn revision_specifiers_are_resolved() {
    let repository = Repository::with(&[("a.yaml", "1")]);
    let first = repository.head();
    repository.git(["tag", "--annotate", "--message", "first", "v1"]);
    let second = repository.commit(&[("a.yaml", "2")]);
    let source = repository.open();
    for (spec, wanted) in [
        ("HEAD", &second),
        ("main", &second),
        ("refs/heads/main", &second),
        ("HEAD~1", &first),
        ("v1", &first),
        (first.as_str(), &first),
        (&first.as_str()[..10], &first),
    ] {
        assert_eq!(source.resolve(spec).unwrap(), *wanted, "{spec}");
    }
    let long = "a".repeat(5000);
    for spec in ["", "nowhere", "HEAD~9", "main:a.yaml", long.as_str()] {
        assert!(
            matches!(
                source.resolve(spec),
                Err(SourceError::NoSuchRevision { .. })
            ),
            "{spec}"
        );
    }
}

#[test]
fn head_does_not_resolve_without_commits() {
    let repository = Repository::new();
    assert!(matches!(
        repository.open().resolve("HEAD"),
        Err(SourceError::NoSuchRevision { .. })
    ));
}
