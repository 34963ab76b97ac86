//! File rules: the maximum length, the content of a `lib.rs`, and where versions are defined.

use std::collections::BTreeSet;
use std::path::Path;

use super::code;
use super::sources::Source;
use super::violation::Violation;

/// A file is one concept; one that is longer is several.
const MAX_LINES: usize = 700;
/// Items that belong in a file of their own, not in a `lib.rs` or `mod.rs`.
const NOT_IN_AN_INDEX: &[&str] = &["fn", "struct", "enum", "impl", "trait"];
/// Below these folders a `lib.rs` may be a whole program: a component of one file is easier to
/// copy.
const ONE_FILE_PROGRAMS: &[&str] = &["tests/components/", "examples/"];
/// Names that do not describe the content of a module.
const EMPTY_NAMES: &[&str] = &[
    "util", "utils", "helper", "helpers", "common", "misc", "manager", "base", "handler",
];

/// The violations of a Rust file.
pub(crate) fn of_source(source: &Source) -> Vec<Violation> {
    let mut found = Vec::new();
    let lines = source.text.lines().count();
    if lines > MAX_LINES {
        found.push(Violation {
            place: source.name.clone(),
            problem: format!("has {lines} lines; the limit is {MAX_LINES}"),
        });
    }
    let mut words = source.name.rsplit('/');
    let file = words.next().unwrap_or_default();
    let stem = file.trim_end_matches(".rs");
    if let Some(empty) = std::iter::once(stem)
        .chain(words)
        .find(|word| EMPTY_NAMES.contains(word))
    {
        found.push(Violation {
            place: source.name.clone(),
            problem: format!("the name {empty} does not say what is in it"),
        });
    }
    let idle = ["debug_assert!", "debug_assert_eq!", "debug_assert_ne!"];
    for line in idle
        .iter()
        .flat_map(|it| code::lines_with(&source.code, it))
    {
        found.push(Violation {
            place: format!("{}:{line}", source.name),
            problem: "no profile checks this: write `assert!`".to_owned(),
        });
    }
    let is_index = matches!(file, "lib.rs" | "mod.rs")
        && !ONE_FILE_PROGRAMS
            .iter()
            .any(|folder| source.name.starts_with(folder));
    if is_index {
        let items = NOT_IN_AN_INDEX
            .iter()
            .filter_map(|word| Some((*code::lines_with(&source.code, word).first()?, *word)));
        if let Some((line, word)) = items.min() {
            let problem = format!("{word} in a {file}, which holds docs, `mod` and `pub use`");
            found.push(Violation {
                place: format!("{}:{line}", source.name),
                problem,
            });
        }
    }
    found
}

/// The violations of a package's manifest: a version that is not defined in the root.
pub(crate) fn of_manifest(name: &str, text: &str) -> Vec<Violation> {
    let mut is_table_of_dependencies = false;
    let mut found = Vec::new();
    for (number, line) in text
        .lines()
        .enumerate()
        .map(|(index, line)| (index + 1, line.trim()))
    {
        if line.starts_with('[') {
            is_table_of_dependencies = line.trim_end_matches(']').ends_with("dependencies");
        } else if is_table_of_dependencies && line.contains('=') && !line.starts_with('#') {
            let words: String = line.split_whitespace().collect();
            if !words.contains("workspace=true") {
                let problem =
                    "versions and paths stand in the root: `x.workspace = true`".to_owned();
                found.push(Violation {
                    place: format!("{name}:{number}"),
                    problem,
                });
            }
        }
    }
    found
}

/// Unit tests in a library whose manifest sets `test = false`: they would never run.
pub(crate) fn disabled_tests(name: &str, manifest: &str, files: &[Source]) -> Vec<Violation> {
    let library = manifest
        .split("\n[")
        .find(|table| table.starts_with("lib]"));
    let is_disabled = library.is_some_and(|table| table.contains("\ntest = false"));
    let folder = name.replace("Cargo.toml", "src/");
    files
        .iter()
        .filter(|it| is_disabled && it.name.starts_with(&folder) && it.text.contains("test]"))
        .map(|it| Violation {
            place: it.name.clone(),
            problem: format!("has tests that never run: remove `test = false` from {name}"),
        })
        .collect()
}

/// Files of tests that no test program names, where a package has one program for all: they would
/// never run.
pub(crate) fn forgotten_tests(folder: &Path) -> Vec<String> {
    let tests = folder.join("tests");
    let Ok(program) = std::fs::read_to_string(tests.join("main.rs")) else {
        return Vec::new();
    };
    let named: BTreeSet<&str> = program
        .lines()
        .filter_map(|line| line.strip_prefix("mod ")?.strip_suffix(';'))
        .collect();
    let files = std::fs::read_dir(tests).into_iter().flatten().flatten();
    let names = files.filter_map(|file| file.file_name().into_string().ok());
    names
        .filter(|name| {
            let stem = name.strip_suffix(".rs");
            stem.is_some_and(|stem| stem != "main" && !named.contains(stem))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn a_file_of_tests_that_the_program_does_not_name_is_found() {
        let folder = tempfile::tempdir().unwrap();
        let tests = folder.path().join("tests");
        std::fs::create_dir(&tests).unwrap();
        std::fs::write(tests.join("lost.rs"), "").unwrap();
        assert!(
            forgotten_tests(folder.path()).is_empty(),
            "a program itself"
        );
        std::fs::write(tests.join("main.rs"), "mod known;\n").unwrap();
        std::fs::write(tests.join("known.rs"), "").unwrap();
        assert_eq!(forgotten_tests(folder.path()), ["lost.rs"]);
    }

    #[test]
    fn a_unit_test_in_a_library_without_a_test_binary_is_found() {
        let files = [Source::new("a/src/x.rs", "#[test]\nfn x() {}\n", false)];
        let count = |manifest| disabled_tests("a/Cargo.toml", manifest, &files).len();
        assert_eq!(count("\n[lib]\ntest = false\n"), 1);
        assert_eq!(
            count("\n[lib]\ndoctest = false\n[[bin]]\ntest = false\n"),
            0
        );
    }

    fn problems(name: &str, text: &str) -> Vec<String> {
        of_source(&Source::new(name, text, false))
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    #[test]
    fn a_file_that_is_too_long_is_a_violation() {
        assert_eq!(
            problems("a/src/x.rs", &"\n".repeat(701)),
            ["a/src/x.rs: has 701 lines; the limit is 700"]
        );
        assert_eq!(
            problems("a/src/x.rs", &"\n".repeat(700)),
            Vec::<String>::new()
        );
    }

    #[test]
    fn code_in_an_index_is_a_violation_with_its_line() {
        assert_eq!(
            problems("a/src/lib.rs", "//! fn\nmod x;\npub fn f() {}\nstruct S;\n"),
            ["a/src/lib.rs:3: fn in a lib.rs, which holds docs, `mod` and `pub use`"]
        );
        assert_eq!(
            problems(
                "a/src/lib.rs",
                "//! struct\nmod x;\npub use x::Y;\n#[cfg(test)]\nmod t { fn f() {} }\n"
            ),
            Vec::<String>::new()
        );
    }

    #[test]
    fn an_assertion_that_no_profile_checks_is_a_violation() {
        assert_eq!(
            problems("a/src/x.rs", "it.debug_assert();\ndebug_assert!(it);"),
            ["a/src/x.rs:2: no profile checks this: write `assert!`"]
        );
    }

    #[test]
    fn an_empty_name_is_a_violation() {
        assert_eq!(
            problems("a/src/util.rs", ""),
            ["a/src/util.rs: the name util does not say what is in it"]
        );
        assert_eq!(problems("a/src/common/x.rs", "").len(), 1);
        assert_eq!(problems("a/src/utility_bill.rs", ""), Vec::<String>::new());
    }

    #[test]
    fn a_version_in_a_member_is_a_violation() {
        let text = "[package]\nversion = \"1\"\n[dependencies]\na.workspace = true\nb = { workspace = true }\n# c = \"1\"\nd = \"1\"\n[lib]\nname = \"x\"\n";
        let found: Vec<String> = of_manifest("a/Cargo.toml", text)
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(
            found,
            ["a/Cargo.toml:7: versions and paths stand in the root: `x.workspace = true`"]
        );
    }
}
