//! Converts the output of `--help` to man pages, one for each command and subcommand.

use anyhow::Result;

/// Returns the name and roff source of each page. `kelson` runs the binary with some arguments.
pub(super) fn pages(
    version: &str,
    kelson: impl Fn(&[&str]) -> Result<String>,
) -> Result<Vec<(String, String)>> {
    let mut pages = Vec::new();
    let mut pending = vec![String::from("kelson")];
    while let Some(command) = pending.pop() {
        let args: Vec<&str> = command.split(' ').skip(1).chain(["--help"]).collect();
        let name = command.replace(' ', "-");
        let (page, subcommands) = convert(&name, version, &kelson(&args)?);
        pending.extend(subcommands.iter().map(|it| format!("{command} {it}")));
        pages.push((name, page));
    }
    Ok(pages)
}

/// Returns the page, and the subcommands that the help lists.
fn convert(name: &str, version: &str, help: &str) -> (String, Vec<String>) {
    let (about, rest) = help.split_once("\nUsage: ").unwrap_or((help, ""));
    let (summary, details) = about.split_once("\n\n").unwrap_or((about, ""));
    let (usage, body) = rest.split_once("\n\n").unwrap_or((rest, ""));
    let mut page = vec![
        format!(".TH {} 1 \"\" \"Kelson {version}\"", name.to_uppercase()),
        ".nh\n.ad l\n.SH NAME".to_owned(),
        format!("{name} \\- {}", escape(&summary.trim().replace('\n', " "))),
        ".SH SYNOPSIS".to_owned(),
    ];
    page.extend(usage.lines().map(|it| format!("{}\n.br", escape(it))));
    if !details.trim().is_empty() {
        page.push(".SH DESCRIPTION".to_owned());
        for paragraph in details.split("\n\n") {
            page.push(".PP".to_owned());
            page.extend(paragraph.lines().map(escape));
        }
    }
    let (mut section, mut subcommands) = ("", Vec::new());
    for line in body.lines().filter(|it| !it.trim().is_empty()) {
        let text = line.trim();
        let indent = line.len() - line.trim_start().len();
        if indent == 0 {
            let heading = text.strip_suffix(':').unwrap_or("Notes");
            if heading != section {
                page.push(format!(".SH {}", heading.to_uppercase()));
                section = heading;
            }
            if heading == "Notes" {
                page.push(escape(text));
            }
        } else if section == "Examples" {
            page.push(format!(".PP\n{}", escape(text)));
        } else if indent <= 6 {
            let (term, description) = text.split_once("  ").unwrap_or((text, ""));
            page.push(format!(".TP\n\\fB{}\\fR", escape(term)));
            if !description.is_empty() {
                page.push(escape(description));
                // Only the top level groups its commands under other headings.
                let lists_commands = section == "Commands" || name == "kelson";
                if lists_commands && !term.starts_with('-') && term != "help" {
                    subcommands.push(term.to_owned());
                }
            }
        } else {
            if text.starts_with('[') || text.starts_with("- ") || text == "Possible values:" {
                page.push(".br".to_owned());
            }
            page.push(escape(text));
        }
    }
    let parent = (name != "kelson").then(|| "kelson(1)".to_owned());
    let children = subcommands.iter().map(|it| format!("{name}-{it}(1)"));
    let related: Vec<String> = parent.into_iter().chain(children).collect();
    page.push(format!(".SH SEE ALSO\n{}\n", escape(&related.join(", "))));
    (page.join("\n"), subcommands)
}

/// Keeps roff from reading a line as a request, or from replacing its ASCII punctuation.
fn escape(line: &str) -> String {
    let text = line.trim().replace('\\', "\\e").replace('-', "\\-");
    let text = text.replace('\'', "\\(aq").replace('`', "\\(ga");
    format!("\\&{}", text.replace('~', "\\(ti"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subcommands_are_found_and_text_is_not_read_as_roff() {
        let help = "Run\n\nUsage: kelson agent\n\nCommands:\n  join  Join a\n        cluster\n\n\
                    Options:\n      --file <FILE>\n          .env file\n\n\
                    Fields:\n  git  url, token\n\n\
                    Examples:\n  kelson  agent\n";
        let (page, subcommands) = convert("kelson-agent", "1.0.0", help);
        assert_eq!(subcommands, ["join"]);
        assert!(
            page.contains("\\-\\-file <FILE>\\fR\n\\&.env file\n"),
            "{page}"
        );
    }
}
