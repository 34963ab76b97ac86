//! Renders the definition of the command line as the generated part of `docs/reference/cli.md`.
//!
//! It reads the definition instead of the output of `--help`, which depends on the terminal's
//! width and shows the values of some environment variables.
#![expect(clippy::unwrap_used, reason = "tests")]

use std::path::Path;

use clap::{Arg, Command};

use super::{GROUPS, command, names};

const PAGE: &str = "docs/reference/cli.md";
/// Ends the hand-written part of the page.
const MARKER: &str =
    "<!-- The rest of this page is generated from the help texts in src/. Do not edit it. -->\n";

fn render() -> String {
    let mut root = command();
    root.build();
    let mut page = String::from("\n## Global options\n");
    let options = root.get_arguments().filter(|it| !it.is_hide_set());
    page.push_str(&table(&Vec::from_iter(options.map(row))));
    for (heading, examples) in GROUPS {
        page.push_str(&format!("\n## {heading}\n"));
        for name in names(examples) {
            page.push_str(&section(root.find_subcommand(name).unwrap(), "kelson", &[]));
        }
    }
    page
}

/// Describes a command and its subcommands. `inherited` holds the table rows of `parent`.
fn section(command: &Command, parent: &str, inherited: &[String]) -> String {
    let path = format!("{parent} {}", command.get_name());
    let hashes = "#".repeat(path.split(' ').count() + 1);
    let mut text = format!("\n{hashes} {path}\n");
    let about = command.get_long_about().or(command.get_about());
    text.push_str(&paragraphs(&about.unwrap().to_string()));
    for alias in command.get_visible_aliases() {
        text.push_str(&format!("\nAlias: `{parent} {alias}`.\n"));
    }
    let usage = command.clone().render_usage().to_string();
    text.push_str(&unindented("text", usage.trim_start_matches("Usage:")));

    let mut own = Vec::from_iter(command.get_arguments().filter(|it| is_own(it)));
    own.sort_by_key(|it| !it.is_positional());
    let rows = Vec::from_iter(own.into_iter().map(row));
    let mut shown = rows.clone();
    if !inherited.is_empty() && inherited.iter().all(|it| rows.contains(it)) {
        let anchor = parent.replace(' ', "-");
        text.push_str(&format!(
            "\nIt accepts the arguments of [`{parent}`](#{anchor}).\n"
        ));
        shown.retain(|it| !inherited.contains(it));
    }
    text.push_str(&table(&shown));

    let after = command.get_after_help().map(ToString::to_string);
    let after = after.unwrap_or_default();
    let (notes, examples) = after
        .split_once("Examples:")
        .unwrap_or((after.as_str(), ""));
    if notes.contains("\n  ") {
        text.push_str(&format!("\n```text\n{}\n```\n", notes.trim()));
    } else {
        text.push_str(&paragraphs(notes));
    }
    // The examples of a top-level command include those of its subcommands.
    if parent == "kelson" {
        text.push_str("\nExamples:\n");
        text.push_str(&unindented("sh", examples));
    }
    for child in command.get_subcommands().filter(|it| !it.is_hide_set()) {
        text.push_str(&section(child, &path, &rows));
    }
    text
}

fn is_own(argument: &Arg) -> bool {
    !argument.is_hide_set() && !argument.is_global_set() && argument.get_id().as_str() != "help"
}

fn table(rows: &[String]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    format!("\n| Argument | Description |\n|---|---|\n{}", rows.concat())
}

fn row(argument: &Arg) -> String {
    let name = match argument.get_short() {
        Some(short) => format!("`-{short}`, `{argument}`"),
        None => format!("`{argument}`"),
    };
    let help = argument.get_long_help().or(argument.get_help());
    let help = help.map(ToString::to_string).unwrap_or_default();
    let mut facts = Vec::from_iter(help.split("\n\n").map(sentences));
    if argument.is_required_set() && !argument.is_positional() {
        facts.push("Required.".to_owned());
    }
    // clap gives a switch the default `false`.
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let values = values.iter().filter(|it| !it.is_hide_set());
        let values = Vec::from_iter(values.map(|it| format!("`{}`", it.get_name())));
        if !values.is_empty() {
            facts.push(format!("One of {}.", values.join(", ")));
        }
        if !argument.is_hide_default_value_set() {
            for value in argument.get_default_values() {
                facts.push(format!("Default: `{}`.", value.to_string_lossy()));
            }
        }
    }
    if let Some(variable) = argument.get_env() {
        facts.push(format!("Variable: `{}`.", variable.to_string_lossy()));
    }
    for alias in argument.get_visible_aliases().unwrap_or_default() {
        facts.push(format!("Alias: `--{alias}`."));
    }
    let cells = [name, facts.join(" ")].map(|it| it.replace('|', "\\|"));
    format!("| {} |\n", cells.join(" | "))
}

fn unindented(language: &str, text: &str) -> String {
    let lines = Vec::from_iter(text.trim().lines().map(str::trim));
    format!("\n```{language}\n{}\n```\n", lines.join("\n"))
}

fn paragraphs(text: &str) -> String {
    let all = text.split("\n\n").filter(|it| !it.trim().is_empty());
    String::from_iter(all.map(|it| format!("\n{}\n", sentences(it))))
}

/// Ends a paragraph of help with a period, and makes a sentence of its only `[default: …]`.
fn sentences(paragraph: &str) -> String {
    let paragraph = paragraph.trim().trim_end_matches('.');
    let with_default = paragraph
        .strip_suffix(']')
        .and_then(|it| it.split_once(" [default: "))
        .filter(|(_, default)| !default.contains("[default: "));
    match with_default {
        Some((text, default)) => escape(&format!("{text}. Default: {default}.")),
        None => escape(&format!("{paragraph}.")),
    }
}

/// Escapes Markdown outside code spans.
fn escape(text: &str) -> String {
    let parts = text.split('`').enumerate().map(|(index, part)| {
        if index % 2 == 1 {
            part.to_owned()
        } else {
            Vec::from_iter(part.split(' ').map(escape_word)).join(" ")
        }
    });
    Vec::from_iter(parts).join("`")
}

/// A flag becomes a code span, because mdBook prints two hyphens as a dash.
fn escape_word(word: &str) -> String {
    let bare = word.trim_matches(['(', ')', ',', '.', ':', ';']);
    if bare.starts_with('-') && bare.ends_with(|it: char| it.is_ascii_alphabetic()) {
        return word.replacen(bare, &format!("`{bare}`"), 1);
    }
    let mut escaped = String::new();
    for character in word.chars() {
        if "\\*<>[]~$".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[test]
fn the_page_is_what_the_help_says() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(PAGE);
    let stored = std::fs::read_to_string(&file).unwrap();
    let (conventions, _) = stored.split_once(MARKER).unwrap();
    let page = format!("{conventions}{MARKER}{}", render());
    if std::env::var_os("KELSON_BLESS").is_some() {
        std::fs::write(&file, page).unwrap();
    } else {
        assert!(
            stored == page,
            "the help differs from {PAGE}; if that is meant, run this test with KELSON_BLESS=1"
        );
    }
}

#[test]
fn help_is_not_read_as_markdown() {
    assert_eq!(
        sentences("Read <FILE> or `a <b>`, as with --from [default: *.yaml]"),
        r"Read \<FILE\> or `a <b>`, as with `--from`. Default: \*.yaml."
    );
}

#[test]
fn the_page_has_global_options_once_and_no_hidden_items() {
    let page = render();
    assert_eq!(page.matches("| `--addr <HOST:PORT>` |").count(), 1);
    assert!(page.contains("\n##### kelson access provider set\n"));
    assert!(page.contains(r"| `--since <DURATION\|TIME>` |"));
    for hidden in ["kelson probe", "kelson cluster try", "--supervised"] {
        assert!(!page.contains(hidden), "{hidden}");
    }
}
