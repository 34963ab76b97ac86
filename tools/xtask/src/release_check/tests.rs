//! Release checks of a small repository, whose steps are shell commands.
#![expect(clippy::unwrap_used, reason = "tests")]

use std::fs;

use kelson_testkit::TestRepo;

use super::claim::Claim;
use super::command::check;
use super::steps::{self, Step};

struct Checkout(TestRepo);

impl Checkout {
    fn new() -> Self {
        let repo = TestRepo::init().unwrap();
        repo.commit_file(".gitignore", "target\n", "first").unwrap();
        Self(repo)
    }

    /// Returns the steps that ran, and the error. The second step runs `script`.
    fn check(&self, script: &'static str, args: &[&str]) -> (String, String) {
        let step = |name, script| Step {
            name,
            command: vec![
                "sh",
                "-c",
                "printf $0 >>target/ran; eval \"$1\"",
                name,
                script,
            ],
            is_exclusive: name == "a",
        };
        let steps = [
            step("a", "[ $CI = true ]"),
            step("b", script),
            step("c", ""),
        ];
        let folder = self.0.path().join("target");
        self.0.write("target/ran", "").unwrap();
        let error = check(self.0.path(), &folder, &steps, args).err();
        let error = error.map(|it| format!("{it:#}")).unwrap_or_default();
        (fs::read_to_string(folder.join("ran")).unwrap(), error)
    }
}

fn outcome(ran: &str, error: &str) -> (String, String) {
    (ran.to_owned(), error.to_owned())
}

#[test]
fn a_second_check_runs_only_what_has_not_passed() {
    let it = Checkout::new();
    assert_eq!(it.check("false", &[]), outcome("abc", "not passed: b"));
    assert_eq!(it.check("", &["--status"]), outcome("", "not passed: b"));
    assert_eq!(it.check("", &[]), outcome("b", ""));
    assert_eq!(it.check("", &[]), outcome("", ""));
    assert_eq!(it.check("false", &["b"]), outcome("b", "not passed: b"));
    assert_eq!(it.check("", &["--status"]), outcome("", "not passed: b"));
}

#[test]
fn results_of_other_commits_count_only_since_a_named_ancestor() {
    let it = Checkout::new();
    let first = it.0.head().unwrap();
    it.check("false", &[]);
    let fix = it.0.commit_file("fix", "", "fix").unwrap();
    assert_eq!(it.check("", &["--status"]).1, "not passed: a, b, c");
    assert_eq!(it.check("", &["--since", &first]), outcome("b", ""));
    assert_eq!(it.check("", &["--since", &fix]), outcome("ac", ""));
    it.0.git(&["checkout", "--quiet", &first]).unwrap();
    assert_eq!(it.check("", &["--status"]).1, "not passed: a, b, c");
    assert!(
        it.check("", &["--since", &fix])
            .1
            .contains("not an ancestor")
    );
}

#[test]
fn changed_files_give_no_result_and_the_check_resumes_after_them() {
    let it = Checkout::new();
    let (ran, error) = it.check("touch stray", &[]);
    assert!(ran == "ab" && error.contains("changed during b"), "{error}");
    let (ran, error) = it.check("", &[]);
    assert!(ran.is_empty() && error.contains("stray"), "{error}");
    it.0.remove("stray").unwrap();
    assert_eq!(it.check("", &[]), outcome("bc", ""));
}

#[test]
fn a_step_that_another_check_runs_is_left_to_it() {
    let it = Checkout::new();
    it.check("false", &[]);
    let running = Step {
        name: "b",
        command: Vec::new(),
        is_exclusive: false,
    };
    let claim = || Claim::take(&it.0.path().join("target"), &running).unwrap();
    let other = claim().unwrap();
    assert_eq!(it.check("", &[]), outcome("", "not passed: b"));
    assert_eq!(it.check("", &["b", "c"]), outcome("c", "not passed: b"));
    drop(other);
    assert_eq!(it.check("", &[]), outcome("b", ""));
    let _other = claim().unwrap();
    assert_eq!(it.check("", &["b"]), outcome("", "not passed: b"));
}

#[test]
fn an_exclusive_step_keeps_others_out() {
    let it = Checkout::new();
    it.check("", &[]);
    let folder = it.0.path().join("target");
    let _ci = Claim::take(&folder, steps::all().first().unwrap()).unwrap();
    let lock = fs::File::open(folder.join("checkout.lock")).unwrap();
    assert!(lock.try_lock_shared().is_err());
}

#[test]
fn a_damaged_line_of_results_is_named() {
    let it = Checkout::new();
    let line = format!("a passed {} 1", it.0.head().unwrap());
    it.0.write("target/results", format!("{line}\r\n\nb pas"))
        .unwrap();
    assert!(it.check("", &[]).1.contains("results:3: expected"));
    it.0.write("target/results", line).unwrap();
    assert_eq!(it.check("", &[]), outcome("bc", ""));
    assert_eq!(it.check("", &[]), outcome("", ""));
}

#[test]
fn every_step_has_its_own_name() {
    let steps = steps::all();
    let names = std::collections::BTreeSet::from_iter(steps.iter().map(|it| it.name));
    assert_eq!(names.len(), steps.len());
}
