//! Tests of the reader's positions and limits, and of its values against serde_yaml's.

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use serde::Deserialize as _;
use serde_yaml::Value as Yaml;

use super::super::tree::ScalarType;
use super::*;

const ORDINARY: [&str; 10] = [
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
    "a: &b\r\n  c: 'd\r\n    e'\r\nf: *b\r\ng: \"h\u{2028}i\"\r\n",
];

fn is_same(node: &Node, value: &Yaml) -> bool {
    match (&node.content, value) {
        (Content::Scalar(it), Yaml::Null) => it.scalar_type == ScalarType::Null,
        (Content::Scalar(it), Yaml::Bool(yes)) => it.scalar_type == ScalarType::Bool(*yes),
        (Content::Scalar(it), Yaml::Number(_)) => it.scalar_type == ScalarType::Number,
        (Content::Scalar(_), Yaml::String(text)) => node.as_text() == Some(text),
        (Content::Sequence(items), Yaml::Sequence(values)) => {
            items.len() == values.len() && items.iter().zip(values).all(|it| is_same(it.0, it.1))
        }
        (Content::Mapping(entries), Yaml::Mapping(values)) => {
            entries.len() == values.len()
                && entries.iter().zip(values).all(|(entry, (key, value))| {
                    key.as_str().is_none_or(|it| it == entry.key) && is_same(&entry.value, value)
                })
        }
        _ => false,
    }
}

/// Whether a text is accepted. If so, serde_yaml must read the same values.
fn compare(text: &str) -> bool {
    let read = build(text, Dialect::Manifest);
    if !read.errors.is_empty() {
        return false;
    }
    let values = serde_yaml::Deserializer::from_str(text).map(Yaml::deserialize);
    for (node, value) in read.documents.iter().zip(values) {
        assert!(value.is_ok_and(|it| is_same(node, &it)), "{text:?}");
    }
    true
}

#[test]
fn ordinary_files_have_the_values_of_serde_yaml() {
    for text in ORDINARY {
        assert!(compare(text), "{text:?}");
    }
}

#[test]
fn files_beyond_a_limit_or_with_an_error_are_rejected() {
    let nested = |depth: usize| format!("{}{}\n", "[".repeat(depth), "]".repeat(depth));
    assert!(compare(&nested(MAX_DEPTH)));
    let many = |count: usize| format!("[{}]\n", "1,".repeat(count));
    assert!(compare(&many(MAX_NODES - 1)));
    let huge = "a: 123456789012345678901234567890123456789012345\n";
    for (text, code, line, column) in [
        (nested(MAX_DEPTH + 1).as_str(), Code::TooBig, 1, 65),
        (nested(400_000).as_str(), Code::TooBig, 1, 65),
        (many(MAX_NODES).as_str(), Code::TooBig, 1, 100_000),
        (
            format!("{}a\n", "- ".repeat(60_000)).as_str(),
            Code::TooBig,
            1,
            129,
        ),
        ("a: 1\na: 2\n", Code::DuplicateKey, 2, 1),
        ("a: !!str 1\n", Code::Unsupported, 1, 4),
        (huge, Code::AmbiguousScalar, 1, 4),
        ("a: 1\n---\nb: [\n---\nc: 1\n", Code::Syntax, 3, 4),
        ("a: \"b\nc: d\"\n", Code::Syntax, 1, 4),
        ("a: 1\nb: é\u{1}\n", Code::Syntax, 2, 5),
        ("a: 1\nb: c\u{feff}\n", Code::Syntax, 2, 5),
        ("a: {?b: 1}\n", Code::ParserMismatch, 1, 6),
        ("a: 'b \u{2028} c'\n", Code::ParserMismatch, 1, 4),
        ("a: 'b\u{2028}c'\nd: no\n", Code::AmbiguousScalar, 2, 4),
    ] {
        let first = read(text).errors.first().map(|it| (it.code, it.position));
        assert_eq!(
            first,
            Some((code, Position { line, column })),
            "{text:.40?}"
        );
    }
}

#[test]
fn parsing_stops_after_a_few_deeply_nested_documents() {
    let text = format!("---\n{}\n", "[".repeat(1000)).repeat(1000);
    assert_eq!(read(&text).errors.len(), 20);
}

#[test]
fn a_range_covers_the_value_and_no_comment() {
    for (text, expected) in [
        ("a: é b  # note\n", "é b"),
        ("a: \"é\"  # note\n", "\"é\""),
        ("a: {b: [c],}  # note\n", "{b: [c],}"),
        ("a: &b c\n", "&b c"),
        ("a: |  # note\r\n  b\r\n  c\r\n\r\nd: 1\r\n", "b\r\n  c"),
    ] {
        let (documents, lines) = (read(text).documents, Lines::new(text));
        let node = documents.first().and_then(|it| it.at("/a"));
        let written = node.and_then(|it| text.get(lines.byte(it.position)?..lines.byte(it.end)?));
        assert_eq!(written, Some(expected));
    }
}

#[test]
fn an_alias_names_the_latest_anchor() {
    let value = read_value("[&a [&a 1], *a, &a 2, *a]");
    assert_eq!(value, Ok(serde_json::json!([[1], 1, 2, 2])));
}

#[test]
fn a_foreign_file_may_have_tags_and_several_merge_keys_but_no_deep_aliases() {
    let documents = read_foreign("<<: {a: no}\n<<: {a: 2, b: !reset 'c\nd'}").unwrap_or_default();
    let at = |pointer| documents.first().and_then(|it| it.at(pointer));
    assert_eq!(at("/a").and_then(Node::as_text), Some("no"));
    assert_eq!(at("/b").and_then(|it| it.tag.as_deref()), Some("!reset"));
    let (open, close) = ("[".repeat(40), "]".repeat(40));
    let deep = read_foreign(&format!("a: &a {open}{close}\nb: {open}*a{close}"));
    assert!(deep.is_err_and(|it| it.1.contains("levels deep")));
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
    fn edited_files_have_the_values_of_serde_yaml_or_are_rejected(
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
