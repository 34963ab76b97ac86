//! Converts shell command lines to the `command` and `args` of a manifest, for suggested fixes.
//!
//! *Guarantees*: after an agent expands `${NAME}` and `$$`, a suggestion yields the same words as a
//! shell would. Lines that need a shell are wrapped in `sh -c`.

use std::iter::Peekable;
use std::str::Chars;

use kelson_model::interpolation::escape;

use crate::manifest::yaml::ambiguous_scalars;
use crate::manifest::yaml::parse;
use crate::manifest::yaml::tree::{Content, ScalarType};

/// Shell built-ins and keywords.
const SHELL_BUILTINS: [&str; 24] = [
    "!", ".", ":", "[[", "alias", "case", "cd", "eval", "exec", "exit", "export", "for",
    "function", "if", "readonly", "set", "source", "then", "trap", "ulimit", "umask", "unset",
    "until", "while",
];

/// A shell word.
#[derive(Debug, Default, PartialEq, Eq)]
struct Word {
    /// The word without its quotes.
    text: String,
    /// The word escaped for `args`.
    argument: String,
    /// Whether it contains `${NAME}`.
    has_variable: bool,
    /// Whether it contains a quote or a backslash.
    is_quoted: bool,
}

impl Word {
    fn push(&mut self, c: char) {
        self.text.push(c);
        self.argument.push(c);
        if c == '$' {
            self.argument.push(c);
        }
    }

    fn push_variable(&mut self, name: &str) {
        self.has_variable = true;
        for target in [&mut self.text, &mut self.argument] {
            target.push_str("${");
            target.push_str(name);
            target.push('}');
        }
    }
}

/// A command line split into words.
#[derive(Debug, Default)]
struct ParsedLine {
    words: Vec<Word>,
    /// Whether it contains `$NAME`, which only a shell expands.
    has_unbraced_variable: bool,
}

/// Splits a line into words. Returns `None` if a quote is unclosed or the line needs a shell.
fn split_words(line: &str) -> Option<ParsedLine> {
    let mut out = ParsedLine::default();
    let mut word: Option<Word> = None;
    let mut quote = None;
    let mut chars = line.chars().peekable();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (Some(open), c) if c == open => quote = None,
            (Some('"'), '\\') => {
                // Before other characters, some shells keep the backslash and others drop it.
                let next = chars.next_if(|c| matches!(c, '"' | '\\' | '$' | '`'))?;
                word.get_or_insert_default().push(next);
            }
            (Some('"') | None, '`') => return None,
            (Some('"') | None, '$') => {
                let word = word.get_or_insert_default();
                out.has_unbraced_variable |= parse_dollar(&mut chars, quote.is_some(), word)?;
            }
            (Some(_), c) => word.get_or_insert_default().push(c),
            (None, '"' | '\'') => {
                quote = Some(c);
                word.get_or_insert_default().is_quoted = true;
            }
            (None, '\\') => {
                let word = word.get_or_insert_default();
                word.is_quoted = true;
                word.push(chars.next_if(|c| !matches!(c, '\n' | '\r'))?);
            }
            (None, ' ' | '\t') => out.words.extend(word.take()),
            (None, '#') if word.is_none() => return None,
            (None, '\n' | '\r' | '~') => return None,
            (None, c) if "&|;<>()*?[]{}".contains(c) => return None,
            (None, c) => word.get_or_insert_default().push(c),
        }
    }
    out.words.extend(word);
    quote.is_none().then_some(out)
}

/// Parses a `$` as a variable or a literal dollar sign. Returns whether it is a variable without
/// braces, or `None` for other shell syntax.
fn parse_dollar(chars: &mut Peekable<Chars<'_>>, is_quoted: bool, word: &mut Word) -> Option<bool> {
    let Some(next) = chars.peek().copied() else {
        word.push('$');
        return Some(false);
    };
    let ends = match next {
        ' ' | '\t' => true,
        '"' => is_quoted,
        _ => false,
    };
    if ends {
        word.push('$');
        return Some(false);
    }
    let has_braces = chars.next_if_eq(&'{').is_some();
    let mut name = String::new();
    while let Some(c) = chars.next_if(|c| c.is_ascii_alphanumeric() || *c == '_') {
        name.push(c);
    }
    if has_braces {
        chars.next_if_eq(&'}')?;
    }
    let is_name = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    is_name.then(|| word.push_variable(&name))?;
    Some(!has_braces)
}

/// Whether a line that starts with this word needs a shell.
fn needs_shell(first: &Word) -> bool {
    let assigns = first.text.split_once('=').is_some_and(|(name, _)| {
        let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '_';
        name.chars().all(is_name_char) && !name.starts_with(|c: char| c.is_ascii_digit())
    });
    let is_known = SHELL_BUILTINS.contains(&first.text.as_str());
    first.text.is_empty() || first.has_variable || !first.is_quoted && (assigns || is_known)
}

/// Formats strings as a flow sequence of quoted scalars.
pub(crate) fn list<'a>(strings: impl IntoIterator<Item = &'a str>) -> String {
    let quoted = strings
        .into_iter()
        .map(|text| serde_json::Value::from(text).to_string());
    format!("[{}]", quoted.collect::<Vec<_>>().join(", "))
}

/// Formats a line as an argument list. A line that needs a shell becomes a single string.
pub(crate) fn arguments(line: &str) -> String {
    match split_words(line) {
        Some(line) => list(line.words.iter().map(|word| word.argument.as_str())),
        None => list([escape(line).as_str()]),
    }
}

/// Formats a line as `{command: sleep, args: ["100"]}`, using a shell only if necessary.
pub(crate) fn mapping(line: &str) -> String {
    flow_mapping(&parts(line))
}

/// Converts a line to the YAML values of `command` and `args`.
pub(crate) fn parts(line: &str) -> (String, String) {
    let parsed = split_words(line).filter(|line| !line.has_unbraced_variable);
    match parsed.as_ref().map(|line| line.words.as_slice()) {
        Some([program, rest @ ..]) if !needs_shell(program) => {
            let arguments = rest.iter().map(|word| word.argument.as_str());
            (scalar(&program.text), list(arguments))
        }
        Some(_) | None => ("sh".to_owned(), list(["-c", &escape(line)])),
    }
}

/// Converts an argv list to the YAML values of `command` and `args`. Arguments are unchanged,
/// except that stray dollar signs are escaped.
pub(crate) fn parts_from_list(program: &str, rest: &[&str]) -> (String, String) {
    let arguments: Vec<String> = rest.iter().map(|text| escape_stray_dollars(text)).collect();
    let arguments = list(arguments.iter().map(String::as_str));
    (scalar(program), arguments)
}

/// Formats an argv list as a flow mapping.
pub(crate) fn mapping_from_list(program: &str, rest: &[&str]) -> String {
    flow_mapping(&parts_from_list(program, rest))
}

fn flow_mapping((command, args): &(String, String)) -> String {
    if args == "[]" {
        format!("{{command: {command}}}")
    } else {
        format!("{{command: {command}, args: {args}}}")
    }
}

/// Doubles each `$` that is not part of `$$` or `${NAME}`.
fn escape_stray_dollars(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        out.push_str(before);
        let is_name = |body: &str| {
            let name = body.split_once('}').map(|(name, _)| name);
            name.is_some_and(|name| {
                let mut chars = name.chars();
                let is_name_char = |c: char| c.is_ascii_alphanumeric() || c == '_';
                !name.is_empty() && chars.all(is_name_char)
            })
        };
        out.push('$');
        rest = after;
        if let Some(next) = after.strip_prefix('$') {
            out.push('$');
            rest = next;
        } else if !after.strip_prefix('{').is_some_and(is_name) {
            out.push('$');
        }
    }
    out.push_str(rest);
    out
}

/// Formats a string as a flow scalar, unquoted only if every YAML parser reads it as that string.
pub(crate) fn scalar(text: &str) -> String {
    let is_plain = text
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || b"./_+-".contains(&b))
        && text.starts_with(|c: char| c.is_ascii_alphabetic() || "./".contains(c))
        && ambiguous_scalars::detect(text).is_none()
        && parses_as_string(text);
    if is_plain {
        text.to_owned()
    } else {
        serde_json::Value::from(text).to_string()
    }
}

fn parses_as_string(plain: &str) -> bool {
    match parse::read(plain).documents.as_slice() {
        [one] => match &one.content {
            Content::Scalar(scalar) => scalar.scalar_type == ScalarType::Text,
            Content::Sequence(_) | Content::Mapping(_) => false,
        },
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::interpolation::{InterpolationToken, tokenize};
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_line_splits_into_command_and_arguments() {
        for (line, target) in [
            ("nginx", "{command: nginx}"),
            ("sleep 100", r#"{command: sleep, args: ["100"]}"#),
            (
                "./run --name 'two words' \"a\\\"b\" ''",
                r#"{command: ./run, args: ["--name", "two words", "a\"b", ""]}"#,
            ),
            ("'my tool' x", r#"{command: "my tool", args: ["x"]}"#),
            ("7z x", r#"{command: "7z", args: ["x"]}"#),
            ("true 1", r#"{command: "true", args: ["1"]}"#),
            ("yes", r#"{command: "yes"}"#),
            (
                "sed s/a$//",
                r#"{command: sh, args: ["-c", "sed s/a$$//"]}"#,
            ),
            ("grep 'a$'", r#"{command: grep, args: ["a$$"]}"#),
            (
                "grep a$ \"b$\" \"\\$c\"",
                r#"{command: grep, args: ["a$$", "b$$", "$$c"]}"#,
            ),
            (
                "web --port=${PORT} '${PORT}'",
                r#"{command: web, args: ["--port=${PORT}", "$${PORT}"]}"#,
            ),
        ] {
            assert_eq!(mapping(line), target, "{line}");
        }
    }

    #[test]
    fn shell_syntax_is_wrapped_in_a_shell() {
        for line in [
            "sleep 100 && echo hi",
            "a | b",
            "a > b",
            "a; b",
            "echo 'not closed",
            "cat *.txt",
            "echo $(date)",
            "echo \"$(date)\"",
            "echo \"`date`\"",
            "echo \"a\\nb\"",
            "$SHELL x",
            "web --port $PORT",
            "web \"--port=$PORT\"",
            "web --port ${PORT:-80}",
            "${WEB} x",
            "PORT=1 web",
            "ls ~/x",
            "exec web",
            "cd /srv",
            "web # listens",
            "''",
            "",
        ] {
            let (command, args) = parts(line);
            let written = line.replace('$', "$$");
            assert_eq!((command.as_str(), args), ("sh", list(["-c", &written])));
        }
        assert_eq!(arguments("-c 'a && b'"), r#"["-c", "a && b"]"#);
        assert_eq!(arguments("-c a && b $1"), r#"["-c a && b $$1"]"#);
        assert_eq!(
            arguments("--port $PORT '$5'"),
            r#"["--port", "${PORT}", "$$5"]"#
        );
    }

    #[test]
    fn a_list_preserves_its_strings() {
        for (program, rest, target) in [
            (
                "web",
                vec!["${PORT}", "$$x"],
                r#"{command: web, args: ["${PORT}", "$$x"]}"#,
            ),
            (
                "sh",
                vec!["-c", "echo $A"],
                r#"{command: sh, args: ["-c", "echo $$A"]}"#,
            ),
            ("a: b", vec![], r#"{command: "a: b"}"#),
            ("x", vec!["${a b}$"], r#"{command: x, args: ["$${a b}$$"]}"#),
        ] {
            assert_eq!(mapping_from_list(program, &rest), target);
        }
    }

    /// Parses a suggestion as YAML and expands its arguments as an agent would, with each variable
    /// set to `<NAME>`.
    fn run(mapping: &str) -> (String, Vec<String>) {
        let value = parse::read_value(mapping).unwrap();
        let args = value.get("args").and_then(Value::as_array);
        let args = args.into_iter().flatten().map(|text| {
            let mut out = String::new();
            for piece in tokenize(text.as_str().unwrap()) {
                match piece.unwrap() {
                    InterpolationToken::Text(text) => out.push_str(text),
                    InterpolationToken::Dollar => out.push('$'),
                    InterpolationToken::Name(name) => out.push_str(&format!("<{name}>")),
                }
            }
            out
        });
        (
            value.get("command").unwrap().as_str().unwrap().to_owned(),
            args.collect(),
        )
    }

    proptest! {
        #[test]
        fn quoted_words_round_trip(words in prop::collection::vec("[ -~äß€]{0,12}", 1..5)) {
            prop_assume!(words.first().is_some_and(|word| !word.is_empty()));
            let quoted = words.iter().map(|word| format!("'{}'", word.replace('\'', r"'\''")));
            let line = quoted.collect::<Vec<_>>().join(" ");
            let (program, arguments) = run(&mapping(&line));
            prop_assert_eq!(&program, words.first().unwrap());
            prop_assert_eq!(&arguments, words.get(1..).unwrap());
            let args = format!("{{command: x, args: {}}}", super::arguments(&line));
            prop_assert_eq!(run(&args).1, words);
        }

        #[test]
        fn any_line_runs_directly_or_through_a_shell(line in "([ -~]|[$'\"\\\\ A{}=]){0,24}") {
            let (program, arguments) = run(&mapping(&line));
            if program == "sh" && arguments.first().is_some_and(|it| it == "-c") {
                prop_assert_eq!(arguments.get(1), Some(&line));
            }
            let args = format!("{{command: x, args: {}}}", super::arguments(&line));
            run(&args);
        }

        #[test]
        fn any_list_is_accepted(strings in prop::collection::vec("([ -~]|[$A{}]){0,12}", 1..4)) {
            let strings: Vec<&str> = strings.iter().map(String::as_str).collect();
            let (program, rest) = strings.split_first().unwrap();
            let (command, arguments) = run(&mapping_from_list(program, rest));
            prop_assert_eq!(command.as_str(), *program);
            prop_assert_eq!(arguments.len(), rest.len());
        }
    }
}
