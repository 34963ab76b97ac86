//! Import cycles and layer violations between the top-level modules of a crate.
//!
//! A module depends on another if its non-test code has a path to it through `crate::` or
//! `super::`. A path to a re-export or glob of the crate root is a violation, because it would hide
//! the module. Method calls have no path and are not seen.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::sources::Source;
use super::violation::Violation;

/// The source folders of the crates that must have no cycle, each with its layers, if it has any.
const LAYERED: &[(&str, &[&str])] = &[
    ("agent/ingress/src/", &[]),
    ("kernel/state/src/", &[]),
    ("kernel/scheduling/src/", &[]),
    ("kernel/src/", KERNEL),
];
/// The kernel's modules. Each imports only later ones.
const KERNEL: &[&str] = &[
    "api",
    "startup",
    "leader",
    "network",
    "images",
    "backups",
    "configuration",
    "membership",
    "replication",
    "handle",
    "sessions",
    "storage",
    "security",
    "peers",
    "metrics",
    "version",
];

/// For each module, the modules that it imports and the position of one such import.
type Graph<'a> = BTreeMap<&'a str, BTreeMap<&'a str, String>>;

/// Reports every import that is part of a cycle.
pub(crate) fn violations(sources: &[Source]) -> Vec<Violation> {
    LAYERED
        .iter()
        .flat_map(|(folder, layers)| of_crate(folder, layers, sources))
        .collect()
}

fn of_crate(folder: &str, layers: &[&str], sources: &[Source]) -> Vec<Violation> {
    let files: Vec<_> = sources
        .iter()
        .filter_map(|source| Some((source, module_of(folder, &source.name)?)))
        .collect();
    let modules: BTreeSet<&str> = files.iter().map(|(_, (module, _))| *module).collect();
    let mut found = Vec::new();
    let mut report = |place, problem| found.push(Violation { place, problem });
    if modules.is_empty() {
        report(
            folder.to_owned(),
            "has no modules: update LAYERED in cycles.rs".to_owned(),
        );
    }
    let mut graph = Graph::new();
    for (source, (from, depth)) in files {
        for (line, to) in root_names(&source.code, depth) {
            let place = format!("{}:{line}", source.name);
            if !modules.contains(to) {
                report(
                    place,
                    format!("imports `{to}` from the crate root: name its module"),
                );
            } else if to != from {
                graph.entry(from).or_default().entry(to).or_insert(place);
            }
        }
    }
    for (from, imports) in &graph {
        for (to, place) in imports {
            let rank = |module| layers.iter().position(|it| it == module);
            if !layers.is_empty() && rank(from).is_none_or(|own| rank(to) < Some(own)) {
                report(
                    place.clone(),
                    format!("`{from}` imports `{to}`, which is not a lower layer"),
                );
            } else if let Some(back) = shortest_path(&graph, to, from) {
                report(place.clone(), format!("module cycle: {from} -> {back}"));
            }
        }
    }
    found
}

/// The top-level module of a file, and the file's depth below the crate root.
fn module_of<'a>(folder: &str, file: &'a str) -> Option<(&'a str, usize)> {
    let path = file.strip_prefix(folder)?.strip_suffix(".rs")?;
    if path == "lib" || path.ends_with("tests") || path.starts_with("simulation/") {
        return None;
    }
    let mut parts = path.trim_end_matches("/mod").split('/');
    Some((parts.next()?, parts.count() + 1))
}

/// The names that paths in `code` look up in the crate root, with the line of each path.
fn root_names(code: &str, depth: usize) -> Vec<(usize, &str)> {
    let mut names = Vec::new();
    for root in ["crate::", &"super::".repeat(depth)] {
        for (start, _) in code.match_indices(root) {
            let (before, path) = code.split_at(start);
            if !before.ends_with(is_identifier) {
                let line = before.matches('\n').count() + 1;
                let heads = heads(path.trim_start_matches(root));
                names.extend(heads.into_iter().map(|name| (line, name)));
            }
        }
    }
    names
}

/// The first segment of a path, or of each path in a `{…}` group.
fn heads(path: &str) -> Vec<&str> {
    let mut starts = vec![0];
    if path.starts_with('{') {
        let mut depth = 0;
        for (at, character) in path.char_indices() {
            match character {
                '{' => depth += 1,
                '}' if depth == 1 => break,
                '}' => depth -= 1,
                _ => {}
            }
            if depth == 1 && matches!(character, '{' | ',') {
                starts.push(at + 1);
            }
        }
    }
    let ends_name = |it: char| !is_identifier(it) && it != '*';
    let head = |start: usize| path.get(start..)?.trim_start().split(ends_name).next();
    starts
        .into_iter()
        .filter_map(head)
        .filter(|name| !name.is_empty())
        .collect()
}

fn is_identifier(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// The shortest chain of imports between two modules, as `a -> b -> c`.
fn shortest_path(graph: &Graph<'_>, from: &str, to: &str) -> Option<String> {
    let mut seen = BTreeSet::from([from]);
    let mut queue = VecDeque::from([(from, from.to_owned())]);
    while let Some((module, path)) = queue.pop_front() {
        if module == to {
            return Some(path);
        }
        for next in graph.get(module).into_iter().flat_map(BTreeMap::keys) {
            if seen.insert(next) {
                queue.push_back((next, format!("{path} -> {next}")));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(files: &[(&str, &str)]) -> Vec<String> {
        let sources: Vec<_> = files
            .iter()
            .map(|(name, text)| Source::new(&format!("src/{name}"), text, true))
            .collect();
        of_crate("src/", &[], &sources)
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    #[test]
    fn each_import_of_a_cycle_is_reported_with_its_position() {
        let files = [
            ("a.rs", "\nuse crate::b::B;"),
            ("b/inner.rs", "use crate::c::C;"),
            ("c/mod.rs", "use crate::a::A;"),
            ("d.rs", "use crate::a::A;"),
        ];
        assert_eq!(
            problems(&files),
            [
                "src/a.rs:2: module cycle: a -> b -> c -> a",
                "src/b/inner.rs:1: module cycle: b -> c -> a -> b",
                "src/c/mod.rs:1: module cycle: c -> a -> b -> c"
            ]
        );
    }

    #[test]
    fn a_layer_imports_only_lower_ones_even_without_a_cycle() {
        let sources = [("src/a.rs", "use crate::b::B;"), ("src/b.rs", "")]
            .map(|(name, text)| Source::new(name, text, true));
        let count = |layers: &[&str]| of_crate("src/", layers, &sources).len();
        assert_eq!(count(&["a", "b"]), 0);
        assert_eq!([count(&["b", "a"]), count(&["a"]), count(&["b"])], [1; 3]);
    }

    #[test]
    fn groups_expressions_and_relative_paths_are_imports() {
        for file in [
            ("b.rs", "use crate::{\n b::{X, Y},\n a::A,\n};"),
            ("b.rs", "fn f() { crate::a::g() }"),
            ("b/mod.rs", "use super::a::A;"),
            ("b/inner.rs", "use super::super::a::A;"),
        ] {
            assert_eq!(
                problems(&[("a.rs", "use crate::b;"), file]).len(),
                2,
                "{file:?}"
            );
        }
    }

    #[test]
    fn comments_tests_and_namesakes_are_not_imports() {
        for file in [
            ("b/inner.rs", "// crate::a"),
            ("b/inner.rs", "#[cfg(test)]\nmod tests { use crate::a; }"),
            ("b/cost_tests.rs", "use crate::a;"),
            ("b/inner.rs", "use super::a; use other_crate::a;"),
            ("b/inner.rs", "use crate::{b::{x, a}};"),
        ] {
            let files = [("a.rs", "use crate::b;"), ("b.rs", ""), file];
            assert_eq!(problems(&files), [""; 0], "{file:?}");
        }
    }

    #[test]
    fn the_crate_root_cannot_hide_an_import() {
        for name in ["State", "*"] {
            let expected =
                format!("src/a.rs:1: imports `{name}` from the crate root: name its module");
            assert_eq!(
                problems(&[("a.rs", &format!("use crate::{name};"))]),
                [expected]
            );
        }
    }

    #[test]
    fn a_crate_that_has_moved_does_not_pass_unchecked() {
        assert_eq!(violations(&[]).len(), LAYERED.len());
    }
}
