//! Differential tests: whatever one pass accepts, the two parsers read identically.

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use super::super::parse::{is_empty, read_with_both};
use super::*;

const ORDINARY: [&str; 9] = [
    "",
    "# only a comment\n",
    "apiVersion: kelson/v1\nkind: Service # note\nmetadata:\n  name: web\n\nspec:\n  instances: 3\n  \
     ratio: -0.5\n  on: true\n  none: null\n  run:\n    args: [-m, http.server, \"${PORT}\", 'it''s']\n",
    "a:\n- b\n-   c: 1\n    d: \"e\\n\\\"\"  # note\n-\n  - f\n  - - g\nh:\n  - {i: j, \"k\": [], l: {},}  # m\n",
    "---\na: 1\n--- # second\nb: größe ü  # ü\nü: [é, \"é\"]\n---\n---\nc: http://x:80/a#b\n---\n",
    "a: |\n  one\n\n    two\n  # three\n\n # note\nb: >-  # note\n    four\n    five\nc:\n  - |-\n    six\n  - d: |\n      seven\n",
    "{\n  \"a\": [\n    1,\n    \"b\" # note\n  ],\n  \"c\": {\"d\": false}\n}\n",
    "a:\n  [b,\n   c]\nd:\n  e\nf: [no, 012, 1e3, ~, 0x1F, --flag, ./run, a b]\n",
    "just text\n",
];

/// Whether one pass accepts the text.
fn compare(text: &str) -> bool {
    let Some(documents) = read(text) else {
        return false;
    };
    let mut both = read_with_both(text);
    both.documents.retain(|it| !is_empty(it));
    assert!(both.errors.is_empty(), "{text:?}: {:?}", both.errors);
    assert_eq!(documents, both.documents, "{text:?}");
    true
}

#[test]
fn ordinary_files_are_read_in_one_pass() {
    for text in ORDINARY {
        assert!(compare(text), "{text:?}");
    }
}

#[test]
fn files_beyond_a_limit_or_with_an_error_are_declined() {
    let nested = |depth: usize| format!("{}{}\n", "[".repeat(depth), "]".repeat(depth));
    assert!(compare(&nested(MAX_DEPTH)));
    let many = |count: usize| format!("[{}]\n", "1,".repeat(count));
    assert!(compare(&many(MAX_NODES - 1)));
    for text in [
        &nested(MAX_DEPTH + 1),
        &nested(400_000),
        &many(MAX_NODES),
        &format!("{}a\n", "- ".repeat(60_000)),
        "a: 1\na: 2\n",
        "a: !!str 1\n",
        "- &a [1]\n- *a\n",
        "a: 123456789012345678901234567890123456789012345\n",
        "a: [\nb]\n",
        "---\n...\n",
        "a: \"b\"#c\n",
        "a: 1\n---\nb: [\n---\nc: 1\n",
    ] {
        assert!(!compare(text), "{text:.40?}");
    }
}

const FRAGMENTS: [&str; 40] = [
    "", " ", "  ", "\n", "\n ", "\n  ", "\n\n", "-", "- ", ":", ": ", ",", "[", "]", "{", "}", "#",
    " #", "\"", "'", "\\", "|", ">", "+", "2", "?", "? ", "&a ", "*a", "!", "%", "---", "\n---\n",
    "...", "a", "é", "~", "<<", "\t", "\u{a0}",
];

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 20_000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn edited_files_are_read_identically_or_declined(
        text in select(&ORDINARY[..]),
        edits in prop::collection::vec((any::<Index>(), 0..3_usize, select(&FRAGMENTS[..])), 1..4),
    ) {
        let mut characters = Vec::from_iter(text.chars());
        for (at, removed, fragment) in edits {
            let at = at.index(characters.len() + 1);
            characters.splice(at..characters.len().min(at + removed), fragment.chars());
        }
        let text = String::from_iter(characters);
        compare(&format!("{}\n", text.strip_suffix('\n').unwrap_or(&text)));
    }
}
