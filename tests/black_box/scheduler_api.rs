//! The suite in `tests/languages/treaty` has all that `wit/` has. `languages.rs` plays it.

use std::path::{Path, PathBuf};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn wit(name: &str) -> String {
    std::fs::read_to_string(root().join(format!("wit/{name}.wit"))).unwrap()
}

/// Each scenario of the suite, with its text.
pub(crate) fn scenarios() -> Vec<(PathBuf, String)> {
    let suite = root().join("tests/languages/treaty");
    [suite.join("failing"), suite]
        .iter()
        .flat_map(|folder| folder.read_dir().unwrap())
        .map(|entry| entry.unwrap().path())
        .filter(|file| file.extension().is_some_and(|it| it == "yaml"))
        .map(|file| (file.clone(), std::fs::read_to_string(file).unwrap()))
        .collect()
}

/// All of them, without comments.
fn suite() -> String {
    let scenarios = scenarios();
    let lines = scenarios.iter().flat_map(|(_, text)| text.lines());
    lines.filter_map(|line| line.split('#').next()).collect()
}

/// What stands behind each `start`, up to `end`.
fn between<'a>(text: &'a str, start: &str, end: &str) -> Vec<&'a str> {
    let rests = text.split(start).skip(1);
    let found: Vec<&str> = rests.filter_map(|it| it.split(end).next()).collect();
    assert!(!found.is_empty(), "there is no `{start}`");
    found
}

fn numbers(texts: &[&str]) -> Vec<u32> {
    let words = texts.iter().flat_map(|it| it.split([' ', ',', '\n']));
    words.filter_map(|word| word.parse().ok()).collect()
}

#[test]
fn the_suite_calls_every_function() {
    let suite = suite();
    for interface in between(&wit("world"), "\n    import ", ";") {
        let text = wit(interface);
        for (name, _) in text.lines().filter_map(|line| line.split_once(": func(")) {
            let name = format!("{interface}.{}", name.trim_start_matches([' ', '%']));
            assert!(suite.contains(&format!("{name}:")), "{name} is not called");
        }
    }
    // No scenario that has a call passes without these.
    let exports = wit("scheduler").matches(": func(").count();
    assert_eq!(exports, ["ask", "restore", "turn"].len());
}

#[test]
fn the_suite_meets_every_limit() {
    let (suite, limits) = (suite(), wit("limits"));
    let met = between(&suite, "limit: [", ",");
    for names in between(&limits, "/// - `", "`:") {
        for name in names.split("`, `") {
            assert!(met.contains(&name), "{name} is not met");
        }
    }
}

#[test]
fn the_suite_expects_a_refusal_of_every_operation_and_with_every_code() {
    let (suite, tables) = (suite(), wit("tables"));
    for (before, column) in [
        ("record refusal-detail-columns", "operation"),
        ("operation: list", "code"),
    ] {
        let listed = numbers(&between(&tables, before, &format!("{column}: list")));
        let expected = numbers(&between(&suite, &format!("{column}: ["), "]"));
        assert!(listed.len() >= 8, "{listed:?}");
        // 0 names none.
        for number in listed.iter().filter(|it| **it != 0) {
            assert!(expected.contains(number), "no {column} {number}");
        }
    }
}
